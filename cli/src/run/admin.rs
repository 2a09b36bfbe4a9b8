//! Connects the library's admin API to the parts of a run.

use std::sync::Arc;
use std::sync::mpsc::SyncSender;
use std::time::Duration;

use keyway::__private::{AdminHooks, answer_admin};
use keyway::{AdminApi, Answer, Engine, LimitError, Limits};

use super::tuning::RuntimeLimits;
use crate::http::Request;
use crate::supervisor::signals::Signal;

/// The parts of a run that admin requests act on.
pub(super) struct Admin {
    pub(super) engine: Arc<Engine>,
    pub(super) api: AdminApi,
    pub(super) tuning: RuntimeLimits,
    pub(super) signals: SyncSender<Signal>,
}

impl Admin {
    pub(super) fn respond(&self, request: &Request) -> Answer {
        answer_admin(&self.engine, &self.api, &request.for_admin_api(), self)
    }
}

impl AdminHooks for Admin {
    /// The supervisor stops the engine within `--grace`.
    fn shut_down(&self, _: Duration) {
        // If the queue is full, it already holds signals that stop the run.
        let _ = self.signals.try_send(Signal::Stop);
    }

    fn set_concurrency(&self, _: &Limits, calls: u32) -> Result<u32, LimitError> {
        self.tuning.set_concurrency(calls)
    }
}
