//! Checks that every test that `tests/known-pain.md` or `tests/README.md` cites exists.

use std::fs;
use std::path::{Path, PathBuf};

/// The folders that the paths in `known-pain.md` are relative to.
const ROOTS: [&str; 3] = ["", "tests", "engine/src"];

/// Returns the tests and files that `line` names but that don't exist. The line writes them as `a/file.rs`,
/// `a/file.rs::a_test`, or `..::a_test` for another test of the file before it.
fn missing_citations(root: &Path, line: &str) -> Vec<String> {
    let mut file: Option<PathBuf> = None;
    let mut missing = Vec::new();
    for token in line.split('`').skip(1).step_by(2) {
        let (relative_path, name) = match token.split_once("::") {
            Some((relative_path, name)) => (relative_path, Some(name)),
            None => (token, None),
        };
        if relative_path.ends_with(".rs") {
            let mut paths = ROOTS.iter().map(|at| root.join(at).join(relative_path));
            file = paths.find(|path| path.is_file());
        } else if relative_path != ".." {
            // Not a test: the token names a mutant, a folder or a command.
            continue;
        }
        let text = file.as_ref().map(fs::read_to_string);
        let is_there = |text: &str| name.is_none_or(|name| text.contains(&format!("fn {name}(")));
        if !matches!(text, Some(Ok(text)) if is_there(&text)) {
            missing.push(token.to_owned());
        }
    }
    missing
}

/// To see it fail, cite a test of `broker/commits.rs` under another file's name.
#[test]
fn all_cited_tests_exist() {
    let root = Path::new(env!("CARGO_MANIFEST_DIR"));
    let root = root.parent().expect("the workspace");
    let read = |path: &str| fs::read_to_string(root.join(path)).expect("the page");
    let pages = [read("tests/known-pain.md"), read("tests/README.md")].concat();
    let lines = pages.lines().filter(|line| line.starts_with('|'));
    let missing: Vec<_> = lines
        .flat_map(|line| missing_citations(root, line))
        .collect();
    assert!(missing.is_empty(), "{missing:?}");
}
