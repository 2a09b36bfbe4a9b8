//! State that the members of a test group share besides the event log: their running engines and the group's session
//! timeout.

use std::collections::BTreeSet;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, Weak};

use keyway::Engine;

use super::WAIT_TIMEOUT;
use super::log::Log;
use crate::event_log::{Event, Kind};
use crate::{count, wait};

#[derive(Default)]
pub(super) struct Members {
    started: Mutex<Vec<StartedMember>>,
    has_session_timeout: AtomicBool,
    has_static: AtomicBool,
}

#[derive(Clone)]
struct StartedMember {
    name: String,
    engine: Weak<Engine>,
    /// The length of the event log when the engine started. Earlier events may come from a member of the same name.
    first_event: usize,
}

impl Members {
    pub(super) fn add(&self, name: &str, engine: &Arc<Engine>, first_event: usize) {
        self.started
            .lock()
            .expect("not poisoned")
            .push(StartedMember {
                name: name.to_owned(),
                engine: Arc::downgrade(engine),
                first_event,
            });
    }

    /// Records that the group's session timeout is being set. Returns true the first time.
    pub(super) fn mark_session_timeout_set(&self) -> bool {
        !self.has_session_timeout.swap(true, Ordering::Relaxed)
    }

    /// Returns true if a new member, or any before it, is static.
    pub(super) fn has_static(&self, is_static: bool) -> bool {
        self.has_static.fetch_or(is_static, Ordering::Relaxed) || is_static
    }

    /// Waits until each running engine has counted the records that it has finished according to the log. An observer
    /// is called before the worker reports the result, so the log is ahead of the engine.
    #[track_caller]
    pub(super) fn until_counted(&self, log: &Log) {
        let started = self.started.lock().expect("not poisoned").clone();
        for member in started {
            member.until_counted(log);
        }
    }
}

impl StartedMember {
    fn events<'a>(&self, all: &'a [Event]) -> impl Iterator<Item = &'a Event> {
        let since_start = all[self.first_event..].iter();
        since_start.filter(|event| event.member == self.name)
    }

    /// Returns the number of distinct records that this member has finished.
    fn finished(&self, log: &Log) -> u64 {
        let seen = log.seen();
        let events = self.events(seen.events());
        let finished = events.filter(|event| matches!(event.kind, Kind::Done | Kind::Dead));
        let records = finished.map(|event| (&event.topic, event.partition, event.offset));
        BTreeSet::from_iter(records).len() as u64
    }

    fn has_released_a_partition(&self, log: &Log) -> bool {
        let seen = log.seen();
        let mut events = self.events(seen.events());
        events.any(|event| matches!(event.kind, Kind::Revoked | Kind::Lost))
    }

    #[track_caller]
    fn until_counted(&self, log: &Log) {
        let Some(engine) = self.engine.upgrade() else {
            return;
        };
        let finished = self.finished(log);
        let (mut status, mut refreshes) = (engine.status(), 0);
        let counted = wait::try_until(WAIT_TIMEOUT, || {
            let latest = engine.status();
            refreshes += u32::from(!Arc::ptr_eq(&latest, &status));
            status = latest;
            // The engine drops a result that arrives after its partition was revoked, so the count may never be
            // reached. In that case, wait for a whole iteration of the member loop that began after this call.
            let is_counted = count::at_least(status.completed + status.staged as u64, finished)
                || (refreshes >= 2 && self.has_released_a_partition(log));
            (is_counted || engine.ended().is_some()).then_some(())
        });
        assert!(
            counted.is_some(),
            "{} finished {finished} records but never counted them: {status:#?}",
            self.name
        );
    }
}
