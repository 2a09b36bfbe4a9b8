//! The baseline: a consumer with key order, a concurrency limit, backoff and attempts, and nothing else.
//!
//! Every error uses an attempt. A record in its backoff holds no worker, and the oldest ready record starts first. A batch
//! has one record of each key, and is retried or given up as a whole.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BinaryHeap, HashMap, VecDeque};

use keyway_core::{
    Epoch, LaneIndex, PartitionSlot, RetryPolicy, RouteStatus, Task, TaskRef, Timestamp,
};
use keyway_offsets::Offset;

use super::member::{Action, Consumer, EndedCall, LINGER, Settings};
use super::model::Record;
use super::server::Response;

pub(super) struct PlainRetries {
    retry: RetryPolicy,
    batch_max: usize,
    free_workers: u32,
    /// The incomplete records of each key.
    keys: HashMap<u32, VecDeque<Record>>,
    /// The keys whose first record has not started, by its id.
    ready: BinaryHeap<Reverse<(u32, u32)>>,
    /// When the batch that is filling up goes.
    linger_ends_at: Option<Timestamp>,
    /// Failed calls, by the end of their backoff and their first key.
    backing_off: BTreeMap<(Timestamp, u32), Vec<Task<Record>>>,
    /// Those that are due, by the id of their first record.
    retries: BTreeMap<u32, Vec<Task<Record>>>,
    given_up: Vec<Record>,
    is_paused: bool,
    now: Timestamp,
}

impl PlainRetries {
    pub(super) fn new(settings: Settings, concurrency: u32) -> Self {
        Self {
            retry: settings.retry,
            batch_max: settings.batch.unwrap_or(1),
            free_workers: concurrency,
            keys: HashMap::new(),
            ready: BinaryHeap::new(),
            linger_ends_at: None,
            backing_off: BTreeMap::new(),
            retries: BTreeMap::new(),
            given_up: Vec::new(),
            is_paused: false,
            now: Timestamp::ZERO,
        }
    }

    fn make_ready(&mut self, key: u32) {
        let first = self.keys[&key].front();
        self.ready
            .extend(first.map(|record| Reverse((record.id, key))));
    }

    /// Returns the id of the oldest ready record, if its batch is full or has waited long enough.
    fn first_of_new_batch(&mut self) -> Option<u32> {
        let Reverse((id, _)) = self.ready.peek()?;
        let ends_at = *self.linger_ends_at.get_or_insert(self.now.after(LINGER));
        (self.ready.len() >= self.batch_max || ends_at <= self.now).then_some(*id)
    }

    fn take_new_batch(&mut self) -> Vec<Task<Record>> {
        self.linger_ends_at = None;
        let ready = std::iter::from_fn(|| self.ready.pop()).take(self.batch_max);
        Vec::from_iter(ready.map(|Reverse((id, key))| Task {
            // The backoff's jitter derives from it.
            at: TaskRef {
                offset: Offset::new(id.into()).expect("an offset"),
                epoch: Epoch(1),
                slot: PartitionSlot(0),
                lane: LaneIndex(0),
                bytes: 1,
                attempt: 1,
            },
            payload: self.keys[&key][0],
        }))
    }
}

impl Consumer for PlainRetries {
    fn arrive(&mut self, records: &[Record], _: Timestamp) {
        for record in records {
            let queue = self.keys.entry(record.key).or_default();
            queue.push_back(*record);
            if queue.len() == 1 {
                self.make_ready(record.key);
            }
        }
    }

    fn finish(&mut self, mut call: EndedCall, now: Timestamp) {
        let Task { at, payload: first } = call.tasks[0];
        let has_failed = first.response != Response::Done;
        self.free_workers += 1;
        if has_failed && !self.retry.is_last(at.attempt) {
            call.tasks.iter_mut().for_each(|task| task.at.attempt += 1);
            let due = now.after(call.retry_after.unwrap_or_else(|| self.retry.delay(&at)));
            self.backing_off.insert((due, first.key), call.tasks);
            return;
        }
        for Task { payload, .. } in call.tasks {
            self.keys
                .get_mut(&payload.key)
                .expect("a known key")
                .pop_front();
            self.given_up.extend(has_failed.then_some(payload));
            self.make_ready(payload.key);
        }
    }

    fn tick(&mut self, now: Timestamp) {
        self.now = now;
        while let Some(due) = self
            .backing_off
            .first_entry()
            .filter(|first| first.key().0 <= now)
        {
            self.retries.insert(due.get()[0].payload.id, due.remove());
        }
    }

    fn set_paused(&mut self, is_paused: bool, _: Timestamp) {
        self.is_paused = is_paused;
    }

    fn next_deadline(&self) -> Timestamp {
        let retry = self.backing_off.keys().next().map(|(due, _)| *due);
        let linger = self.linger_ends_at.filter(|ends_at| *ends_at > self.now);
        retry
            .into_iter()
            .chain(linger)
            .min()
            .unwrap_or(Timestamp::NEVER)
    }

    fn next_action(&mut self, now: Timestamp) -> Option<Action> {
        self.now = now;
        if let Some(record) = self.given_up.pop() {
            return Some(Action::GiveUp(record));
        }
        if self.is_paused {
            return None;
        }
        let new = self.first_of_new_batch();
        let free_workers = self.free_workers.checked_sub(1)?;
        let retry = self
            .retries
            .first_entry()
            .filter(|retry| new.is_none_or(|new| *retry.key() < new));
        let tasks = match retry {
            Some(retry) => retry.remove(),
            None => new.map(|_| self.take_new_batch())?,
        };
        self.free_workers = free_workers;
        Some(Action::Call(None, tasks))
    }

    fn status(&self) -> Option<RouteStatus> {
        None
    }
}
