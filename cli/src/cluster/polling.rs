//! Helpers for commands that poll periodically until a signal arrives.

use std::sync::mpsc::Receiver;
use std::time::Duration;

use crate::output::error::CliError;
use crate::parse;
use crate::supervisor::signals::{Signal, listen};

/// Parses a poll interval. Anything below 100 ms would only add load to the servers.
pub(crate) fn interval(text: &str) -> Result<Duration, String> {
    // watch(1) and top(1) take seconds.
    let every = match text.trim().parse::<f64>() {
        Ok(seconds) => parse::duration(&format!("{seconds}s"))?,
        Err(_) => parse::duration(text)?,
    };
    if (Duration::from_millis(100)..=Duration::from_secs(3_600)).contains(&every) {
        Ok(every)
    } else {
        Err("must be between 100ms and 1h".to_owned())
    }
}

/// Installs the handlers for the signals that stop a command.
pub(crate) fn signals() -> Result<Receiver<Signal>, CliError> {
    listen()
        .map_err(|error| CliError::Failed(format!("failed to install signal handlers: {error}")))
}

/// Spawns a detached thread.
pub(crate) fn spawn_detached(
    name: &str,
    work: impl FnOnce() + Send + 'static,
) -> Result<(), CliError> {
    let started = std::thread::Builder::new()
        .name(name.to_owned())
        .spawn(work);
    started
        .map(drop)
        .map_err(|error| CliError::Failed(format!("failed to spawn a thread: {error}")))
}
