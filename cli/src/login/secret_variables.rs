//! Keeps the environment variables from which a secret was read away from child processes.
//!
//! The set is global, like the environment. The variables can't be removed from that, since SIGHUP reads them again.

use std::collections::BTreeSet;
use std::sync::{Mutex, MutexGuard, PoisonError};

use tokio::process::Command;

/// Variables that hold no secret even if one is built from them, and that most programs need.
const STANDARD: [&str; 7] = [
    "HOME", "HOSTNAME", "LOGNAME", "PATH", "PWD", "TMPDIR", "USER",
];

static SECRET: Mutex<BTreeSet<String>> = Mutex::new(BTreeSet::new());

fn lock() -> MutexGuard<'static, BTreeSet<String>> {
    SECRET.lock().unwrap_or_else(PoisonError::into_inner)
}

/// Records that a secret is read from this variable.
pub(crate) fn add(name: &str) {
    if !STANDARD.contains(&name) && std::env::var_os(name).is_some() {
        lock().insert(name.to_owned());
    }
}

/// Returns the names of the variables that children don't get.
pub(crate) fn names() -> BTreeSet<String> {
    lock().clone()
}

/// Returns `sh -c SCRIPT`, without those variables.
pub(crate) fn shell(script: &str) -> Command {
    let mut command = Command::new("sh");
    command.args(["-c", script]);
    for name in lock().iter() {
        command.env_remove(name);
    }
    command
}
