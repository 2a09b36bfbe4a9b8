//! The latest status snapshot, published by the member loop and read by any thread.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, PoisonError};

use keyway_core::Timestamp;

use super::{MemberInfo, Status, Trouble, TroubleKind};
use crate::base::clock::Clock;
use crate::base::metrics::Registry;
use crate::config::resolved::Settings;
use crate::status::health::{Health, LIVENESS_TIMEOUT, LoopHeartbeat, NotReady};

/// The kind of a reported trouble, and the id of its database.
type Source = (TroubleKind, usize);

#[derive(Debug)]
pub(crate) struct SharedStatus {
    pub(crate) member_info: Arc<MemberInfo>,
    pub(crate) heartbeat: LoopHeartbeat,
    pub(crate) metrics: Arc<Registry>,
    status: Mutex<Arc<Status>>,
    /// The reports of `keyway-receipts` by their source, and when each was first published.
    reports: Mutex<BTreeMap<Source, (String, Option<Timestamp>)>>,
}

impl SharedStatus {
    /// Returns an empty status, with the metric registry of this thread's engine.
    pub(crate) fn new(settings: &Settings, clock: Clock) -> Self {
        let shared_status = Self {
            member_info: Arc::new(MemberInfo::new(settings)),
            heartbeat: LoopHeartbeat::new(clock),
            metrics: Registry::current(),
            status: Mutex::default(),
            reports: Mutex::default(),
        };
        shared_status.publish(Status::default());
        shared_status
    }

    pub(crate) fn publish(&self, mut status: Status) {
        status.member_info = Arc::clone(&self.member_info);
        *self.status.lock().unwrap_or_else(PoisonError::into_inner) = Arc::new(status);
    }

    pub(crate) fn status(&self) -> Arc<Status> {
        Arc::clone(&self.status.lock().unwrap_or_else(PoisonError::into_inner))
    }

    /// Starts or ends a trouble of `keyway-receipts`.
    pub(crate) fn report_trouble(&self, source: Source, error: Option<String>) {
        let mut reports = self.reports.lock().unwrap_or_else(PoisonError::into_inner);
        match error {
            Some(error) => reports.entry(source).or_default().0 = error,
            None => drop(reports.remove(&source)),
        }
    }

    pub(crate) fn reported_troubles(&self, now: Timestamp) -> Vec<Trouble> {
        let mut reports = self.reports.lock().unwrap_or_else(PoisonError::into_inner);
        Vec::from_iter(reports.iter_mut().map(|((kind, _), (error, since))| {
            Trouble::new(*kind, now.since(*since.get_or_insert(now))).with_error(error)
        }))
    }

    /// Returns a snapshot's health, updated with the current liveness of the member loop.
    pub(crate) fn health(&self, status: &Status, has_ended: bool) -> Health {
        let health = status.health.clone();
        if has_ended {
            return Health {
                alive: false,
                not_ready: vec![NotReady::Ended],
                ..health
            };
        }
        let last_turn = self.heartbeat.since_last_beat();
        Health {
            alive: last_turn <= LIVENESS_TIMEOUT && health.restart.is_none(),
            last_turn,
            ..health
        }
    }
}
