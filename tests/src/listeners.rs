//! Keeps the start of a child process apart from the stop of a mock broker.
//!
//! A mock broker that goes down closes its listener and binds the port again. Between `fork` and `exec` a child has a copy
//! of that listener, so the bind fails, and librdkafka aborts the process.

use std::io::{self, Read};
use std::os::unix::net::UnixStream;
use std::process::{Command, Output, Stdio};
use std::sync::{Mutex, PoisonError};

use keyway::testing::MockBroker;

static LISTENERS: Mutex<()> = Mutex::new(());

/// Stops the first broker, while no child of [`output`] has its listener.
pub fn take_down(broker: &MockBroker) {
    let _alone = LISTENERS.lock().unwrap_or_else(PoisonError::into_inner);
    broker
        .broker_down(1)
        .expect("every mock has a first broker");
}

/// Runs a command to its end, and returns what it wrote.
///
/// # Errors
/// When it can't be started.
pub fn output(command: &mut Command) -> io::Result<Output> {
    let alone = LISTENERS.lock().unwrap_or_else(PoisonError::into_inner);
    let (mut watched, copied) = UnixStream::pair()?;
    let child = command
        .stdout(Stdio::piped())
        .stderr(Stdio::piped())
        .spawn()?;
    // `spawn` may return before the child has closed its copies. The end of this socket comes with that.
    drop(copied);
    watched.read_to_end(&mut Vec::new())?;
    drop(alone);
    child.wait_with_output()
}
