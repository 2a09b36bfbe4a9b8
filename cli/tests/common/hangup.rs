//! Keeps an ignored SIGHUP, as under nohup(1), from being inherited by the processes that a test starts.

use std::process::Command;
use std::sync::{Arc, Once};

use signal_hook::consts::SIGHUP;

/// If this process ignores SIGHUP, handles it instead, by doing nothing. `exec` resets a handled signal to its default.
pub(crate) fn reset_for_children() {
    static RESET: Once = Once::new();
    RESET.call_once(|| {
        let shell = Command::new("sh").args(["-c", "kill -HUP $$"]).status();
        if shell.expect("a shell").success() {
            signal_hook::flag::register(SIGHUP, Arc::default()).expect("SIGHUP can be handled");
        }
    });
}
