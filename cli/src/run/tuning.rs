//! Changes the rate limit and concurrency at runtime: over HTTP, or from the file after SIGHUP.

use std::sync::Arc;
use std::{io, thread};

use keyway::__private::set_limits;
use keyway::{LimitError, Limits};
use signal_hook::iterator::Signals;

use crate::handlers::{Concurrency, HandlerKind};
use crate::options::sources::{CommandLine, Resolved};

/// The options that can change without a restart.
const RELOADABLE: [&str; 2] = ["concurrency", "rate"];

/// A handle for changing the limits of a run.
#[derive(Clone)]
pub(super) struct RuntimeLimits {
    pub(super) limits: Limits,
    pub(super) concurrency: Arc<Concurrency>,
    pub(super) handler: HandlerKind,
}

impl RuntimeLimits {
    /// Sets the concurrency of the engine and of the handler, and returns the one that is in effect.
    pub(super) fn set_concurrency(&self, requested: u32) -> Result<u32, LimitError> {
        let concurrency = self.handler.effective_concurrency(requested);
        self.concurrency.configure(concurrency, &self.limits)?;
        self.handler.raise_file_limit(concurrency);
        Ok(concurrency)
    }

    /// Reloads the configuration on each SIGHUP. This runs on its own thread, since reading a file may block.
    pub(super) fn reload_on_sighup(
        self,
        mut hangups: Signals,
        command_line: CommandLine,
        running: Arc<Resolved>,
    ) -> io::Result<()> {
        let reload_on_sighup = move || {
            for _ in hangups.forever() {
                if let Err(error) = self.reload(&command_line, &running) {
                    tracing::warn!(
                        runbook = crate::output::log::SETTINGS,
                        "SIGHUP: nothing has changed: {error}"
                    );
                }
            }
        };
        thread::Builder::new()
            .name("keyway-reload".to_owned())
            .spawn(reload_on_sighup)
            .map(drop)
    }

    fn reload(&self, command_line: &CommandLine, running: &Resolved) -> Result<(), String> {
        let read = Resolved::of(command_line).map_err(|error| error.message().to_owned())?;
        let args = &read.options.args;
        let done = set_limits(
            &self.limits,
            Some(args.concurrency),
            Some(args.rate),
            |calls| self.set_concurrency(calls),
        );
        let done = done.map_err(|error| error.to_string())?;
        let [concurrency_from, rate_from] = RELOADABLE.map(|name| read.source(name).to_string());
        tracing::info!(concurrency_from, rate_from, "SIGHUP: {done}");
        let differences = running.differences(&read).into_iter();
        let fixed: Vec<&str> = differences
            .filter(|name| !RELOADABLE.contains(name))
            .collect();
        if !fixed.is_empty() {
            tracing::warn!(
                runbook = crate::output::log::SETTINGS,
                "SIGHUP: these change only with a restart: {}",
                fixed.join(", ")
            );
        }
        Ok(())
    }
}
