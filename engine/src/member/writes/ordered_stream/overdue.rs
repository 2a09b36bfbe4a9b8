//! Finds records whose `Ack` does not come. Each holds up its partition's offset, and in time its key.
//!
//! A record's time begins when the application has it: a slow pipeline leaves records in the queue for long. Periodic scans note
//! that, so that yielding a record reads no clock.

use std::collections::BTreeMap;
use std::time::Duration;

use keyway_core::Timestamp;
use slab::Slab;

use super::Unacked;
use crate::api::stream::StreamSender;
use crate::member::context::Context;
use crate::status::snapshot::{Trouble, TroubleKind};

/// A record is named up to two scans late.
const SCANS_PER_MAX_WAIT: u32 = 20;

pub(super) struct OverdueAcks {
    max_wait: Duration,
    next_scan_at: Timestamp,
}

impl OverdueAcks {
    /// A pipeline may gather a record for `stuck_after`, and its flush may take as long again.
    pub(super) fn new(stuck_after: Duration) -> Self {
        Self {
            max_wait: stuck_after.saturating_mul(2),
            next_scan_at: Timestamp::ZERO,
        }
    }

    /// Returns a problem for the oldest overdue record of each assigned partition.
    pub(super) fn troubles(
        &mut self,
        unacked: &mut Slab<Unacked>,
        stream: &StreamSender,
        cx: &Context,
        now: Timestamp,
    ) -> Vec<Trouble> {
        if now < self.next_scan_at {
            return Vec::new();
        }
        let (last_yielded, mut oldest) = (stream.last_yielded(), BTreeMap::new());
        for (_, record) in unacked
            .iter_mut()
            .filter(|(_, record)| record.sequence <= last_yielded)
        {
            record.yielded_at = record.yielded_at.min(now);
            let record = &*record;
            if now.since(record.yielded_at) >= self.max_wait
                && cx.slots.epoch(record.sending.at.slot).is_some()
            {
                let known = oldest.entry(record.sending.at.slot).or_insert(record);
                if record.sequence < known.sequence {
                    *known = record;
                }
            }
        }
        if oldest.is_empty() {
            self.next_scan_at = now.after(self.max_wait / SCANS_PER_MAX_WAIT);
        }
        let trouble = |(slot, record): (_, &Unacked)| Trouble {
            key: record
                .sending
                .payload
                .logged_key(&cx.shared)
                .map(Into::into),
            ..Trouble::new(TroubleKind::AckOverdue, now.since(record.yielded_at))
                .at(cx.slots.partition(slot), record.sending.at.offset.get())
        };
        oldest.into_iter().map(trouble).collect()
    }
}
