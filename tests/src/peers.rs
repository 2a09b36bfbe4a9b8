//! The Python and Node.js programs of `tests/peers`.

use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::OnceLock;

use crate::java;

fn sources() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("peers")
}

/// Returns the folder of the packages, after installing them if needed.
fn packages() -> &'static Path {
    static FOLDER: OnceLock<PathBuf> = OnceLock::new();
    FOLDER.get_or_init(|| {
        let target = crate::command::target_dir();
        let _one_at_a_time = java::lock::exclusive(&target.join("peers.lock"));
        let installed = Command::new(sources().join("install"))
            .arg(target.join("peers"))
            .status();
        assert!(
            installed.is_ok_and(|status| status.success()),
            "this test needs Python 3 with venv, and Node.js with npm"
        );
        target.join("peers")
    })
}

/// Runs a script to its end, and returns the JSON that it prints.
pub fn json_of<T: serde::de::DeserializeOwned>(name: &str, arguments: &[&str]) -> T {
    let output = crate::listeners::output(script(name).args(arguments))
        .expect("the interpreter is installed");
    let stderr = String::from_utf8_lossy(&output.stderr);
    serde_json::from_slice(&output.stdout)
        .unwrap_or_else(|error| panic!("{name}: {error}\n{stderr}"))
}

/// Returns the command that runs a script, in Python or Node.js according to its name.
pub fn script(name: &str) -> Command {
    let mut command = match name.ends_with(".py") {
        true => Command::new(packages().join("python/bin/python")),
        false => Command::new("node"),
    };
    command
        .arg(sources().join(name))
        .env("NODE_PATH", packages().join("node_modules"));
    command
}
