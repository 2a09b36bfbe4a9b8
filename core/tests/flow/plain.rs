//! The plain code that Keyway replaces: per-key queues, and a poll whenever they hold less than Keyway's high watermark.

use std::cmp::Reverse;
use std::collections::{BinaryHeap, HashMap, VecDeque};

use super::client::Client;
use super::scenario::{HIGH_WATERMARK, Record, Scenario};

type Key = (usize, u64);

/// Returns when all records are done.
pub(super) fn drain_time(scenario: &Scenario, logs: &[Vec<Record>]) -> u64 {
    let mut client = Client::new(scenario, logs);
    let mut queues = HashMap::<Key, VecDeque<Record>>::default();
    let (mut ready, mut idle) = ([VecDeque::new(), VecDeque::new()], [scenario.workers; 2]);
    let mut calls = BinaryHeap::<Reverse<(u64, usize, Vec<Key>)>>::new();
    let mut free = HIGH_WATERMARK / scenario.buffered_bytes();
    let mut remaining: usize = logs.iter().map(Vec::len).sum();
    let mut now = 0;
    while remaining > 0 {
        client.advance(now);
        while let Some((partition, range)) = client.poll(free) {
            free -= range.len();
            for record in &logs[partition][range] {
                let queue = queues.entry((partition, record.key)).or_default();
                ready[scenario.route_of(partition)]
                    .extend(queue.is_empty().then_some((partition, record.key)));
                queue.push_back(*record);
            }
        }
        client.advance(now);
        for (route, ready) in ready.iter_mut().enumerate() {
            while idle[route] > 0 && !ready.is_empty() {
                idle[route] -= 1;
                let keys = Vec::from_iter(ready.drain(..scenario.batch.min(ready.len())));
                calls.push(Reverse((now + queues[&keys[0]][0].call_time, route, keys)));
            }
        }
        let poll_at = if free > 0 {
            client.ready_at()
        } else {
            u64::MAX
        };
        if calls.peek().is_none_or(|Reverse((end, ..))| *end > poll_at) {
            now = now.max(poll_at);
        } else if let Some(Reverse((end, route, keys))) = calls.pop() {
            (now, idle[route], free) = (end, idle[route] + 1, free + keys.len());
            for key in keys {
                let queue = queues.get_mut(&key).expect("a queue");
                queue.pop_front();
                remaining -= 1;
                ready[route].extend((!queue.is_empty()).then_some(key));
            }
        }
    }
    now
}
