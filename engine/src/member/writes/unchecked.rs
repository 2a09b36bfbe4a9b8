//! With transactions, the outputs for a topic that has rejected an earlier message. One of them would abort a transaction for
//! all records, but the topic or its ACL may have been created since. So they wait until the broker is queried again.
//!
//! ```text
//!   handler done --> waits, and blocks its lane --+-- still rejected: a failed attempt
//!                                                 '-- accepted: staged, without another call
//! ```

use std::collections::VecDeque;

use keyway_core::{Sending, Timestamp};

use super::Writes;
use crate::api::record::Message;
use crate::cluster::jobs::writes::Unsent;
use crate::cluster::notify::{fail_attempt, send_error_text};
use crate::member::context::Context;
use crate::member::gate::EngineCore;

/// The waiting records, each with the number of the check that decides on it.
#[derive(Default)]
pub(super) struct UncheckedOutputs(VecDeque<(u64, Sending<Message>)>);

impl UncheckedOutputs {
    pub(super) fn push(&mut self, cx: &Context, sending: Sending<Message>) {
        let topics = cx.shared.output_topics();
        let check = sending
            .payload
            .read_outputs(|outputs| topics.request_check(outputs));
        self.0.push_back((check, sending));
    }
}

impl Writes {
    /// Stages or fails the records whose output topics have been checked.
    pub(crate) fn release_checked_outputs(
        &mut self,
        core: &mut EngineCore,
        cx: &Context,
        now: Timestamp,
    ) {
        let topics = cx.shared.output_topics();
        let is_checked = |(check, _): &mut (u64, _)| topics.is_checked(*check);
        while let Some((_, sending)) = self.unchecked.0.pop_front_if(is_checked) {
            let rejection = sending
                .payload
                .read_outputs(|outputs| topics.cached_rejection(outputs));
            // Observers roll state back on a failure, and that state may belong to a later assignment by now.
            let is_assigned = cx.slots.epoch(sending.at.slot) == Some(sending.at.epoch);
            let Some(failure) = rejection.filter(|_| is_assigned) else {
                core.outputs_accepted(sending, now);
                continue;
            };
            drop(sending.payload.take_outputs());
            let why = send_error_text(&failure);
            let sending = fail_attempt(sending, &why, &cx.shared, cx.observer());
            self.on_write_failed(core, cx, Unsent::Outputs(sending), failure, now);
        }
    }
}
