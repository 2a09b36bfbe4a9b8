//! Checks that no test is silently left out. A test target's `main.rs` declares its modules, and cargo doesn't report a
//! file that is not declared.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use serde_json::Value;

/// Finds the folders below `at` that have the `main.rs` of a test target.
fn find_test_targets(at: &Path, found: &mut Vec<PathBuf>) {
    for entry in fs::read_dir(at)
        .expect("a folder of the workspace")
        .flatten()
    {
        let (path, name) = (entry.path(), entry.file_name());
        // Skip build output, and the sources of binaries that are not tests.
        let is_other = ["target", "src", "fuzz"].iter().any(|other| name == *other);
        if path.is_dir() && !is_other && !name.to_string_lossy().starts_with('.') {
            if path.join("main.rs").is_file() {
                found.push(path.clone());
            }
            find_test_targets(&path, found);
        }
    }
}

/// Returns the files that `main.rs` doesn't declare, except those that are separate targets in the manifest.
fn undeclared_files(folder: &Path, manifests: &str) -> Vec<PathBuf> {
    let main = fs::read_to_string(folder.join("main.rs")).expect("the path exists");
    let files = fs::read_dir(folder).expect("the path exists").flatten();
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
fn every_test_file_is_declared() {
    let root = Path::new(env!("CARGO_MANIFEST_DIR"));
    let root = root.parent().expect("the workspace");
    let mut folders = Vec::new();
    find_test_targets(root, &mut folders);
    assert!(folders.len() >= 12, "{folders:?}");
    let core = fs::read_to_string(root.join("core/Cargo.toml")).expect("a manifest");
    let left_out: Vec<_> = folders
        .iter()
        .flat_map(|folder| undeclared_files(folder, &core))
        .collect();
    assert!(
        left_out.is_empty(),
        "no test target includes these files: {left_out:?}"
    );
}

/// The `check` script names each test target, since it runs some concurrently. To see this test fail, remove the step
/// for `storms` from the script.
#[test]
fn check_runs_every_test_target() {
    let root = Path::new(env!("CARGO_MANIFEST_DIR")).join("..");
    let check = fs::read_to_string(root.join("check")).expect("the path exists");
    // A step's name is in double quotes, and its targets are a bare word or in single quotes.
    let is_selection = |line: &&str| {
        [" marked ", "--test loom", "pure_targets="]
            .iter()
            .any(|it| line.contains(it))
    };
    let unquoted = check
        .lines()
        .filter(is_selection)
        .flat_map(|line| line.split('"').step_by(2));
    let selected = Vec::from_iter(unquoted.flat_map(|text| text.split([' ', '\'', '|'])));
    let mut cargo = Command::new(env!("CARGO"));
    cargo.args(["metadata", "--no-deps", "--offline", "--format-version=1"]);
    let listed = cargo
        .current_dir(root)
        .output()
        .expect("cargo is installed");
    let workspace: Value = serde_json::from_slice(&listed.stdout).expect("JSON");
    let packages = workspace["packages"].as_array().expect("a list").iter();
    let targets = packages.flat_map(|package| package["targets"].as_array().expect("a list"));
    let programs = targets.filter(|target| target["kind"][0] == "test");
    let names = programs.filter_map(|target| target["name"].as_str());
    let left_out: Vec<_> = names.filter(|name| !selected.contains(name)).collect();
    assert_eq!(left_out, ["what_is_left_out"]);
}
