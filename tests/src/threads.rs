//! What the threads of the test process wait for, for the message of a wait that timed out.

use std::fs;
use std::path::Path;
use std::process::{Command, Stdio};

/// Lists the threads of Keyway and librdkafka, each with the kernel function in which it sleeps. Linux only.
pub(crate) fn waits() -> String {
    let describe = |task: &Path| {
        let [name, wait] = ["comm", "wchan"].map(|file| fs::read_to_string(task.join(file)).ok());
        let name =
            name.filter(|name| name.starts_with("keyway") || name.starts_with("rdk:main"))?;
        Some(format!("{}: {}\n", name.trim(), wait.unwrap_or_default()))
    };
    let tasks = fs::read_dir("/proc/self/task")
        .into_iter()
        .flatten()
        .flatten();
    tasks.filter_map(|task| describe(&task.path())).collect()
}

/// Returns the stacks of Keyway's threads. It needs gdb, and stops the process for some seconds.
pub(crate) fn stacks() -> String {
    let text = backtraces().unwrap_or_default();
    let threads = text
        .split("\nThread ")
        .filter(|thread| thread.contains("\"keyway"));
    match Vec::from_iter(threads).join("\n") {
        stacks if stacks.is_empty() => "no stacks: gdb is missing, or may not attach".to_owned(),
        stacks => stacks,
    }
}

fn backtraces() -> Option<String> {
    // Not a pipe: this process can't drain one while it is stopped.
    let output = tempfile::NamedTempFile::new().ok()?;
    let mut gdb = Command::new("timeout");
    gdb.args([
        "60",
        "gdb",
        "-nx",
        "-batch",
        "-iex",
        "set debuginfod enabled off",
    ]);
    gdb.args([
        "-ex",
        "thread apply all bt 25",
        "-p",
        &std::process::id().to_string(),
    ]);
    gdb.stdin(Stdio::null())
        .stdout(output.reopen().ok()?)
        .stderr(Stdio::null());
    gdb.status().ok()?;
    fs::read_to_string(output.path()).ok()
}

#[cfg(all(test, target_os = "linux"))]
mod tests {
    #[test]
    fn waiting_thread_is_listed() {
        let (sender, receiver) = std::sync::mpsc::channel::<()>();
        let thread = std::thread::Builder::new().name("keyway-example".into());
        let thread = thread.spawn(move || receiver.recv()).expect("a thread");
        crate::wait::until("the thread in the list", crate::world::WAIT_TIMEOUT, || {
            super::waits().contains("keyway-example: ").then_some(())
        });
        drop(sender);
        assert!(thread.join().is_ok());
    }
}
