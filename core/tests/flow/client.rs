//! A model of librdkafka with one near broker, configured as the engine does by default.
//!
//! All partitions share one queue, and one fetch is in flight. The partitions take turns to be first in a fetch, but after the queue
//! was full the turns begin again with the first. A pause discards what was fetched, and a resumed partition waits for the next fetch.

use std::collections::VecDeque;
use std::ops::Range;

use super::scenario::{BUDGET, BUFFER_BYTES, MILLI, Record, Scenario};

const FETCH_WAIT: u64 = 100 * MILLI;
const ROUND_TRIP: u64 = MILLI / 2;
const NANOS_PER_WIRE_BYTE: usize = 5;
const NANOS_PER_RECORD: usize = 500;

/// The engine's fetch sizes, in records.
#[derive(Clone, Copy)]
pub(super) struct Sizes {
    pub(super) prefetch: usize,
    pub(super) fetch: usize,
    part: usize,
}

impl Sizes {
    pub(super) fn of(scenario: &Scenario) -> Self {
        let (partitions, bytes) = (scenario.partitions(), scenario.record_bytes);
        let wire_bytes = bytes / scenario.compression;
        let allowed = BUDGET / 8 / (scenario.buffered_bytes() / wire_bytes);
        let fetch = (partitions << 13).min(allowed).max(512 << 10);
        let by_share = (BUFFER_BYTES / partitions / 8).max(partitions << 11);
        let part = fetch.min(1 << 20).min(by_share);
        Self {
            prefetch: (BUDGET / 128 / bytes).min(5_000) * (partitions / 40).clamp(1, 16),
            fetch: fetch / wire_bytes,
            part: part / wire_bytes,
        }
    }
}

#[derive(Clone, Default)]
struct Reader {
    /// The next offsets to fetch and to deliver.
    fetched: usize,
    delivered: usize,
    is_paused: bool,
    log_end: Option<usize>,
}

struct Fetch {
    response_at: u64,
    /// The records of each partition, which may be none, and its log end.
    parts: Vec<(usize, Range<usize>, usize)>,
}

pub(super) struct Client<'s> {
    logs: &'s [Vec<Record>],
    sizes: Sizes,
    wire_bytes: usize,
    readers: Vec<Reader>,
    /// The partitions that are not paused, in the order of the next fetch.
    turns: VecDeque<usize>,
    was_full: bool,
    in_flight: Option<Fetch>,
    queue: VecDeque<(usize, Range<usize>)>,
    pub(super) queued: usize,
    pub(super) downloaded: usize,
}

impl<'s> Client<'s> {
    pub(super) fn new(scenario: &Scenario, logs: &'s [Vec<Record>]) -> Self {
        Self {
            logs,
            sizes: Sizes::of(scenario),
            wire_bytes: scenario.record_bytes / scenario.compression,
            readers: vec![Reader::default(); logs.len()],
            turns: (0..logs.len()).collect(),
            was_full: false,
            in_flight: None,
            queue: VecDeque::new(),
            queued: 0,
            downloaded: 0,
        }
    }

    /// Receives the responses up to `now`. The next fetch is sent before the application sees any of them.
    pub(super) fn advance(&mut self, now: u64) {
        while let Some(fetch) = self.in_flight.take_if(|fetch| fetch.response_at <= now) {
            for (partition, range, log_end) in fetch.parts {
                let reader = &mut self.readers[partition];
                (reader.fetched, reader.log_end) = (range.end, Some(log_end));
                self.queued += range.len();
                self.queue
                    .extend((!range.is_empty()).then_some((partition, range)));
            }
            self.fetch(fetch.response_at);
        }
        if self.in_flight.is_none() {
            self.fetch(now);
        }
    }

    fn fetch(&mut self, now: u64) {
        if self.queued >= self.sizes.prefetch || self.turns.is_empty() {
            self.was_full |= self.queued > 0;
            return;
        }
        if std::mem::take(&mut self.was_full) {
            self.turns.make_contiguous().sort_unstable();
        }
        let next = |partition: &usize| self.logs[*partition].get(self.readers[*partition].fetched);
        let first_at = self
            .turns
            .iter()
            .filter_map(next)
            .map(|record| record.produced_at)
            .min();
        let read_at = first_at.unwrap_or(u64::MAX).clamp(now, now + FETCH_WAIT);
        let mut records = 0;
        let parts = Vec::from_iter(self.turns.iter().map(|&partition| {
            let reader = &self.readers[partition];
            let known = reader.log_end.unwrap_or(0);
            let newer = self.logs[partition][known..].iter();
            let log_end = known
                + newer
                    .take_while(|record| record.produced_at <= read_at)
                    .count();
            let count = (log_end - reader.fetched)
                .min(self.sizes.part)
                .min(self.sizes.fetch - records);
            records += count;
            (partition, reader.fetched..reader.fetched + count, log_end)
        }));
        self.turns.rotate_left(1);
        self.downloaded += records;
        self.in_flight = Some(Fetch {
            response_at: read_at + self.transfer_time(records),
            parts,
        });
    }

    pub(super) fn transfer_time(&self, records: usize) -> u64 {
        ROUND_TRIP + (records * (self.wire_bytes * NANOS_PER_WIRE_BYTE + NANOS_PER_RECORD)) as u64
    }

    /// Returns when a poll may next return records.
    pub(super) fn ready_at(&self) -> u64 {
        match &self.in_flight {
            _ if self.queued > 0 => 0,
            Some(fetch) => fetch.response_at,
            None => u64::MAX,
        }
    }

    /// Delivers up to `max` records of one partition.
    pub(super) fn poll(&mut self, max: usize) -> Option<(usize, Range<usize>)> {
        let (partition, range) = self.queue.front_mut().filter(|_| max > 0)?;
        let (partition, taken) = (*partition, range.start..range.end.min(range.start + max));
        range.start = taken.end;
        if range.start == range.end {
            self.queue.pop_front();
        }
        self.queued -= taken.len();
        self.readers[partition].delivered = taken.end;
        Some((partition, taken))
    }

    pub(super) fn log_end(&self, partition: usize) -> Option<usize> {
        self.readers[partition].log_end
    }

    /// Discards what was fetched of a partition, and delivers its last `records` again.
    pub(super) fn rewind(&mut self, partition: usize, records: usize) {
        let reader = &mut self.readers[partition];
        self.queued -= reader.fetched - reader.delivered;
        reader.delivered -= records;
        reader.fetched = reader.delivered;
        self.queue.retain(|(other, _)| *other != partition);
        if let Some(fetch) = &mut self.in_flight {
            fetch.parts.retain(|(other, ..)| *other != partition);
        }
    }

    pub(super) fn set_paused(&mut self, partition: usize, is_paused: bool) {
        let was_paused = std::mem::replace(&mut self.readers[partition].is_paused, is_paused);
        assert_ne!(was_paused, is_paused, "partition {partition}");
        if is_paused {
            self.rewind(partition, 0);
            self.turns.retain(|other| *other != partition);
        } else {
            self.turns.push_back(partition);
        }
    }
}
