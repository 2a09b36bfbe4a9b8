//! Passes each partition's next batch to librdkafka, and collects its delivery reports.

use std::time::{Duration, Instant};

use super::queue::{Batch, Queue};
use super::room::Room;
use super::{JobTable, Writer};
use crate::api::context::Shared;
use crate::base::metrics::{OUTPUT_BATCHES_SPLIT, series};
use crate::cluster::jobs::writes::PREFETCH_DISTANCE;
use crate::kafka::{DeliveryReport, NotWritten, PlainMessages, Producer};

/// How long after a throttle time ends the producer still counts as throttled, until the next response shows whether
/// throttling continues.
const THROTTLE_GRACE: Duration = Duration::from_millis(250);

/// The max number of messages in one call of librdkafka, so that they are still in the cache when it copies them.
const MAX_PLAIN_MESSAGES: usize = 128;

/// The number of a delivery report has the queue's key above this many bits, and the position in its batch in them.
const POSITION_BITS: u32 = 32;

/// The linger for each unfinished job. So the linger alone limits no rate below 250,000 records a second.
const LINGER_PER_JOB: Duration = Duration::from_micros(4);

const MAX_LINGER_UNDER_LOAD: Duration = Duration::from_millis(10);

/// Returns the linger while this many jobs are unfinished. With thousands, fewer and larger batches save the client and the
/// broker a tenth of their CPU time.
pub(super) fn linger_under_load(configured: Duration, jobs: usize) -> Duration {
    if configured.is_zero() {
        return configured;
    }
    let for_load = LINGER_PER_JOB.saturating_mul(jobs.try_into().unwrap_or(u32::MAX));
    configured.max(for_load.min(MAX_LINGER_UNDER_LOAD))
}

impl Writer {
    pub(super) fn has_in_flight(&self) -> bool {
        self.active_queues().any(|queue| queue.batch.is_some())
    }

    pub(super) fn active_queues(&self) -> impl Iterator<Item = &Queue> {
        self.topics
            .active
            .iter()
            .map(|&key| &self.topics.queues[key])
    }

    /// Leaves out the batches for offline partitions, which must not block the others. Under a quota, batches only wait.
    fn in_flight_bytes(&self, now: Instant) -> usize {
        let is_counted = |queue: &&Queue| self.window.is_throttled() || !queue.is_stalled(now);
        let counted = self.active_queues().filter(is_counted);
        counted
            .filter_map(|queue| Some(queue.batch.as_ref()?.bytes))
            .sum()
    }

    pub(super) fn update_window(&mut self, now: Instant) {
        let until = self.producers.throttled_until();
        let is_throttled = until.is_some_and(|until| now < until + THROTTLE_GRACE);
        self.window
            .update(self.in_flight_bytes(now), is_throttled, now);
    }

    /// Returns when the next batch should leave.
    pub(super) fn next_due_at(&self) -> Option<Instant> {
        self.active_queues()
            .filter_map(|queue| queue.due_at(&self.batching))
            .min()
    }

    /// Sends the batches that are due.
    pub(super) fn send_batches(&mut self, now: Instant) {
        if self.next_due_at().is_none_or(|at| at > now) {
            return;
        }
        let keys = self.begin_batches(now);
        let (topics, jobs, shared) = (&self.topics, &self.jobs, &*self.shared);
        let batches = keys.iter().filter_map(|&key| {
            let queue = &topics.queues[key];
            Some(Outbound {
                topic: &topics.topics[queue.topic].name,
                partition: queue.partition,
                batch: queue.batch.as_ref()?,
                first_number: (key as u64) << POSITION_BITS,
            })
        });
        let results = match self.producers.current() {
            Ok(producer) => {
                let several = batches.clone().filter(|it| it.batch.entries.len() > 1);
                let paused = several.filter_map(|it| Some((it.topic, it.partition?)));
                producer.while_paused(&Vec::from_iter(paused), |is_paused| {
                    let (max, mut plain) = (
                        if is_paused { usize::MAX } else { 1 },
                        PlainMessages::default(),
                    );
                    Vec::from_iter(
                        batches.map(|it| it.enqueue(max, producer, jobs, shared, &mut plain)),
                    )
                })
            }
            Err(error) => Vec::from_iter(batches.map(|it| {
                (
                    1,
                    vec![(
                        it.first_number,
                        NotWritten::producer_error(error.clone(), it.topic),
                    )],
                )
            })),
        };
        for (key, (len, rejected)) in keys.into_iter().zip(results) {
            self.topics.queues[key].shorten_batch(len);
            for (number, failure) in rejected {
                let result = Err(Box::new(failure));
                self.handle_report(
                    DeliveryReport {
                        number,
                        begins_batch: false,
                        result,
                    },
                    now,
                );
            }
        }
    }

    /// Begins the batches for which there is room, for the queues that have waited longest first. Those that are nearly due come
    /// along, so that they share the pause.
    fn begin_batches(&mut self, now: Instant) -> Vec<usize> {
        let mut room = Room::new(self.window.capacity(self.in_flight_bytes(now)));
        let busy = self
            .active_queues()
            .filter(|queue| queue.batch.is_some() && !queue.is_stalled(now));
        busy.for_each(|queue| room.take(self.topics.leader_of(queue), 0));
        let soon = now + self.batching.linger / 2;
        let is_due = |key: &usize| {
            let queue = &self.topics.queues[*key];
            let limit = if queue.not_before.is_some() {
                now
            } else {
                soon
            };
            queue.due_at(&self.batching).is_some_and(|at| at <= limit)
        };
        let mut keys = Vec::from_iter(self.topics.active.iter().copied().filter(is_due));
        keys.sort_by_key(|&key| self.topics.queues[key].sent_at());
        keys.retain(|&key| {
            let leader = self.topics.leader_of(&self.topics.queues[key]);
            let queue = &mut self.topics.queues[key];
            let Some(capacity) = room.offer(leader, queue.waiting_bytes()) else {
                return false;
            };
            room.take(
                leader,
                queue.begin_batch(&self.batching, capacity, now).bytes,
            );
            true
        });
        keys
    }

    #[inline]
    pub(super) fn handle_report(&mut self, report: DeliveryReport, now: Instant) {
        let (key, position) = (
            (report.number >> POSITION_BITS) as usize,
            report.number as u32 as usize,
        );
        let Some(batch) = self
            .topics
            .queues
            .get_mut(key)
            .and_then(|queue| queue.batch.as_mut())
        else {
            return;
        };
        batch.reported += 1;
        batch.parts += u32::from(report.begins_batch);
        if let Err(failure) = report.result {
            batch.failures.push((position, *failure));
        }
        if batch.reported == batch.entries.len() {
            if batch.parts > 1 {
                series(OUTPUT_BATCHES_SPLIT, &[]).add(1.0);
            }
            self.end_batch(key, now);
        }
    }
}

/// A batch on its way into librdkafka.
struct Outbound<'w> {
    topic: &'w str,
    partition: Option<i32>,
    batch: &'w Batch,
    first_number: u64,
}

impl<'w> Outbound<'w> {
    /// Passes up to `max` messages to librdkafka, and stops at the first call that fails. Returns how many it has tried, and those
    /// that will get no delivery report.
    fn enqueue(
        &self,
        max: usize,
        producer: &Producer,
        jobs: &'w JobTable,
        shared: &Shared,
        plain: &mut PlainMessages<'w>,
    ) -> (usize, Vec<(u64, NotWritten)>) {
        let entries = &self.batch.entries[..self.batch.entries.len().min(max)];
        // To librdkafka, -1 is no partition.
        let flush =
            |plain: &mut _| producer.produce_plain(self.topic, self.partition.unwrap_or(-1), plain);
        for (position, entry) in entries.iter().enumerate() {
            let ahead = |distance: usize| entries.get(position + distance * PREFETCH_DISTANCE);
            ahead(4).inspect(|it| jobs.prefetch(it.job));
            ahead(2)
                .and_then(|it| jobs[it.job as usize].outputs())
                .inspect(|job| job.outputs.prefetch());
            let (messages, stamp) = jobs[entry.job as usize].messages();
            let (index, number) = (entry.index as usize, self.first_number + position as u64);
            if let (Some(_), Some(message)) = (self.partition, messages.plain(index, stamp)) {
                plain.push(message.key, message.value, number);
                if plain.len() == MAX_PLAIN_MESSAGES
                    && let rejected @ [_, ..] = &flush(plain)[..]
                {
                    return (position + 1, rejected.to_vec());
                }
                continue;
            }
            let rejected = flush(plain);
            if !rejected.is_empty() {
                return (position, rejected);
            }
            if let Err(failure) =
                messages.produce(index, |_| self.partition, number, producer, stamp, shared)
            {
                return (position + 1, vec![(number, failure)]);
            }
        }
        (entries.len(), flush(plain))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn linger_grows_only_under_load() {
        let millis = |configured, jobs| {
            linger_under_load(Duration::from_millis(configured), jobs).as_millis()
        };
        assert_eq!(
            [0, 250, 1_000, 50_000].map(|jobs| millis(1, jobs)),
            [1, 1, 4, 10]
        );
        assert_eq!([millis(0, 50_000), millis(50, 50_000)], [0, 50]);
    }
}
