//! Copies records out of their fetched batches, where a few would keep a whole batch in memory.
//!
//! A record is read in place, and the buffers count only its own bytes. That holds while a batch's records leave at about the
//! same time. They don't if some wait behind a failing key, or if only the first few find room. Records that flow are never
//! copied.

use keyway_core::{Arrival, BufferConfig, PartitionSlot};

use super::Member;
use super::deliver::bytes;
use crate::cluster::Cluster;
use crate::record::Message;

/// Decides when to look for records that linger.
pub(super) struct Detaching {
    /// The bytes that arrive between two looks.
    every_bytes: usize,
    /// The bytes that have arrived since the last look.
    arrived_bytes: usize,
}

impl Detaching {
    pub(super) fn new(buffers: &BufferConfig) -> Self {
        Self {
            // A little more than the three fifths that full buffers have, so records that leave in their order are gone by then.
            every_bytes: buffers.total_bytes / 3 * 2,
            arrived_bytes: 0,
        }
    }
}

impl<C: Cluster> Member<C> {
    /// Makes the copies that are due before these records go to the core.
    pub(super) fn detach_before(&mut self, slot: PartitionSlot, arrivals: &mut [Arrival<Message>]) {
        let admitted = self.core.admitted(slot, arrivals);
        if admitted < arrivals.len() {
            for arrival in &mut arrivals[..admitted] {
                arrival.payload.detach();
            }
        }
        let detaching = &mut self.detaching;
        detaching.arrived_bytes += bytes(arrivals.iter());
        if detaching.arrived_bytes >= detaching.every_bytes {
            detaching.arrived_bytes = 0;
            self.core.visit_lingering(Message::detach);
        }
    }
}
