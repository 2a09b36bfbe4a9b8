//! The Python and Node.js programs of `tests/peers`.

use std::io::{BufRead as _, BufReader};
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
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
            "this test needs Python 3.15 with venv, and Node.js 26 with npm"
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

/// Calls `client` with the URL of a web service that prints its port, and exits when its stdin closes. Returns the further lines
/// that it has printed, which are JSON.
pub fn with_service(
    name: &str,
    arguments: &[&str],
    client: impl FnOnce(&str),
) -> Vec<serde_json::Value> {
    let mut service = script(name)
        .args(arguments)
        .stdin(Stdio::piped())
        .stdout(Stdio::piped())
        .spawn()
        .expect("the interpreter is installed");
    let mut lines = BufReader::new(service.stdout.take().expect("a pipe"))
        .lines()
        .map_while(Result::ok);
    client(&format!(
        "http://127.0.0.1:{}/",
        lines.next().expect("the port")
    ));
    drop(service.stdin.take());
    let printed = Vec::from_iter(lines.map(|line| serde_json::from_str(&line).expect("JSON")));
    service.wait().expect("the service exits");
    printed
}

/// Returns the command that runs a script, in Python or Node.js according to its name.
pub fn script(name: &str) -> Command {
    let mut command = if name.ends_with(".py") {
        Command::new(packages().join("python/bin/python"))
    } else {
        Command::new("node")
    };
    command
        .arg(sources().join(name))
        .env("NODE_PATH", packages().join("node_modules"));
    command
}
