//! Keeps an ignored SIGHUP, as under nohup(1), from being inherited by the processes that a test starts.

use std::sync::{Arc, Once};

use signal_hook::consts::SIGHUP;

/// If this process ignores SIGHUP, handles it instead, by doing nothing. `exec` resets a handled signal to its default.
pub(crate) fn reset_for_children() {
    static RESET: Once = Once::new();
    RESET.call_once(|| {
        let status = std::fs::read_to_string("/proc/self/status").unwrap_or_default();
        let mask = status.lines().find_map(|line| line.strip_prefix("SigIgn:"));
        let mask = mask.and_then(|mask| u64::from_str_radix(mask.trim(), 16).ok());
        if mask.is_some_and(|mask| mask & (1 << (SIGHUP - 1)) != 0) {
            signal_hook::flag::register(SIGHUP, Arc::default()).expect("SIGHUP can be handled");
        }
    });
}
