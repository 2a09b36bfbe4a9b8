//! Finds records whose `Ack` does not come. Each holds up its partition's offset, and in time its key.

use std::collections::BTreeMap;
use std::time::Duration;

use keyway_core::Timestamp;
use slab::Slab;

use super::Unacked;
use crate::member::context::Context;
use crate::status::snapshot::{Trouble, TroubleKind};

pub(super) struct OverdueAcks {
    max_wait: Duration,
    /// No `Ack` is overdue before this time.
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
        unacked: &Slab<Unacked>,
        cx: &Context,
        now: Timestamp,
    ) -> Vec<Trouble> {
        if now < self.next_scan_at {
            return Vec::new();
        }
        let mut oldest = BTreeMap::new();
        for (_, record) in unacked {
            let known = oldest.entry(record.sending.at.slot).or_insert(record);
            if record.sequence < known.sequence {
                *known = record;
            }
        }
        let first_sent_at = oldest.values().map(|record| record.sent_at).min();
        self.next_scan_at = first_sent_at.unwrap_or(now).after(self.max_wait);
        oldest.retain(|slot, record| {
            cx.slots.epoch(*slot).is_some() && now.since(record.sent_at) >= self.max_wait
        });
        let trouble = |(
            slot,
            Unacked {
                sending, sent_at, ..
            },
        ): (_, &Unacked)| Trouble {
            key: sending.payload.logged_key(&cx.shared).map(Into::into),
            ..Trouble::new(TroubleKind::AckOverdue, now.since(*sent_at))
                .at(cx.slots.partition(slot), sending.at.offset.get())
        };
        oldest.into_iter().map(trouble).collect()
    }
}
