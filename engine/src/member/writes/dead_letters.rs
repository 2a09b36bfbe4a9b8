//! Passes dead letters from the core to the writer, and tracks their errors.

use std::collections::HashMap;
use std::sync::Arc;

use keyway_core::{DeadLetter, RouteId, TaskRef, Timestamp};

use super::Writes;
use crate::api::dead_letters::DeadLetters;
use crate::api::record::Message;
use crate::base::log_limit::{LineKind, log};
use crate::base::runbook;
use crate::cluster::Cluster;
use crate::cluster::causal_header::Stamp;
use crate::cluster::jobs::writes::{DeadLetterJob, Job};
use crate::kafka::ClientError;
use crate::member::context::Context;

/// Why records became dead letters, and why dead letters can't be written.
#[derive(Default)]
pub(super) struct DeadLetterErrors {
    /// The handler error of the latest dead letter on each route.
    last_causes: HashMap<RouteId, Arc<str>>,
    /// The error of the last write, and since when writes have been failing.
    write_error: Option<(ClientError, Timestamp)>,
}

impl DeadLetterErrors {
    pub(super) fn last_cause(&self, route: RouteId) -> Option<&Arc<str>> {
        self.last_causes.get(&route)
    }

    pub(super) fn write_error(&self) -> Option<(&ClientError, Timestamp)> {
        self.write_error
            .as_ref()
            .map(|(error, since)| (error, *since))
    }

    /// Logs that a dead letter was written, and clears the write error.
    pub(super) fn on_written(
        &mut self,
        cx: &Context,
        at: &TaskRef,
        key: Option<&str>,
        now: Timestamp,
    ) {
        self.write_error = None;
        let partition = cx.slots.partition(at.slot);
        log!(
            cx.should_log_record(LineKind::DeadLetter, at, now),
            warn,
            topic = &*partition.topic,
            %partition,
            offset = at.offset.get(),
            key,
            attempts = at.attempt,
            runbook = runbook::DEAD_LETTERS,
            "the record became a dead letter: no further attempt is made"
        );
    }

    /// Logs that a record's dead letter can't be written, and keeps the error for the status.
    pub(super) fn on_write_error(
        &mut self,
        cx: &Context,
        at: &TaskRef,
        key: Option<&str>,
        topic: &str,
        error: ClientError,
        now: Timestamp,
    ) {
        let partition = cx.slots.partition(at.slot);
        let limiter = cx.shared.log_limiter();
        log!(
            limiter.should_log(LineKind::DeadLetterRejected, topic, &error.to_string(), now),
            error,
            topic = &*partition.topic,
            %partition,
            offset = at.offset.get(),
            key,
            to = topic,
            %error,
            runbook = runbook::DEAD_LETTERS_BLOCKED,
            "a dead letter can't be written: retrying, and its key is blocked until the write succeeds"
        );
        let since = self.write_error.take().map_or(now, |(_, since)| since);
        self.write_error = Some((error, since));
    }
}

impl Writes {
    /// Records the cause of a dead letter, and returns the dead letter topic of its route.
    pub(crate) fn admit_dead_letter(
        &mut self,
        cx: &Context,
        letter: &DeadLetter<Message>,
    ) -> Option<DeadLetters> {
        let Some(topic) = cx.slots.dead_letters(letter.at.slot) else {
            // The core never emits a dead letter for a route without a dead letter topic.
            tracing::error!(
                ?letter,
                runbook = runbook::A_DEFECT,
                "a dead letter has no topic: it is not written"
            );
            return None;
        };
        self.record_dead_letter_cause(cx, &letter.at, &letter.payload);
        Some(topic)
    }

    /// Keeps the handler error of a record that becomes a dead letter, and tells the pruners of receipts.
    pub(super) fn record_dead_letter_cause(
        &mut self,
        cx: &Context,
        at: &TaskRef,
        payload: &Message,
    ) {
        let failures = payload.failures();
        // A batch's handler may have committed the receipt of a record that it gives up, without applying it.
        if failures.as_ref().is_none_or(|it| it.permanent.is_none()) {
            let ranges = cx.shared.pruned_ranges();
            ranges.add_dead_letter(cx.slots.partition(at.slot), at.offset.get());
        }
        let cause = failures.map(|failures| (cx.slots.route(at.slot), failures.error));
        self.dead_letter_errors.last_causes.extend(cause);
    }

    /// Queues a dead letter for the next [`Writes::flush`].
    pub(crate) fn queue_dead_letter(
        &mut self,
        cluster: &impl Cluster,
        letter: DeadLetter<Message>,
        to: DeadLetters,
        stamp: Stamp,
    ) {
        let origin = self.origin(cluster);
        self.batch.push(Job::DeadLetter(Box::new(DeadLetterJob {
            letter,
            to,
            origin,
            stamp,
        })));
    }
}
