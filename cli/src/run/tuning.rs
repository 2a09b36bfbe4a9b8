//! Changes rate and concurrency while a run goes on: over HTTP, or from the file after SIGHUP.

use std::sync::Arc;
use std::{io, thread};

use keyway::for_command::check_rate;
use keyway::{LimitError, Limits, Rate};
use signal_hook::iterator::Signals;

use super::handlers::HandlerKind;
use crate::config::{Resolved, Typed};

/// The options that can change without a restart.
const CHANGEABLE: [&str; 2] = ["concurrency", "rate"];

/// The limits of a run.
#[derive(Clone)]
pub(super) struct Tuning {
    pub(super) limits: Limits,
    pub(super) handler: HandlerKind,
}

impl Tuning {
    /// Sets the limits that are given, or neither if one is refused. A rate of `Some(None)` is no limit. Returns a sentence.
    pub(super) fn set(
        &self,
        calls: Option<u32>,
        rate: Option<Option<Rate>>,
    ) -> Result<String, LimitError> {
        if let Some(Some(rate)) = rate {
            check_rate(rate).map_err(LimitError::OutOfRange)?;
        }
        let mut done = Vec::new();
        if let Some(calls) = calls.map(|wished| self.handler.calls(wished)) {
            self.limits.set_concurrency(calls)?;
            self.handler.make_room(calls);
            done.push(format!("concurrency is {calls}"));
        }
        if let Some(rate) = rate {
            self.limits.set_rate(rate)?;
            done.push(rate.map_or("rate is off".to_owned(), |rate| format!("rate is {rate}")));
        }
        Ok(done.join(", "))
    }

    /// Reads the configuration again at each of these signals. That is on a thread of its own, since a file may not answer.
    pub(super) fn follow(
        self,
        mut hangups: Signals,
        typed: Typed,
        running: Arc<Resolved>,
    ) -> io::Result<()> {
        let follow = move || {
            for _ in hangups.forever() {
                if let Err(fault) = self.reload(&typed, &running) {
                    tracing::warn!(
                        runbook = crate::log::SETTINGS,
                        "SIGHUP: nothing has changed: {fault}"
                    );
                }
            }
        };
        thread::Builder::new()
            .name("keyway-reload".to_owned())
            .spawn(follow)
            .map(drop)
    }

    fn reload(&self, typed: &Typed, running: &Resolved) -> Result<(), String> {
        let read = Resolved::of(typed).map_err(|refusal| refusal.fault().to_owned())?;
        let args = &read.options.args;
        let done = self.set(Some(args.concurrency), Some(args.rate));
        let done = done.map_err(|error| error.to_string())?;
        let [concurrency_from, rate_from] = CHANGEABLE.map(|name| read.source(name).to_string());
        tracing::info!(concurrency_from, rate_from, "SIGHUP: {done}");
        let differences = running.differences(&read).into_iter();
        let fixed: Vec<&str> = differences
            .filter(|name| !CHANGEABLE.contains(name))
            .collect();
        if !fixed.is_empty() {
            tracing::warn!(
                runbook = crate::log::SETTINGS,
                "SIGHUP: these change only with a restart: {}",
                fixed.join(", ")
            );
        }
        Ok(())
    }
}
