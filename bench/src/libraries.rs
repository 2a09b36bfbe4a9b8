//! Builds the program in `bench/libraries/`, which runs other Rust libraries as contenders.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::LazyLock;
use std::{env, fs};

const WORKSPACE: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/libraries");

const CRATES: [&str; 4] = [
    "prosody",
    "ruststream",
    "ruststream-rdkafka",
    "sentry_arroyo",
];

/// Returns the program's path. The first call builds it, optimised whatever this build's profile is.
pub(crate) fn program() -> Result<PathBuf, String> {
    static PROGRAM: LazyLock<Result<PathBuf, String>> = LazyLock::new(build);
    PROGRAM.clone()
}

fn build() -> Result<PathBuf, String> {
    let target = Path::new(WORKSPACE).join("target");
    let status = Command::new(env::var_os("CARGO").unwrap_or_else(|| "cargo".into()))
        .args(["build", "--release", "--locked", "--target-dir"])
        .arg(&target)
        .current_dir(WORKSPACE)
        .status();
    match status {
        Ok(status) if status.success() => Ok(target.join("release/keyway-bench-libraries")),
        Ok(_) => Err(
            "failed to build bench/libraries, which needs CMake, a C++ compiler and protoc: \
                      install them, or leave the libraries out with --contenders"
                .to_owned(),
        ),
        Err(error) => Err(format!(
            "failed to run cargo, which builds bench/libraries: {error}"
        )),
    }
}

/// Returns the version of each library, from the workspace's lock file.
pub(crate) fn versions() -> Result<BTreeMap<&'static str, String>, String> {
    let path = Path::new(WORKSPACE).join("Cargo.lock");
    let lock = fs::read_to_string(&path).map_err(|error| format!("{}: {error}", path.display()))?;
    let version = |name| {
        let rest = lock.split_once(&format!("name = \"{name}\"\nversion = \""));
        match rest.and_then(|(_, rest)| rest.split_once('"')) {
            Some((version, _)) => Ok((name, version.to_owned())),
            None => Err(format!(
                "{} lacks {name}: restore it from git",
                path.display()
            )),
        }
    };
    CRATES.into_iter().map(version).collect()
}
