//! Checks that each file of tests belongs to a program. Several files make one program, whose `main.rs` names them;
//! cargo does not report a file that is not named.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use serde_json::Value;

/// Finds the folders below `at` whose `main.rs` makes a program of tests, together with the files beside it.
fn programs(at: &Path, found: &mut Vec<PathBuf>) {
    for entry in fs::read_dir(at)
        .expect("a folder of the workspace")
        .flatten()
    {
        let (path, name) = (entry.path(), entry.file_name());
        // What was built lies anywhere; sources of programs that are no tests in `src`.
        let is_other = ["target", "src", "fuzz"].iter().any(|other| name == *other);
        if path.is_dir() && !is_other && !name.to_string_lossy().starts_with('.') {
            if path.join("main.rs").is_file() {
                found.push(path.clone());
            }
            programs(&path, found);
        }
    }
}

/// Returns the files that `main.rs` does not name, except those that the manifest makes programs of their own.
fn left_out(folder: &Path, manifests: &str) -> Vec<PathBuf> {
    let main = fs::read_to_string(folder.join("main.rs")).expect("it is there");
    let files = fs::read_dir(folder).expect("it is there").flatten();
    let files = files.map(|entry| entry.path()).filter(|path| {
        let is_module =
            path.extension().is_some_and(|ending| ending == "rs") || path.join("mod.rs").is_file();
        let name = path.file_stem().unwrap_or_default().to_string_lossy();
        is_module
            && name != "main"
            && !main.contains(&format!("mod {name};"))
            && !manifests.contains(&format!("name = \"{name}\""))
    });
    files.collect()
}

/// To see it fail, delete `mod topics;` from `cli/tests/main.rs`.
#[test]
fn every_file_of_tests_belongs_to_a_program() {
    let root = Path::new(env!("CARGO_MANIFEST_DIR"));
    let root = root.parent().expect("the workspace");
    let mut folders = Vec::new();
    programs(root, &mut folders);
    assert!(folders.len() >= 12, "{folders:?}");
    let core = fs::read_to_string(root.join("core/Cargo.toml")).expect("a manifest");
    let left_out: Vec<_> = folders
        .iter()
        .flat_map(|folder| left_out(folder, &core))
        .collect();
    assert!(
        left_out.is_empty(),
        "no program has these tests: {left_out:?}"
    );
}

/// The check names each program, since it runs some beside others. To see this fail, take `--test storms` out of it.
#[test]
fn the_check_runs_every_program() {
    let root = Path::new(env!("CARGO_MANIFEST_DIR")).join("..");
    let check = fs::read_to_string(root.join("check")).expect("it is there");
    let mut cargo = Command::new(env!("CARGO"));
    cargo.args(["metadata", "--no-deps", "--offline", "--format-version=1"]);
    let listed = cargo
        .current_dir(root)
        .output()
        .expect("cargo runs this test");
    let workspace: Value = serde_json::from_slice(&listed.stdout).expect("JSON");
    let packages = workspace["packages"].as_array().expect("a list").iter();
    let targets = packages.flat_map(|package| package["targets"].as_array().expect("a list"));
    let programs = targets.filter(|target| target["kind"][0] == "test");
    let names = programs.filter_map(|target| target["name"].as_str());
    let left_out: Vec<_> = names
        .filter(|name| !check.contains(&format!("--test {name}")))
        .collect();
    assert_eq!(left_out, ["what_is_left_out"]);
}
