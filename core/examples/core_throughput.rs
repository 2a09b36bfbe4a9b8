//! Measures the cost per record on the thread that owns the core: arrival, lane, dispatch, completion, tracker and
//! commit plan.
//!
//! Prints the result of the median batch, which is robust against other load on the machine.
//!
//! `cargo run -p keyway-core --release --example core_throughput`

use std::hint::black_box;
use std::sync::Arc;
use std::time::{Duration, Instant};

use keyway_core::{
    Action, Arrival, BufferConfig, CommitAnswer, CommitConfig, CommitFinished, Config, Core,
    LaneId, LaneNames, Leases, OpenGate, Ordering, PartitionAnswer, PartitionSlot,
    PayloadAccessors, Restored, RouteId, RouteSettings, Running, Shape, TaskRef, Timestamp, Work,
    WorkerIndex, WorkerReport,
};
use keyway_offsets::{Limits, Offset};

const RECORDS_PER_ROUND: i64 = 1_000_000;
const KEYS: u64 = 10_000;
const PARTITIONS: u32 = 8;
const BATCH_SIZE: i64 = 1_000;
const ROUNDS: usize = 7;

/// The core, with input and output vectors that are reused as in the engine.
struct Bench {
    core: Core<u64>,
    epochs: Vec<keyway_core::Epoch>,
    /// Pending worker reports, each with the number of successes to report as a count before its listed results.
    reports: Vec<(usize, WorkerReport<u64>)>,
    commit_responses: Vec<CommitFinished>,
}

impl Bench {
    fn new(partitions: u32) -> Self {
        let config = Config {
            routes: vec![RouteSettings {
                shape: Shape::Pinned { workers: 4 },
                batch: None,
                dead_letters: false,
                retry: keyway_core::RetryPolicy::fixed(Duration::from_secs(1)),
                circuit: None,
                ..RouteSettings::default()
            }],
            limits: Limits::default(),
            riders: keyway_core::RiderSource::None,
            buffers: BufferConfig::default(),
            commit: CommitConfig::default(),
            // In this benchmark, each payload is the record's timestamp.
            accessors: PayloadAccessors {
                timestamp: |millis| Some(*millis as i64),
                error: |_| None,
                key: |_| None,
            },
            ..Config::default()
        };
        let leases = Arc::new(Leases::default());
        let mut core = Core::new(config, leases, OpenGate, Timestamp::ZERO);
        let restored = Restored {
            committed: Some(Offset::ZERO),
            start: Offset::ZERO,
            progress: None,
            leader_epoch: None,
            rider: keyway_rider::Rider::None,
        };
        let epochs = (0..partitions)
            .map(|_| {
                let slot = core.add_partition(RouteId(0)).expect("a slot");
                core.assigned(slot, &restored, None, None, Timestamp::ZERO)
            })
            .collect();
        Self {
            core,
            epochs,
            reports: Vec::new(),
            commit_responses: Vec::new(),
        }
    }

    /// Executes the core's actions: every record succeeds at once, and every commit is stored.
    fn run_actions(&mut self) {
        while let Some(action) = self.core.next_action() {
            match action {
                Action::Dispatch(route, worker, work) => self.finish_work(route, worker, work),
                Action::Commit(plan) => {
                    let partitions = plan
                        .partitions
                        .iter()
                        .map(|partition| PartitionAnswer {
                            slot: partition.slot,
                            epoch: partition.epoch,
                            answer: CommitAnswer::Stored,
                            chars: 0,
                            inner_chars: 0,
                            stripped: false,
                            takes: None,
                        })
                        .collect();
                    let took = Duration::from_millis(1);
                    self.commit_responses.push(CommitFinished {
                        plan: plan.id,
                        partitions,
                        took,
                    });
                }
                other => panic!("unexpected {other:?} in a run without failures"),
            }
        }
    }

    fn finish_work(&mut self, route: RouteId, worker: Option<WorkerIndex>, work: Work<u64>) {
        let (Work::Records(tasks) | Work::Batch(tasks)) = work;
        let done = tasks.len();
        self.core.recycle(tasks);
        let report = WorkerReport {
            route,
            worker,
            finished: Vec::new(),
            busy: Duration::from_nanos(100) * done as u32,
            slow: 0,
            batch_failed: false,
            is_partial: false,
        };
        self.reports.push((done, report));
    }

    fn feed(&mut self, slot: PartitionSlot, arrivals: &mut Vec<Arrival<u64>>, now: Timestamp) {
        self.core
            .records(slot, self.epochs[slot.index()], arrivals, now);
        self.run_actions();
        while let Some((done, report)) = self.reports.pop() {
            self.core.reported(report, done, now);
            self.run_actions();
        }
        while let Some(finished) = self.commit_responses.pop() {
            self.core.commit_finished(&finished, now);
        }
    }
}

/// Returns the lane of each key in each partition, so that hashing keys can be left out of the measurement.
fn precompute_lanes(names: &LaneNames) -> Vec<Vec<LaneId>> {
    let key = |slot, key: u64| {
        names.lane(
            Ordering::Key,
            PartitionSlot(slot),
            Offset::ZERO,
            Some(&key.to_be_bytes()),
        )
    };
    (0..PARTITIONS)
        .map(|slot| (0..KEYS).map(|name| key(slot, name)).collect())
        .collect()
}

/// Measures each batch. If `hashing` is true, the time includes finding the lane from the key's bytes.
fn time_batches(hashing: bool, times: &mut Vec<Duration>) {
    let names = LaneNames::new(7);
    let lanes = precompute_lanes(&names);
    let mut bench = Bench::new(PARTITIONS);
    let mut arrivals = Vec::with_capacity(BATCH_SIZE as usize);
    let mut state = 1_u64;
    let mut next = vec![0_i64; PARTITIONS as usize];
    for batch in 0..RECORDS_PER_ROUND / BATCH_SIZE {
        let slot = PartitionSlot((batch % i64::from(PARTITIONS)) as u32);
        let first = next[slot.index()];
        next[slot.index()] += BATCH_SIZE;
        let keys: Vec<u64> = (0..BATCH_SIZE)
            .map(|_| {
                state = state
                    .wrapping_mul(6_364_136_223_846_793_005)
                    .wrapping_add(1);
                (state >> 33) % KEYS
            })
            .collect();
        let now = Timestamp::from_nanos(1 + batch as u64 * 200_000);
        let started = Instant::now();
        for (offset, key) in (first..).zip(&keys) {
            let offset = Offset::new(offset).expect("not negative");
            let lane = if hashing {
                names.lane(Ordering::Key, slot, offset, Some(&key.to_be_bytes()))
            } else {
                lanes[slot.index()][*key as usize]
            };
            arrivals.push(Arrival {
                offset,
                lane,
                bytes: 100,
                leader_epoch: Some(1),
                payload: now.as_nanos() / 1_000_000,
            });
        }
        bench.feed(slot, &mut arrivals, now);
        bench.core.tick(now);
        bench.run_actions();
        times.push(started.elapsed());
    }
    assert_eq!(
        bench.core.counters().completed,
        RECORDS_PER_ROUND as u64,
        "all records are complete"
    );
}

/// Returns the nanoseconds per record in the median batch.
fn median_nanos_per_record(hashing: bool) -> f64 {
    let mut times = Vec::new();
    (0..ROUNDS).for_each(|_| time_batches(hashing, &mut times));
    times.sort_unstable();
    times[times.len() / 2].as_nanos() as f64 / BATCH_SIZE as f64
}

/// Measures what it costs a worker to publish its current record to other threads. Returns the nanoseconds per call in
/// the median batch.
fn publish_nanos_per_call() -> f64 {
    let running = Running::default();
    let mut at = TaskRef {
        offset: Offset::ZERO,
        epoch: keyway_core::Epoch(1),
        slot: PartitionSlot(0),
        lane: keyway_core::LaneIndex(0),
        bytes: 100,
        attempt: 1,
    };
    let mut times: Vec<_> = (0..1_000)
        .map(|_| {
            let started = Instant::now();
            for offset in 0..BATCH_SIZE {
                at.offset = Offset::new(offset).expect("not negative");
                black_box(&running).begin(black_box(Timestamp::from_nanos(1)), black_box(&at));
            }
            started.elapsed()
        })
        .collect();
    times.sort_unstable();
    times[times.len() / 2].as_nanos() as f64 / BATCH_SIZE as f64
}

/// Times a status snapshot and a lane snapshot of 1,000 partitions. The engine's default buffers are full, and each
/// record has its own key. Returns the min time of each.
fn snapshot_times() -> [Duration; 2] {
    let (mut bench, names, now) = (Bench::new(1_000), LaneNames::new(7), Timestamp::ZERO);
    for (slot, epoch) in (0..).map(PartitionSlot).zip(&bench.epochs) {
        let arrival = |offset| Arrival {
            offset,
            lane: names.lane(Ordering::Unordered, slot, offset, None),
            bytes: 100,
            leader_epoch: None,
            payload: offset.get() as u64,
        };
        let mut arrivals = (0..100).filter_map(Offset::new).map(arrival).collect();
        bench.core.records(slot, *epoch, &mut arrivals, now);
    }
    assert_eq!(
        bench.core.load().0,
        100_000,
        "all records fit into the buffers"
    );
    let min_time = |snapshot: &dyn Fn()| {
        let times = (0..100).map(|_| {
            let started = Instant::now();
            snapshot();
            started.elapsed()
        });
        times.min().unwrap_or_default()
    };
    [
        min_time(&|| drop(black_box(bench.core.status()))),
        min_time(&|| drop(black_box(bench.core.lane_snapshot(&[].into(), 100, now)))),
    ]
}

fn main() {
    let [status, lane_snapshot] = snapshot_times();
    println!(
        "{status:.1?} per status and {lane_snapshot:.1?} per lane snapshot of 100,000 keys in 1,000 partitions"
    );
    println!(
        "{:.1} ns per call to publish a worker's current record",
        publish_nanos_per_call()
    );
    println!(
        "{:.1} ns per record in the core",
        median_nanos_per_record(false)
    );
    println!(
        "{:.1} ns per record including the hash of an 8-byte key",
        median_nanos_per_record(true)
    );
}
