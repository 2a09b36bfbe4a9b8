//! The baseline: a consumer with key order, a concurrency limit, backoff and attempts, and nothing else.
//!
//! Every error uses an attempt. A record in its backoff holds no worker, and the oldest ready record starts first.

use std::cmp::Reverse;
use std::collections::{BinaryHeap, HashMap, VecDeque};

use keyway_core::{
    Epoch, LaneIndex, PartitionSlot, RetryPolicy, RouteStatus, Task, TaskRef, Timestamp,
};
use keyway_offsets::Offset;

use super::member::{Action, Consumer, EndedCall};
use super::model::Record;
use super::server::Response;

pub(super) struct PlainRetries {
    retry: RetryPolicy,
    free_workers: u32,
    /// The incomplete records of each key, and the attempt of the first.
    keys: HashMap<u32, (VecDeque<Record>, u32)>,
    /// Keys, by the id of their first record or by the end of their backoff.
    ready: BinaryHeap<Reverse<(u32, u32)>>,
    backing_off: BinaryHeap<Reverse<(Timestamp, u32)>>,
    given_up: Option<Record>,
}

impl PlainRetries {
    pub(super) fn new(retry: RetryPolicy, concurrency: u32) -> Self {
        Self {
            retry,
            free_workers: concurrency,
            keys: HashMap::new(),
            ready: BinaryHeap::new(),
            backing_off: BinaryHeap::new(),
            given_up: None,
        }
    }

    fn make_ready(&mut self, key: u32) {
        let first = self.keys[&key].0.front();
        self.ready
            .extend(first.map(|record| Reverse((record.id, key))));
    }
}

impl Consumer for PlainRetries {
    fn arrive(&mut self, records: &[Record], _: Timestamp) {
        for record in records {
            let (queue, _) = self.keys.entry(record.key).or_insert((VecDeque::new(), 1));
            queue.push_back(*record);
            if queue.len() == 1 {
                self.make_ready(record.key);
            }
        }
    }

    fn finish(&mut self, call: EndedCall, now: Timestamp) {
        let Task { at, payload } = call.tasks[0];
        let (queue, attempt) = self.keys.get_mut(&payload.key).expect("a known key");
        let has_failed = payload.response != Response::Done;
        self.free_workers += 1;
        if has_failed && !self.retry.is_last(at.attempt) {
            (queue[0], *attempt) = (payload, at.attempt + 1);
            let due = now.after(call.retry_after.unwrap_or_else(|| self.retry.delay(&at)));
            return self.backing_off.push(Reverse((due, payload.key)));
        }
        queue.pop_front();
        *attempt = 1;
        self.given_up = has_failed.then_some(payload);
        self.make_ready(payload.key);
    }

    fn tick(&mut self, now: Timestamp) {
        while self.next_deadline() <= now {
            let Reverse((_, key)) = self.backing_off.pop().expect("a due key");
            self.make_ready(key);
        }
    }

    fn next_deadline(&self) -> Timestamp {
        let next = self.backing_off.peek();
        next.map_or(Timestamp::NEVER, |Reverse((due, _))| *due)
    }

    fn next_action(&mut self, _: Timestamp) -> Option<Action> {
        if let Some(record) = self.given_up.take() {
            return Some(Action::GiveUp(record));
        }
        let free_workers = self.free_workers.checked_sub(1)?;
        let Reverse((id, key)) = self.ready.pop()?;
        self.free_workers = free_workers;
        let (queue, attempt) = &self.keys[&key];
        // The backoff's jitter derives from it.
        let at = TaskRef {
            offset: Offset::new(id.into()).expect("an offset"),
            epoch: Epoch(1),
            slot: PartitionSlot(0),
            lane: LaneIndex(0),
            bytes: 1,
            attempt: *attempt,
        };
        let payload = queue[0];
        Some(Action::Call(None, vec![Task { at, payload }]))
    }

    fn status(&self) -> Option<RouteStatus> {
        None
    }
}
