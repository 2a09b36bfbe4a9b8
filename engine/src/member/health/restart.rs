//! Finds the faults that only a restart of the process can fix. They fail the liveness probe.

use std::sync::Arc;
use std::time::Instant;

use crate::base::runbook;
use crate::kafka::{ClientScope, Producer};
use crate::status::health::RestartReason;

pub(super) struct RestartWatch {
    clients: Arc<ClientScope>,
    logged: Option<RestartReason>,
}

impl RestartWatch {
    pub(super) fn new() -> Self {
        Self {
            clients: ClientScope::current(),
            logged: None,
        }
    }

    /// Returns why the process should be restarted, and logs that once.
    pub(super) fn check(&mut self) -> Option<RestartReason> {
        let reason = if self.clients.tls.needs_reload(Instant::now()) {
            Some(RestartReason::RenewedCertificate)
        } else {
            Producer::is_leak_limit_reached().then_some(RestartReason::HungProducers)
        };
        if let Some(reason) = reason.filter(|reason| self.logged != Some(*reason)) {
            tracing::error!(runbook = runbook::ENDED, "{reason}");
        }
        self.logged = reason;
        reason
    }
}
