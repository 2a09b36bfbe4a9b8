//! The rhythm and the end of commands that ask again and again.

use std::sync::mpsc::Receiver;
use std::time::Duration;

use crate::refusal::Refusal;
use crate::run::{Signal, listen};
use crate::units;

/// Reads the time between two readings. A shorter one than 100 ms would only load those who are asked.
pub(crate) fn interval(text: &str) -> Result<Duration, String> {
    // watch(1) and top(1) take seconds.
    let every = match text.trim().parse::<f64>() {
        Ok(seconds) => units::duration(&format!("{seconds}s"))?,
        Err(_) => units::duration(text)?,
    };
    match (Duration::from_millis(100)..=Duration::from_secs(3_600)).contains(&every) {
        true => Ok(every),
        false => Err("from 100ms to 1h".to_owned()),
    }
}

/// Begins to receive the signals that end a command.
pub(crate) fn signals() -> Result<Receiver<Signal>, Refusal> {
    listen().map_err(|error| Refusal::Failed(format!("signals can't be received: {error}")))
}

/// Starts a thread that nobody waits for.
pub(crate) fn in_background(
    name: &str,
    work: impl FnOnce() + Send + 'static,
) -> Result<(), Refusal> {
    let started = std::thread::Builder::new()
        .name(name.to_owned())
        .spawn(work);
    started
        .map(drop)
        .map_err(|error| Refusal::Failed(format!("a thread can't be started: {error}")))
}
