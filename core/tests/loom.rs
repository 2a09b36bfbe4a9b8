//! The work queue and the ready queue under every interleaving that loom finds: no wake-up is lost, and each task is either run or taken
//! back, exactly once.
//!
//! `RUSTFLAGS="--cfg loom" cargo test -p keyway-core --test loom`, with a target directory of its own.

#![cfg(loom)]

use std::time::Duration;

use keyway_core::{
    Epoch, Item, LaneIndex, Leases, Next, PartitionSlot, Prefetch, QueueWorker, ReadyQueue, Task,
    TaskRef, TaskResult, Verdict, Work, WorkQueue,
};
use keyway_offsets::Offset;
use loom::sync::Arc;
use loom::sync::atomic::{AtomicBool, AtomicU32, Ordering};
use loom::thread;

fn task(offset: i64) -> Task<i64> {
    Task {
        at: TaskRef {
            offset: Offset::new(offset).expect("not negative"),
            epoch: Epoch(1),
            slot: PartitionSlot(0),
            lane: LaneIndex(0),
            bytes: 1,
            attempt: 1,
        },
        payload: offset,
    }
}

fn tasks(offsets: &[i64]) -> Vec<Task<i64>> {
    offsets.iter().map(|offset| task(*offset)).collect()
}

/// Spawns a worker that takes items until the queue is closed.
fn worker(queue: &Arc<WorkQueue<i64>>) -> thread::JoinHandle<Vec<i64>> {
    let queue = Arc::clone(queue);
    thread::spawn(move || {
        let mut seen = Vec::new();
        while let Some(item) = queue.next() {
            match item {
                Item::Task(task) => seen.push(task.payload),
                Item::Batch(tasks) => seen.extend(tasks.iter().map(|task| task.payload)),
                Item::Reopen(lane) => seen.push(-i64::from(lane.0) - 1),
            }
        }
        seen
    })
}

#[test]
fn push_and_close_wake_the_worker() {
    loom::model(|| {
        let queue = Arc::new(WorkQueue::default());
        let worker = worker(&queue);
        queue.push(Work::Records(tasks(&[0])));
        queue.push(Work::Batch(tasks(&[1, 2])));
        queue.close();
        assert_eq!(worker.join().expect("no panic"), [0, 1, 2]);
    });
}

#[test]
fn close_ends_an_idle_worker() {
    loom::model(|| {
        let queue: Arc<WorkQueue<i64>> = Arc::new(WorkQueue::default());
        let worker = worker(&queue);
        queue.close();
        assert!(worker.join().expect("no panic").is_empty());
    });
}

#[test]
fn task_is_run_or_taken_back_once() {
    loom::model(|| {
        let queue = Arc::new(WorkQueue::default());
        let worker = worker(&queue);
        queue.push(Work::Records(tasks(&[0, 1, 2])));
        let mut back = Vec::new();
        queue.take_back(&mut back);
        queue.close();
        let mut all = worker.join().expect("no panic");
        all.extend(back.iter().map(|task| task.payload));
        assert_eq!(
            all,
            [0, 1, 2],
            "the tasks taken back are a suffix of those pushed"
        );
    });
}

#[test]
fn reopen_survives_take_back() {
    loom::model(|| {
        let queue = Arc::new(WorkQueue::default());
        let worker = worker(&queue);
        queue.push(Work::Records(tasks(&[0])));
        queue.reopen(LaneIndex(4));
        let mut back = Vec::new();
        queue.take_back(&mut back);
        queue.push(Work::Records(tasks(&[1])));
        queue.close();
        let seen = worker.join().expect("no panic");
        assert_eq!(seen.iter().filter(|payload| **payload == -5).count(), 1);
        let ran: Vec<i64> = seen
            .iter()
            .copied()
            .filter(|payload| *payload >= 0)
            .collect();
        assert_eq!(ran.len() + back.len(), 2);
        let reopened = seen.iter().position(|payload| *payload == -5);
        let last = seen.iter().position(|payload| *payload == 1);
        assert!(reopened < last, "the reopen precedes tasks pushed after it");
    });
}

#[test]
fn polling_worker_loses_no_wakeup() {
    loom::model(|| {
        let queue = Arc::new(WorkQueue::default());
        let taker = Arc::clone(&queue);
        let worker = thread::spawn(move || {
            // Like the engine's worker: poll first, report, and only then block.
            let first = taker.try_next().or_else(|| taker.next());
            let second = taker.try_next().or_else(|| taker.next());
            (first, second)
        });
        queue.push(Work::Records(tasks(&[0])));
        queue.push(Work::Records(tasks(&[1])));
        let (first, second) = worker.join().expect("no panic");
        assert_eq!(first, Some(Item::Task(task(0))));
        assert_eq!(second, Some(Item::Task(task(1))));
    });
}

#[test]
fn ended_lease_is_never_held_again() {
    loom::model(|| {
        let leases = Arc::new(Leases::default());
        let slot = PartitionSlot(0);
        leases.grant(slot, Epoch(1));
        let reader = {
            let leases = Arc::clone(&leases);
            thread::spawn(move || {
                let first = leases.holds(slot, Epoch(1));
                let second = leases.holds(slot, Epoch(1));
                assert!(first || !second, "an ended lease was valid again");
            })
        };
        leases.end(slot);
        leases.grant(slot, Epoch(2));
        reader.join().expect("no panic");
        assert!(leases.holds(slot, Epoch(2)));
    });
}

struct Payload;

impl Prefetch for Payload {}

/// A ready queue, with what its workers have done.
#[derive(Default)]
struct Pool {
    queue: ReadyQueue<Payload>,
    is_signalled: AtomicBool,
    calls: AtomicU32,
}

impl Pool {
    /// Queues records given as (offset, lane).
    fn push(&self, records: &[(i64, u32)]) {
        let task = |&(offset, lane)| Task {
            at: TaskRef {
                lane: LaneIndex(lane),
                ..task(offset).at
            },
            payload: Payload,
        };
        self.queue
            .push(Work::Records(records.iter().map(task).collect()));
    }

    /// Starts the workers that the queue asks for. Each returns the offsets that it ran.
    fn staff(pool: &Arc<Self>, concurrency: u32) -> Vec<thread::JoinHandle<Vec<i64>>> {
        let start = |worker| {
            let pool = Arc::clone(pool);
            thread::spawn(move || pool.work(worker, concurrency))
        };
        pool.queue
            .staff(concurrency)
            .new_workers
            .into_iter()
            .map(start)
            .collect()
    }

    fn work(&self, mut worker: QueueWorker<Payload>, concurrency: u32) -> Vec<i64> {
        let (mut ran, mut result) = (Vec::new(), None);
        loop {
            let (next, must_signal) = self.queue.next(&mut worker, result.take(), |_| Some(()));
            if must_signal {
                self.is_signalled.store(true, Ordering::Release);
            }
            let Next::Record(Task { at, .. }, ()) = next else {
                return ran;
            };
            assert!(self.calls.fetch_add(1, Ordering::Relaxed) < concurrency);
            ran.push(at.offset.get());
            self.calls.fetch_sub(1, Ordering::Relaxed);
            result = Some((TaskResult::new(at, Verdict::Done), Duration::ZERO));
        }
    }

    /// Returns the offsets of the stored results: those that are done, and those returned unstarted.
    fn collect(&self) -> [Vec<i64>; 2] {
        let mut results = Vec::new();
        self.queue.take_results(&mut results, &mut Vec::new());
        [true, false].map(|is_done| {
            let matching = results
                .iter()
                .filter(|result| matches!(result.verdict, Verdict::Done) == is_done);
            matching.map(|result| result.at.offset.get()).collect()
        })
    }
}

fn join_all(workers: Vec<thread::JoinHandle<Vec<i64>>>) -> Vec<Vec<i64>> {
    workers
        .into_iter()
        .map(|worker| worker.join().expect("no panic"))
        .collect()
}

/// The worker may be exiting at the moment of the second push.
#[test]
fn pushed_run_always_gets_a_worker() {
    loom::model(|| {
        let pool = Arc::new(Pool::default());
        pool.push(&[(0, 0)]);
        let mut workers = Pool::staff(&pool, 1);
        pool.push(&[(1, 1)]);
        workers.extend(Pool::staff(&pool, 1));
        assert_eq!(join_all(workers).concat(), [0, 1]);
    });
}

#[test]
fn run_stays_with_one_worker() {
    loom::model(|| {
        let pool = Arc::new(Pool::default());
        pool.push(&[(0, 0), (1, 0), (2, 1)]);
        let ran = join_all(Pool::staff(&pool, 2));
        assert!(
            ran.iter().any(|offsets| offsets.starts_with(&[0, 1])),
            "{ran:?}"
        );
        assert_eq!(ran.concat().len(), 3);
    });
}

#[test]
fn record_is_run_or_recalled_once() {
    loom::model(|| {
        let pool = Arc::new(Pool::default());
        pool.push(&[(0, 0), (1, 0), (2, 1)]);
        let workers = Pool::staff(&pool, 1);
        let mut recalled = Vec::new();
        pool.queue.recall(&mut recalled);
        let [done_at_recall, returned_early] = pool.collect();
        let ran = join_all(workers).concat();
        assert!(
            ran.len() <= done_at_recall.len() + 1,
            "only the call in flight finishes"
        );
        let [_, returned] = pool.collect();
        let recalled = recalled.iter().map(|task| task.at.offset.get()).collect();
        assert_eq!(
            [ran, returned_early, returned, recalled].concat(),
            [0, 1, 2]
        );
    });
}

/// The member collects results while the worker stores more.
#[test]
fn last_result_is_signalled() {
    loom::model(|| {
        let pool = Arc::new(Pool::default());
        pool.push(&[(0, 0), (1, 1)]);
        let workers = Pool::staff(&pool, 1);
        pool.is_signalled.swap(false, Ordering::AcqRel);
        pool.collect();
        join_all(workers);
        assert!(!pool.queue.has_results() || pool.is_signalled.load(Ordering::Acquire));
    });
}
