//! A seeded search that runs each random pipeline twice: on an ordered stream, and as a batch handler with `batch_same_lane`.
//!
//! In every scenario the stream must finish, with each key on its newest record. It misses if it takes more than twice the
//! handler's time plus three ticks, or more than three times its flushes, apart from [what it is allowed](Run::misses).
//!
//! `KEYWAY_STREAM_SEEDS=0..1000` chooses other seeds.

use std::collections::{BTreeMap, VecDeque};
use std::sync::{Arc, Mutex};
use std::task::Poll;
use std::time::Duration;

use futures_util::FutureExt as _;
use keyway::__private::test_kit;
use keyway::testing::{TestEngine, TestRecord};
use keyway::{
    Ack, BatchOutcome, Builder, DeadLetters, Exhausted, Failure, Flush, Record, RecordStream, Retry,
};

use super::scenario::{Input, STEP, Scenario};
use super::store::{Store, number_in};
use crate::streams::poll;
use crate::world::{SECOND, base_builder, committed_offset, engine};

/// The share of scenarios that may miss.
const MAX_MISS_PERCENT: usize = 1;

/// The offsets that a partition's hole map always holds.
const MAP_OFFSETS: i64 = 54_158;

/// A run has stalled after this long without a flush.
const MAX_PAUSE: Duration = Duration::from_secs(60);

/// A run that still makes progress ends here, as a miss.
const MAX_TIME: Duration = Duration::from_secs(240);

/// The loop of the manual, with flushes that take time.
struct Gathering {
    records: RecordStream,
    rows: Vec<(Record, Ack)>,
    next_tick: Duration,
    /// Each with the time at which it ends.
    uploads: VecDeque<(Duration, Box<dyn FnOnce()>)>,
}

impl Gathering {
    fn step(&mut self, scenario: &Scenario, store: &mut Store) {
        while let Some((_, finish)) = self.uploads.pop_front_if(|(end, _)| *end <= store.now) {
            finish();
        }
        if !scenario.is_background && !self.uploads.is_empty() {
            return;
        }
        while let Poll::Ready(Some(row)) = poll(&mut self.records) {
            self.rows.push(row);
        }
        let is_tick = self.next_tick <= store.now;
        if is_tick {
            self.next_tick += scenario.tick;
        }
        let is_requested = self.records.flush_requested().now_or_never().is_some();
        if (is_tick || is_requested) && !self.rows.is_empty() {
            let (records, acks) = self.take_largest(if is_tick { 1 } else { scenario.tables });
            let finish = upload(acks, store.flush(records.iter()), scenario.uses_flushes);
            self.uploads
                .push_back((store.now + scenario.flush_time, finish));
        }
    }

    fn take_largest(&mut self, tables: u32) -> (Vec<Record>, Vec<Ack>) {
        let table_of = |(record, _): &(Record, Ack)| number_in(record.key()) / 4 % tables;
        let size = |table: &u32| {
            self.rows
                .iter()
                .filter(|row| table_of(row) == *table)
                .count()
        };
        let largest = (0..tables).max_by_key(size);
        self.rows
            .extract_if(.., |row| Some(table_of(row)) == largest)
            .unzip()
    }
}

/// Begins an upload, and returns what ends it.
fn upload(acks: Vec<Ack>, result: BatchOutcome, uses_flushes: bool) -> Box<dyn FnOnce()> {
    if uses_flushes {
        let flush = Flush::new(acks);
        return Box::new(|| match result {
            BatchOutcome::All(outcome) => flush.finish(outcome),
            each => flush.finish(each),
        });
    }
    let outcomes = match result {
        BatchOutcome::Each(outcomes) => outcomes,
        BatchOutcome::All(outcome) => vec![outcome; acks.len()],
        other => unreachable!("{other:?}"),
    };
    Box::new(|| {
        for (ack, outcome) in acks.into_iter().zip(outcomes) {
            ack.finish(outcome);
        }
    })
}

#[derive(Debug)]
struct Run {
    time: Duration,
    flushes: u32,
    failed_flushes: u32,
    /// The sum of the log end offsets.
    offsets: i64,
}

impl Run {
    fn of_stream(scenario: &Scenario, inputs: &[Input]) -> Self {
        let (builder, records) = builder(scenario).ordered_stream();
        let mut gathering = Gathering {
            records,
            rows: Vec::new(),
            next_tick: scenario.tick,
            uploads: VecDeque::new(),
        };
        let store = Mutex::new(Store::new(scenario));
        Self::of(engine(builder), scenario, inputs, &store, |store| {
            gathering.step(scenario, store);
        })
    }

    fn of_batch_handler(scenario: &Scenario, inputs: &[Input]) -> Self {
        let store = Arc::new(Mutex::new(Store::new(scenario)));
        let (shared, flush_time) = (Arc::clone(&store), scenario.flush_time);
        let builder = builder(scenario)
            .async_batch_handler(move |rows: Vec<Record>| {
                let outcome = shared.lock().expect("no panic").flush(rows.iter());
                tokio::time::sleep(flush_time).map(|()| outcome)
            })
            .batch_same_lane(true)
            .batch_max(50_000)
            .batch_wait(scenario.tick)
            .concurrency(1);
        Self::of(engine(builder), scenario, inputs, &store, |_| ())
    }

    /// Feeds the inputs as they arrive, and calls `step` until all are committed.
    fn of(
        mut engine: TestEngine,
        scenario: &Scenario,
        inputs: &[Input],
        store: &Mutex<Store>,
        mut step: impl FnMut(&mut Store),
    ) -> Self {
        let (mut ends, mut pending) = (BTreeMap::new(), (0_u32..).zip(inputs).peekable());
        loop {
            let now = engine.now();
            while let Some((number, input)) = pending.next_if(|(_, input)| input.arrives_at <= now)
            {
                let partition = (input.key % scenario.partitions) as i32;
                let record = test_kit::after_gap(TestRecord::new("t", partition), input.gap);
                engine.feed_record(
                    record
                        .key(input.key.to_be_bytes())
                        .value(number.to_be_bytes()),
                );
                *ends.entry(partition).or_default() += i64::from(input.gap) + 1;
            }
            engine.advance(STEP);
            let mut store = store.lock().expect("no panic");
            store.now = engine.now();
            step(&mut store);
            let is_committed = |(partition, end): (&i32, &i64)| {
                committed_offset(&engine, *partition) == Some(*end)
            };
            let is_done = pending.peek().is_none() && ends.iter().all(is_committed);
            assert!(
                !is_done || store.is_complete(inputs),
                "a wrong result: {scenario:?}"
            );
            assert!(
                store.now < store.last_flush_at + MAX_PAUSE,
                "a stall: {scenario:?}"
            );
            if is_done || store.now >= MAX_TIME {
                return Self {
                    time: store.now,
                    flushes: store.flushes,
                    failed_flushes: store.failed_flushes,
                    offsets: ends.values().sum(),
                };
            }
        }
    }

    /// The stream is allowed a flush for each hole map of offsets. For each failed flush it is allowed two ticks, and the flushes in
    /// which the window of its largest key doubles again.
    ///
    /// Without `Flush`, each hole map also takes a tick, and uploads in the background may be any number.
    fn misses(&self, handler: &Self, scenario: &Scenario, inputs: &[Input]) -> bool {
        let mut sizes = BTreeMap::<_, u32>::new();
        inputs
            .iter()
            .for_each(|input| *sizes.entry(input.key).or_default() += 1);
        let doublings = sizes.values().max().expect("a key").ilog2() + 1;
        let maps = (self.offsets / MAP_OFFSETS) as u32;
        let allowed = maps + self.failed_flushes * doublings;
        let ticks = 3 + 2 * self.failed_flushes + if scenario.uses_flushes { 0 } else { maps };
        let counts_flushes = scenario.uses_flushes || !scenario.is_background;
        self.time > 2 * handler.time + ticks * scenario.tick + allowed * scenario.flush_time
            || (counts_flushes && self.flushes > 3 * handler.flushes + allowed)
    }
}

fn builder(scenario: &Scenario) -> Builder {
    let builder = base_builder()
        .retry(Retry::every(SECOND).attempts(5, Exhausted::DeadLetter))
        .dead_letters(DeadLetters::headers("dead"));
    match scenario.partition_buffer {
        Some(records) => builder.partition_buffer(records),
        None => builder,
    }
}

/// Returns a description of the miss, if there is one.
fn miss(scenario: &Scenario) -> Option<String> {
    let inputs = scenario.inputs();
    let stream = Run::of_stream(scenario, &inputs);
    let handler = Run::of_batch_handler(scenario, &inputs);
    stream
        .misses(&handler, scenario, &inputs)
        .then(|| format!("{scenario:?}\n  stream {stream:?}\n  handler {handler:?}"))
}

#[test]
fn stream_keeps_up_with_a_batch_handler() {
    search(true);
}

#[test]
fn stream_keeps_up_without_flushes() {
    search(false);
}

fn search(uses_flushes: bool) {
    let seeds = std::env::var("KEYWAY_STREAM_SEEDS").unwrap_or("0..60".into());
    let (from, to) = seeds.split_once("..").expect("FROM..TO");
    let seeds = from.parse::<u64>().expect("a seed")..to.parse().expect("a seed");
    let misses = Vec::from_iter(
        seeds
            .clone()
            .filter_map(|seed| miss(&Scenario::random(seed, uses_flushes))),
    );
    let report = format!(
        "{} misses in {seeds:?}\n{}",
        misses.len(),
        misses.join("\n")
    );
    println!("{report}");
    assert!(
        100 * misses.len() <= MAX_MISS_PERCENT * seeds.count(),
        "{report}"
    );
}

/// Returns a backlog that a healthy store takes in one flush.
fn plain() -> Scenario {
    Scenario {
        seed: 0,
        partitions: 1,
        keys: 100_000,
        backlog: 1_000,
        live_for: Duration::ZERO,
        gap: 0,
        partition_buffer: None,
        tick: 5 * SECOND,
        flush_time: SECOND,
        is_background: false,
        uses_flushes: true,
        tables: 1,
        failed_flushes: Vec::new(),
        rejected_rows: Vec::new(),
    }
}

#[test]
fn rejected_flush_is_no_crawl() {
    let overloaded = Failure::overloaded_for(5 * SECOND, "429");
    for (failure, uses_flushes) in [(Failure::unavailable("429"), false), (overloaded, true)] {
        let scenario = Scenario {
            failed_flushes: vec![(Duration::ZERO, failure.into())],
            partition_buffer: Some(200),
            uses_flushes,
            ..plain()
        };
        assert_eq!(miss(&scenario), None);
    }
}

#[test]
fn background_uploads_are_no_flush_storm() {
    let scenario = Scenario {
        partitions: 4,
        keys: 40,
        live_for: 20 * SECOND,
        is_background: true,
        failed_flushes: vec![(Duration::ZERO, Failure::unavailable("down").into())],
        ..plain()
    };
    assert_eq!(miss(&scenario), None);
}

#[test]
fn compacted_topic_needs_no_timer() {
    assert_eq!(
        miss(&Scenario {
            gap: 1_000,
            ..plain()
        }),
        None
    );
}

#[test]
fn flushes_of_one_table_need_no_timer() {
    let scenario = Scenario {
        backlog: 2_000,
        partition_buffer: Some(200),
        tables: 8,
        tick: 10 * SECOND,
        flush_time: STEP,
        ..plain()
    };
    let run = Run::of_stream(&scenario, &scenario.inputs());
    assert!(run.time <= 3 * scenario.tick, "{run:?}");
}
