//! Passes a record's outputs from the core to the writer, and reports those that were not written.

use keyway_core::{Sending, Timestamp};

use super::Writes;
use crate::api::record::Message;
use crate::cluster::causal_header::Stamp;
use crate::cluster::jobs::writes::{HELD_BACK, Job, Unsent};
use crate::cluster::notify::fail_attempt;
use crate::kafka::NotWritten;
use crate::member::context::Context;
use crate::member::gate::EngineCore;

impl Writes {
    /// Returns a record's outputs if they go to the cluster. Otherwise reports the record to the core as failed or not sent.
    pub(crate) fn admit_outputs(
        &mut self,
        core: &mut EngineCore,
        cx: &Context,
        mut sending: Sending<Message>,
        now: Timestamp,
    ) -> Option<Sending<Message>> {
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
            // All other outputs are staged, and never get here.
            self.unchecked.push(cx, sending);
            return None;
        }
        Some(sending)
    }

    /// Queues a record's outputs for the next [`Writes::flush`].
    pub(crate) fn queue_outputs(&mut self, sending: Sending<Message>, stamp: Stamp) {
        self.batch.push(Job::outputs(sending, stamp));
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
