//! The context that all components of the group member share.

use std::sync::Arc;

use keyway_core::{TaskRef, Timestamp};

use super::slots::Slots;
use crate::api::context::Shared;
use crate::api::observer::Observer;
use crate::base::log_limit::LineKind;
use crate::base::panics::guarded;
use crate::base::runbook;
use crate::cluster::owned::OwnedPartitions;
use crate::kafka::{ClientError, TopicPartition};
use crate::status::snapshot::{Event, Trouble};

/// The max number of partitions that a status event lists by name.
const MAX_LISTED_PARTITIONS: usize = 4;

/// The assignments, the clock, and the sinks for observer callbacks and status events.
pub(crate) struct Context {
    pub(super) slots: Slots,
    pub(super) shared: Arc<Shared>,
    /// The assignments as the commit threads see them.
    pub(super) owned: Arc<OwnedPartitions>,
    observer: Option<Arc<dyn Observer>>,
    /// Status events recorded since the last snapshot.
    events: Vec<Event>,
    /// The problems of single moments that were recorded since the last snapshot.
    incidents: Vec<Trouble>,
}

impl Context {
    pub(super) fn new(
        slots: Slots,
        shared: Arc<Shared>,
        owned: Arc<OwnedPartitions>,
        observer: Option<Arc<dyn Observer>>,
    ) -> Self {
        Self {
            slots,
            shared,
            owned,
            observer,
            events: Vec::new(),
            incidents: Vec::new(),
        }
    }

    pub(super) fn now(&self) -> Timestamp {
        self.shared.clock().now()
    }

    pub(super) fn observer(&self) -> Option<&dyn Observer> {
        self.observer.as_deref()
    }

    /// Calls the observer, if there is one, and catches its panics.
    pub(super) fn notify(&self, call: impl FnOnce(&dyn Observer)) {
        if let Some(observer) = self.observer() {
            guarded(|| call(observer));
        }
    }

    /// Records an event for the status history.
    pub(super) fn record_event(&mut self, kind: &'static str, text: String) {
        let at = self.shared.clock().wall_millis();
        self.events.push(Event {
            at,
            kind,
            text,
            count: 1,
        });
    }

    /// Records that partitions were `assigned`, `paused` and so on. `verb` is also the kind of the event.
    pub(super) fn record_partition_event(
        &mut self,
        verb: &'static str,
        partitions: &[TopicPartition],
    ) {
        let names = partitions.iter().map(ToString::to_string);
        let subject = match partitions.len() {
            1 => format!("{} is", partitions[0]),
            2..=MAX_LISTED_PARTITIONS => format!("{} are", names.collect::<Vec<_>>().join(", ")),
            count => format!("{count} partitions are"),
        };
        self.record_event(verb, format!("{subject} {verb}"));
    }

    /// Records a problem that is over as soon as it occurs. The status lists it for an hour.
    pub(super) fn record_incident(&mut self, trouble: Trouble) {
        self.incidents.push(trouble);
    }

    pub(super) fn take_incidents(&mut self) -> Vec<Trouble> {
        std::mem::take(&mut self.incidents)
    }

    pub(super) fn take_events(&mut self) -> Vec<Event> {
        std::mem::take(&mut self.events)
    }

    /// Returns true if the log rate limit lets this line about a record through.
    pub(super) fn should_log_record(&self, line: LineKind, at: &TaskRef, now: Timestamp) -> bool {
        let partition = self.slots.partition(at.slot);
        let latest = format!("{partition}, offset {}", at.offset);
        let position = Some((partition.partition, at.offset.get()));
        self.shared
            .log_limiter()
            .should_log_record(line, &partition.topic, position, &latest, now)
    }
}

/// Logs a failed call to librdkafka. librdkafka also reports any serious error as an event, which is handled
/// separately.
pub(super) fn warn_on_error(result: Result<(), ClientError>) {
    if let Err(error) = result {
        tracing::warn!(
            %error,
            runbook = runbook::CLIENT_ERRORS,
            "librdkafka failed to pause, resume or assign partitions"
        );
    }
}
