//! Decides which of the batches that are due may leave.
//!
//! A request has the batch of one partition, and librdkafka has five requests in flight to a broker. A batch that waits in
//! librdkafka can't grow, so the others stay in their queues.

use foldhash::HashMap;

/// The max number of batches for one broker. The sixth is ready when a response arrives.
const MAX_BATCHES_PER_BROKER: usize = 6;

/// The least free capacity for which a batch is cut short. The window is always larger.
const MIN_PART_BYTES: usize = 16 << 10;

/// The free capacity of the window, and of each broker's connection.
pub(super) struct Room {
    bytes: usize,
    /// The number of batches in flight, by leader.
    batches: HashMap<i32, usize>,
}

impl Room {
    pub(super) fn new(bytes: usize) -> Self {
        Self {
            bytes,
            batches: HashMap::default(),
        }
    }

    /// Returns the max size of the batch of a queue with this many bytes; `None` if the queue has to wait.
    pub(super) fn offer(&mut self, leader: Option<i32>, waiting_bytes: usize) -> Option<usize> {
        let batches = leader.and_then(|leader| self.batches.get(&leader));
        if batches.is_some_and(|batches| *batches >= MAX_BATCHES_PER_BROKER) {
            return None;
        }
        if self.bytes < waiting_bytes.min(MIN_PART_BYTES) {
            // Otherwise smaller queues could keep the capacity from ever being enough.
            self.bytes = 0;
            return None;
        }
        Some(self.bytes)
    }

    pub(super) fn take(&mut self, leader: Option<i32>, bytes: usize) {
        self.bytes = self.bytes.saturating_sub(bytes);
        if let Some(leader) = leader {
            *self.batches.entry(leader).or_default() += 1;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn busy_broker_delays_no_other() {
        let mut room = Room::new(1_000);
        for _ in 0..MAX_BATCHES_PER_BROKER {
            assert!(room.offer(Some(1), 100).is_some());
            room.take(Some(1), 100);
        }
        let offers = [Some(1), Some(2), None].map(|leader| room.offer(leader, 100));
        assert_eq!(offers, [None, Some(400), Some(400)]);
    }

    #[test]
    fn large_queue_waits_for_capacity_and_is_not_passed() {
        let offer = |free, waiting| Room::new(free).offer(None, waiting);
        assert_eq!(offer(MIN_PART_BYTES, 1 << 20), Some(MIN_PART_BYTES));
        assert_eq!(offer(500, 500), Some(500));
        let mut room = Room::new(500);
        assert_eq!([501, 100].map(|bytes| room.offer(None, bytes)), [None; 2]);
    }
}
