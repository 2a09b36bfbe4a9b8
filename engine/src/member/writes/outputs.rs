//! Passes a record's outputs from the core to the writer, and reports those that were not written.

use keyway_core::{Sending, Timestamp};

use super::Writes;
use crate::api::record::Message;
use crate::cluster::causal_header::Stamp;
use crate::cluster::jobs::writes::{HELD_BACK, Job, Unsent};
use crate::cluster::notify::{fail_attempt, send_error_text};
use crate::kafka::NotWritten;
use crate::member::context::Context;
use crate::member::gate::EngineCore;

impl Writes {
    /// Returns a record's outputs if they go to the cluster. Otherwise passes the record to the ordered stream, or reports it
    /// to the core as failed or not sent.
    pub(crate) fn admit_outputs(
        &mut self,
        core: &mut EngineCore,
        cx: &Context,
        mut sending: Sending<Message>,
        now: Timestamp,
    ) -> Option<Sending<Message>> {
        if let Some(stream) = &mut self.stream {
            stream.send(core, cx, sending, now);
            return None;
        }
        if sending.held_back {
            drop(sending.payload.take_outputs());
            if cx.shared.stages_outputs() {
                // The observer has seen it done, and may have to roll back a state.
                sending = fail_attempt(sending, HELD_BACK, &cx.shared, cx.observer());
            } else {
                sending.payload.end_sends(Some(HELD_BACK), &cx.shared);
            }
            core.outputs_not_sent(sending, now);
            return None;
        }
        if cx.shared.stages_outputs() {
            self.reject_outputs(core, cx, sending, now);
            return None;
        }
        Some(sending)
    }

    /// Queues a record's outputs for the next [`Writes::flush`].
    pub(crate) fn queue_outputs(&mut self, sending: Sending<Message>, stamp: Stamp) {
        self.batch.push(Job::outputs(sending, stamp));
    }

    /// In transactional mode, fails the attempt of a record whose output topic is known to reject messages. All other outputs
    /// are sent in transactions and never get here.
    fn reject_outputs(
        &mut self,
        core: &mut EngineCore,
        cx: &Context,
        sending: Sending<Message>,
        now: Timestamp,
    ) {
        let outputs = sending.payload.take_outputs();
        let Some(failure) = cx.shared.output_topics().cached_rejection(&outputs) else {
            // The topic accepts outputs again, so rerun the handler to produce them.
            return core.outputs_not_sent(sending, now);
        };
        let sending = fail_attempt(
            sending,
            &send_error_text(&failure),
            &cx.shared,
            cx.observer(),
        );
        self.on_write_failed(core, cx, Unsent::Outputs(sending), failure, now);
    }

    pub(super) fn on_write_failed(
        &mut self,
        core: &mut EngineCore,
        cx: &Context,
        unsent: Unsent,
        failure: NotWritten,
        now: Timestamp,
    ) {
        match unsent {
            Unsent::Outputs(sending) => {
                if failure.is_topic_error() {
                    cx.shared.acknowledged_topics().remove(&failure.topic);
                }
                let key = sending.payload.logged_key(&cx.shared);
                self.output_errors
                    .on_rejected(cx, &sending.at, key.as_deref(), failure, now);
                core.outputs_failed(sending, now);
            }
            Unsent::Again { at, is_dead_letter } if is_dead_letter => {
                let NotWritten { error, topic, .. } = failure;
                self.dead_letter_errors.on_write_error(
                    cx,
                    &at,
                    core.failed_key(&at),
                    &topic,
                    error,
                    now,
                );
            }
            Unsent::Again { at, .. } => {
                self.output_errors
                    .on_retrying(cx, &at, core.failed_key(&at), failure, now);
            }
            Unsent::RevokedDeadLetter(letter) => core.dead_letter_failed(letter, now),
        }
    }
}
