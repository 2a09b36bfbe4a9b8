//! The messages of one output partition, of which one batch is in flight.
//!
//! A broker stores all of a batch or none. So a batch that fails returns to the head of the queue, and nothing has passed it. If
//! the broker does not name the bad message, the batch is halved until that is alone.

use std::collections::VecDeque;
use std::time::{Duration, Instant};

use crate::kafka::{Batching, NotWritten};

/// How long batches stay smaller after one was too large. A topic's `max.message.bytes` rarely changes.
const RETRY_LARGER_AFTER: Duration = Duration::from_secs(600);

/// The age of a batch from which others take no account of it.
const STALLED_AFTER: Duration = Duration::from_millis(250);

/// A message.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Entry {
    /// Its job's key in the writer's table.
    pub(super) job: u32,
    /// Its index in the job.
    pub(super) index: u32,
    /// At least its size in a batch.
    pub(super) bytes: u32,
    /// What it takes of the budget for outputs.
    pub(super) cost: u32,
}

/// The messages that librdkafka has.
#[derive(Debug)]
pub(super) struct Batch {
    pub(super) entries: Vec<Entry>,
    pub(super) bytes: usize,
    pub(super) sent_at: Instant,
    is_retry: bool,
    /// The number of messages with a delivery report.
    pub(super) reported: usize,
    /// The number of batches that librdkafka has made of this one so far.
    pub(super) parts: u32,
    /// By position.
    pub(super) failures: Vec<(usize, NotWritten)>,
}

/// What is left to do for a batch that has ended.
#[derive(Debug, Default)]
pub(super) struct Ended {
    /// The messages before the first failure.
    pub(super) written: Vec<Entry>,
    /// Messages that would be rejected again. They are back in the queue, like all from the first failure on.
    pub(super) rejected: Vec<(Entry, NotWritten)>,
    /// The first failure, if no message is its cause.
    pub(super) delay: Option<NotWritten>,
    /// The new limit, if the topic rejects larger batches.
    pub(super) max_bytes: Option<usize>,
}

#[derive(Debug)]
pub(super) struct Queue {
    /// Its topic's key in the writer's slab.
    pub(super) topic: usize,
    /// `None` for the messages whose partition is not known. librdkafka gets those one at a time, and mostly rejects them.
    pub(super) partition: Option<i32>,
    waiting: VecDeque<Entry>,
    /// Messages that were rejected before. Each goes alone, in turns with the others' batches.
    retries: VecDeque<Entry>,
    is_retry_turn: bool,
    pub(super) batch: Option<Batch>,
    /// The bytes of the messages that are not in flight.
    waiting_bytes: usize,
    /// The cost of all its messages.
    cost: usize,
    /// When the oldest message that is not in flight has arrived.
    filled_at: Instant,
    /// When the queue has last been empty, or got a response.
    progress_at: Instant,
    sent_at: Option<Instant>,
    /// The end of a backoff.
    pub(super) not_before: Option<Instant>,
    /// The number of batches in a row that have failed for no message's fault.
    pub(super) resends: u32,
    /// True while nothing is sent, until a broker has described the topic.
    pub(super) awaits_metadata: bool,
    /// True while nothing is sent, until the batches of its topic have ended and the messages can move to added partitions.
    pub(super) awaits_move: bool,
    /// During a search, how many of the first messages hold the bad one.
    suspects: usize,
    /// The size of the search's last batch, if that was too large.
    too_large: Option<usize>,
    /// The max size of a batch since a larger one was rejected, and when that was.
    max_bytes: Option<(usize, Instant)>,
}

impl Queue {
    pub(super) fn new(topic: usize, partition: Option<i32>, now: Instant) -> Self {
        Self {
            topic,
            partition,
            waiting: VecDeque::new(),
            retries: VecDeque::new(),
            is_retry_turn: false,
            batch: None,
            waiting_bytes: 0,
            cost: 0,
            filled_at: now,
            progress_at: now,
            sent_at: None,
            not_before: None,
            resends: 0,
            awaits_metadata: false,
            awaits_move: false,
            suspects: 0,
            too_large: None,
            max_bytes: None,
        }
    }

    #[inline]
    fn has_waiting(&self) -> bool {
        self.waiting_bytes > 0
    }

    #[inline]
    pub(super) fn is_empty(&self) -> bool {
        !self.has_waiting() && self.batch.is_none()
    }

    /// Returns the bytes of the messages that are not in flight.
    pub(super) fn waiting_bytes(&self) -> usize {
        self.waiting_bytes
    }

    #[inline]
    pub(super) fn cost(&self) -> usize {
        self.cost
    }

    /// Returns when its last batch has left.
    pub(super) fn sent_at(&self) -> Option<Instant> {
        self.sent_at
    }

    /// Returns true if its batch takes so long that the partition may be offline.
    pub(super) fn is_stalled(&self, now: Instant) -> bool {
        self.batch
            .as_ref()
            .is_some_and(|batch| now - batch.sent_at >= STALLED_AFTER)
    }

    /// Returns true if another message would join others in the batch that goes next.
    pub(super) fn is_filling(&self, batching: &Batching) -> bool {
        self.has_waiting() && !self.is_full(batching)
    }

    fn is_full(&self, batching: &Batching) -> bool {
        self.waiting_bytes >= batching.max_bytes || self.waiting.len() >= batching.max_messages
    }

    /// Returns the oldest message, and for how long the queue has got no response.
    pub(super) fn oldest(&self, now: Instant) -> Option<(Entry, Duration)> {
        let in_flight = self.batch.as_ref().and_then(|batch| batch.entries.first());
        let entry = in_flight
            .or(self.waiting.front())
            .or(self.retries.front())?;
        Some((*entry, now - self.progress_at))
    }

    #[inline]
    pub(super) fn push(&mut self, entry: Entry, is_retry: bool, now: Instant) {
        if !self.has_waiting() {
            self.filled_at = now;
            if self.batch.is_none() {
                self.progress_at = now;
            }
        }
        self.waiting_bytes += entry.bytes as usize;
        self.cost += entry.cost as usize;
        self.list(is_retry).push_back(entry);
    }

    #[inline]
    fn list(&mut self, is_retry: bool) -> &mut VecDeque<Entry> {
        if is_retry {
            &mut self.retries
        } else {
            &mut self.waiting
        }
    }

    /// Returns when the next batch should leave; `None` if that depends on something else than time.
    pub(super) fn due_at(&self, batching: &Batching) -> Option<Instant> {
        if !self.has_waiting() || self.batch.is_some() || self.awaits_metadata || self.awaits_move {
            return None;
        }
        let linger = if self.is_full(batching) {
            Duration::ZERO
        } else {
            batching.linger
        };
        self.not_before.or(Some(self.filled_at + linger))
    }

    /// Begins a batch of at least one message, and otherwise at most `capacity` bytes.
    pub(super) fn begin_batch(
        &mut self,
        batching: &Batching,
        capacity: usize,
        now: Instant,
    ) -> &Batch {
        let is_retry = !self.retries.is_empty() && (self.is_retry_turn || self.waiting.is_empty());
        self.is_retry_turn = !is_retry;
        self.max_bytes
            .take_if(|(_, since)| now - *since >= RETRY_LARGER_AFTER);
        let max_bytes = self
            .max_bytes
            .map_or(batching.max_bytes, |(bytes, _)| bytes)
            .min(capacity);
        let max_messages = match self.suspects {
            _ if is_retry || self.partition.is_none() => 1,
            0 => batching.max_messages,
            suspects => suspects.div_ceil(2),
        };
        let (list, mut bytes, mut len) = (self.list(is_retry), 0, 0);
        for entry in list.iter().take(max_messages) {
            if len > 0 && bytes + entry.bytes as usize > max_bytes {
                break;
            }
            (bytes, len) = (bytes + entry.bytes as usize, len + 1);
        }
        let entries = Vec::from_iter(list.drain(..len));
        self.waiting_bytes -= bytes;
        (self.sent_at, self.not_before) = (Some(now), None);
        self.batch.insert(Batch {
            entries,
            bytes,
            sent_at: now,
            is_retry,
            reported: 0,
            parts: 0,
            failures: Vec::new(),
        })
    }

    /// Returns the batch's messages from position `len` on to the head of the queue.
    pub(super) fn shorten_batch(&mut self, len: usize) {
        let Some(batch) = &mut self.batch else {
            return;
        };
        let list = if batch.is_retry {
            &mut self.retries
        } else {
            &mut self.waiting
        };
        for entry in batch.entries.drain(len..).rev() {
            batch.bytes -= entry.bytes as usize;
            self.waiting_bytes += entry.bytes as usize;
            self.filled_at = self.filled_at.min(batch.sent_at);
            list.push_front(entry);
        }
    }

    /// Ends the batch. Whatever follows its first failure is sent again, even if librdkafka has split the batch and written that.
    pub(super) fn end_batch(&mut self, now: Instant) -> Ended {
        let mut ended = Ended::default();
        let Some(batch) = &mut self.batch else {
            return ended;
        };
        let mut failures = std::mem::take(&mut batch.failures);
        failures.sort_by_key(|(position, _)| *position);
        let (len, bytes, is_retry) = (batch.entries.len(), batch.bytes, batch.is_retry);
        let written = failures.first().map_or(len, |(position, _)| *position);
        let mut first_other = None;
        for (position, failure) in failures {
            if failure.is_message_error() {
                ended.rejected.push((batch.entries[position], failure));
            } else {
                first_other.get_or_insert(failure);
            }
        }
        self.shorten_batch(written);
        ended.written = self
            .batch
            .take()
            .map(|batch| batch.entries)
            .unwrap_or_default();
        self.cost -= ended
            .written
            .iter()
            .map(|entry| entry.cost as usize)
            .sum::<usize>();
        let search = match first_other {
            _ if !ended.rejected.is_empty() => (0, None),
            Some(failure) if failure.is_batch_error() => {
                (len - written, failure.error.is_too_large().then_some(bytes))
            }
            Some(failure) if failure.is_purged() => return ended,
            Some(failure) => {
                ended.delay = Some(failure);
                return ended;
            }
            None => (self.suspects.saturating_sub(written), self.too_large),
        };
        (self.progress_at, self.resends) = (now, 0);
        if !is_retry {
            (self.suspects, self.too_large) = search;
        }
        // Each half was accepted, so no message was the cause.
        if let Some(bytes) = self.too_large.take_if(|_| self.suspects == 0) {
            self.max_bytes = Some((bytes / 2, now));
            ended.max_bytes = Some(bytes / 2);
        }
        ended
    }

    /// Removes the messages that are not in flight and are `wanted`, each with whether it is a retry.
    pub(super) fn take_if(
        &mut self,
        mut is_wanted: impl FnMut(Entry) -> bool,
    ) -> Vec<(Entry, bool)> {
        let mut taken = Vec::new();
        for is_retry in [false, true] {
            self.list(is_retry).retain(|&entry| {
                let is_taken = is_wanted(entry);
                taken.extend(is_taken.then_some((entry, is_retry)));
                !is_taken
            });
        }
        for (entry, is_retry) in &taken {
            self.waiting_bytes -= entry.bytes as usize;
            self.cost -= entry.cost as usize;
            // The bad message may be among them.
            if !is_retry {
                (self.suspects, self.too_large) = (self.suspects.min(self.waiting.len()), None);
            }
        }
        taken
    }

    /// Frees what a burst has allocated.
    pub(super) fn shrink(&mut self) {
        self.waiting.shrink_to(2 * self.waiting.len());
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::kafka::ClientError;

    const BATCHING: Batching = Batching {
        linger: Duration::from_millis(1),
        max_messages: 1_000,
        max_bytes: 100_000,
        overdue_after: Duration::MAX,
    };

    fn entry(job: u32) -> Entry {
        Entry {
            job,
            index: 0,
            bytes: 100,
            cost: 1,
        }
    }

    fn filled(messages: u32) -> Queue {
        let mut queue = Queue::new(0, Some(0), Instant::now());
        (0..messages).for_each(|job| queue.push(entry(job), false, Instant::now()));
        queue
    }

    fn jobs(entries: &[Entry]) -> Vec<u32> {
        entries.iter().map(|entry| entry.job).collect()
    }

    /// Sends all messages to a broker that names no message. Returns the batches that it has got, and what it has written.
    fn drain(queue: &mut Queue, is_bad: impl Fn(&[u32]) -> bool) -> (Vec<Vec<u32>>, Vec<u32>) {
        let (now, mut batches, mut written) = (Instant::now(), Vec::new(), Vec::new());
        while !queue.is_empty() {
            let sent = jobs(&queue.begin_batch(&BATCHING, usize::MAX, now).entries);
            if let Some(batch) = queue.batch.as_mut().filter(|_| is_bad(&sent)) {
                let failure = NotWritten::of_batch(ClientError::message_too_large(), sent.len());
                batch
                    .failures
                    .extend((0..sent.len()).map(|position| (position, failure.clone())));
            }
            let ended = queue.end_batch(now);
            written.extend(jobs(&ended.written));
            queue.take_if(|entry| ended.rejected.iter().any(|(bad, _)| *bad == entry));
            batches.push(sent);
        }
        assert_eq!(queue.cost(), 0);
        (batches, written)
    }

    #[test]
    fn bad_message_is_isolated_in_order() {
        for bad in [0, 1, 499, 998, 999] {
            let mut queue = filled(1_000);
            let (batches, written) = drain(&mut queue, |sent| sent.contains(&bad));
            assert!(written.into_iter().eq((0..1_000).filter(|job| *job != bad)));
            assert!(batches.len() <= 13, "{} batches for {bad}", batches.len());
            assert_eq!(queue.max_bytes, None, "one large message limits no batch");
        }
    }

    #[test]
    fn batches_shrink_to_the_topics_limit() {
        let (batches, written) = drain(&mut filled(10_000), |sent| sent.len() > 100);
        assert!(written.into_iter().eq(0..10_000));
        let rejected = batches.iter().filter(|sent| sent.len() > 100).count();
        assert!(rejected <= 8, "{rejected} were rejected");
    }

    #[test]
    fn retries_go_alone_between_batches() {
        let mut queue = filled(3_000);
        [7_000, 8_000]
            .into_iter()
            .for_each(|job| queue.push(entry(job), true, Instant::now()));
        let (batches, _) = drain(&mut queue, |sent| sent[0] >= 7_000);
        assert!(batches.iter().map(Vec::len).eq([1_000, 1, 1_000, 1, 1_000]));
    }

    #[test]
    fn split_batch_is_resent_from_its_first_failure() {
        let (mut queue, now) = (filled(4), Instant::now());
        queue.begin_batch(&BATCHING, usize::MAX, now);
        let failure = NotWritten::producer_error(ClientError::timed_out(), "t");
        queue
            .batch
            .as_mut()
            .expect("a batch")
            .failures
            .push((1, failure));
        let ended = queue.end_batch(now);
        assert!(jobs(&ended.written) == [0] && ended.delay.is_some());
        assert_eq!(drain(&mut queue, |_| false).1, [1, 2, 3]);
    }

    #[test]
    fn full_batch_does_not_linger() {
        let [partial, full] = [999, 1_000].map(filled);
        assert_eq!(
            partial.due_at(&BATCHING),
            Some(partial.filled_at + BATCHING.linger)
        );
        assert_eq!(full.due_at(&BATCHING), Some(full.filled_at));
    }
}
