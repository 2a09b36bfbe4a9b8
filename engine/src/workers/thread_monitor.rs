//! Distinguishes a thread that is blocked inside a handler from one that is waiting for a CPU.
//!
//! In both cases the thread makes no progress for a millisecond, which occasionally happens to every thread on a busy
//! machine. Records queued behind a blocked thread have to move to another worker. Records behind a runnable thread
//! should stay, because another worker would not get a CPU either.

use std::path::PathBuf;
use std::sync::OnceLock;

/// Reads a thread's scheduler state from the kernel.
#[derive(Debug, Default)]
pub(super) struct ThreadMonitor {
    /// The path of the thread's `stat` file in procfs. `None` if there is none, as on systems other than Linux.
    stat_path: OnceLock<Option<PathBuf>>,
}

impl ThreadMonitor {
    /// Attaches the monitor to the calling thread.
    pub(super) fn attach(&self) {
        self.stat_path.get_or_init(|| {
            // The link reads `PID/task/TID`.
            let thread = std::fs::read_link("/proc/thread-self").ok()?;
            Some(PathBuf::from("/proc").join(thread).join("stat"))
        });
    }

    /// Returns true if the thread is running or runnable. Returns false if its state is unknown.
    pub(super) fn is_runnable(&self) -> bool {
        self.state() == Some(b'R')
    }

    /// Returns true if the thread sleeps in the kernel. Returns false if its state is unknown.
    pub(super) fn is_blocked(&self) -> bool {
        matches!(self.state(), Some(b'S' | b'D'))
    }

    fn state(&self) -> Option<u8> {
        let text = std::fs::read(self.stat_path.get()?.as_ref()?).ok()?;
        // The format is `TID (name) STATE ..`, and the name may contain any character.
        let end_of_name = text.iter().rposition(|byte| *byte == b')');
        text.get(end_of_name? + 2).copied()
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;
    use std::sync::mpsc;

    use super::*;
    use crate::workers::testing::wait_until;

    #[test]
    #[cfg(target_os = "linux")]
    fn only_computing_thread_is_runnable() {
        let monitor = Arc::new(ThreadMonitor::default());
        assert!(
            !monitor.is_runnable(),
            "the state is unknown before attaching"
        );
        let (compute, commands) = mpsc::channel::<bool>();
        let thread = std::thread::Builder::new().name("a) S (b".to_owned());
        let thread_monitor = Arc::clone(&monitor);
        let thread = thread.spawn(move || {
            thread_monitor.attach();
            while commands.recv().expect("the test is still running") {
                while commands.try_recv().is_err() {}
            }
        });
        let thread = thread.expect("the thread spawns");
        wait_until("the monitor is attached", || {
            monitor.stat_path.get().is_some()
        });
        wait_until("the thread blocks", || !monitor.is_runnable());
        compute.send(true).expect("the thread is still running");
        wait_until("the thread is runnable", || monitor.is_runnable());
        compute.send(false).expect("the thread is still running");
        wait_until("the thread blocks again", || !monitor.is_runnable());
        compute.send(false).expect("the thread is still running");
        thread.join().expect("no panic");
    }
}
