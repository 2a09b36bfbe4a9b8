//! A record that crashes the member.

mod time_slices;

use std::collections::BTreeSet;
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

use keyway::testing::TestEngine;
use keyway::{Builder, Causal, CommitMode, Intervention, Record, TroubleKind};

use super::{dead_values, stored_ledger, with_dead_letters};
use crate::status_helpers::{problem_kinds, record};
use crate::world::{SECOND, base_builder, committed_offset, engine};

const STEP: Duration = Duration::from_millis(10);
const CONCURRENCY: u32 = 8;
const MAX_CRASHES: usize = 6;

#[derive(Default)]
struct State {
    /// Returns true if these values, in flight together, crash the process.
    is_fatal: Option<fn(&[String]) -> bool>,
    /// How long a call takes, if not two steps.
    call_time: Option<Duration>,
    in_flight: Vec<String>,
    has_crashed: bool,
    crashes: usize,
    done: BTreeSet<String>,
}

/// A process that a supervisor restarts.
#[derive(Clone, Default)]
struct Process(Arc<Mutex<State>>);

fn has_poison(values: &[String]) -> bool {
    values.iter().any(|value| value.starts_with("poison"))
}

impl Process {
    fn crashed_by(is_fatal: fn(&[String]) -> bool) -> Self {
        let process = Self::default();
        process.state().is_fatal = Some(is_fatal);
        process
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.0.lock().expect("not poisoned")
    }

    async fn call(self, records: Vec<Record>) {
        let values = records.iter().flat_map(Record::value);
        let values =
            Vec::from_iter(values.map(|value| String::from_utf8_lossy(value).into_owned()));
        {
            let state = &mut *self.state();
            state.in_flight.extend(values.clone());
            state.has_crashed |= state
                .is_fatal
                .is_some_and(|is_fatal| is_fatal(&state.in_flight));
        }
        let call_time = self.state().call_time.unwrap_or(2 * STEP);
        tokio::time::sleep(call_time).await;
        if self.state().has_crashed {
            return std::future::pending().await;
        }
        let mut state = self.state();
        state.in_flight.retain(|value| !values.contains(value));
        state.done.extend(values);
    }

    fn builder(&self, builder: Builder, batch: Option<usize>) -> Builder {
        let process = self.clone();
        let builder = builder.remember_failures().concurrency(CONCURRENCY);
        match batch {
            None => builder.async_handler(move |record| process.clone().call(vec![record])),
            Some(records) => builder
                .async_batch_handler(move |records| process.clone().call(records))
                .batch_max(records),
        }
    }

    fn kill(&self, engine: &mut TestEngine) {
        engine.crash();
        let mut state = self.state();
        (state.has_crashed, state.in_flight) = (false, Vec::new());
        state.crashes += 1;
    }

    /// Runs until `is_over`, and restarts the member after each crash.
    #[track_caller]
    fn supervise(&self, engine: &mut TestEngine, is_over: impl Fn(&mut TestEngine) -> bool) {
        for _ in 0..10_000 {
            engine.advance(STEP);
            if self.state().has_crashed {
                self.kill(engine);
            } else if is_over(engine) {
                return;
            }
        }
        panic!("not over after {} crashes", self.state().crashes);
    }

    fn run_for(&self, engine: &mut TestEngine, time: Duration) {
        let until = engine.now() + time;
        self.supervise(engine, |engine| engine.now() >= until);
    }
}

/// Feeds three partitions with this many records each. Those with the numbers in `poison` crash the process.
fn feed(engine: &mut TestEngine, records: usize, poison: &[usize]) {
    for number in 0..3 * records {
        let kind = if poison.contains(&number) {
            "poison"
        } else {
            "good"
        };
        engine.feed(
            "t",
            (number % 3) as i32,
            (number % 60).to_string(),
            format!("{kind} {number}"),
        );
    }
}

fn is_committed(engine: &TestEngine, records: usize) -> bool {
    (0..3).all(|partition| committed_offset(engine, partition) == Some(records as i64))
}

fn assert_only_poison_is_dead(configure: fn(Builder) -> Builder, batch: Option<usize>) {
    for poison in [
        &[0][..],
        &[301],
        &[100, 103],
        &[100, 160],
        &[11, 300],
        &[449],
    ] {
        let process = Process::crashed_by(has_poison);
        let mut engine = engine(process.builder(configure(with_dead_letters()), batch));
        feed(&mut engine, 150, poison);
        process.supervise(&mut engine, |engine| is_committed(engine, 150));
        let expected = poison.iter().map(|number| format!("poison {number}"));
        assert_eq!(
            BTreeSet::from_iter(dead_values(&engine)),
            expected.collect()
        );
        let crashes = process.state().crashes;
        assert!(
            crashes <= MAX_CRASHES * poison.len(),
            "{poison:?}: {crashes} crashes"
        );
        assert_eq!(process.state().done.len(), 450 - poison.len());
        let error = engine.dead_letters()[0].header("keyway.dlq.error");
        assert!(error.is_some_and(|error| error.starts_with("the process crashed")));
        assert_eq!(problem_kinds(&mut engine), [""; 0]);
    }
}

fn transactional(builder: Builder) -> Builder {
    builder.commit_mode(CommitMode::Transactional(SECOND / 10))
}

#[test]
fn poison_is_the_only_dead_letter() {
    assert_only_poison_is_dead(|builder| builder, None);
}

#[test]
fn poison_is_found_in_batches() {
    assert_only_poison_is_dead(|builder| builder.batch_wait(SECOND / 10), Some(5));
}

#[test]
fn poison_is_found_in_transactions() {
    assert_only_poison_is_dead(transactional, None);
}

#[test]
fn poison_is_found_beside_shard_and_rider() {
    let configure = |builder: Builder| {
        builder
            .causal(Causal::default().dead_letters_settle())
            .rider(|_| Some(b"mine".to_vec()))
    };
    assert_only_poison_is_dead(configure, None);
}

#[test]
fn poison_is_found_with_deferred_keys() {
    assert_only_poison_is_dead(
        |builder| builder.defer_keys(true).partition_buffer(40),
        None,
    );
}

#[test]
fn rebalances_between_crashes_keep_the_count() {
    let process = Process::crashed_by(has_poison);
    let mut engine = engine(process.builder(with_dead_letters(), None));
    feed(&mut engine, 50, &[60]);
    for crashes in 1..=MAX_CRASHES {
        while !process.state().has_crashed {
            engine.advance(STEP);
        }
        process.kill(&mut engine);
        engine
            .pause(&[keyway::TopicPartition::new("t", 0)])
            .advance(STEP)
            .revoke("t", 0);
        let marks = stored_ledger(&engine).expect("a ledger").marks;
        assert_eq!((marks.process, marks.crashes), (None, crashes as u32));
        engine.restart().assign("t", 0);
    }
    process.supervise(&mut engine, |engine| is_committed(engine, 50));
    assert_eq!(
        (dead_values(&engine), process.state().crashes),
        (vec!["poison 60".to_owned()], MAX_CRASHES)
    );
}

#[test]
fn status_names_the_partition_and_the_suspect() {
    let process = Process::crashed_by(has_poison);
    let mut engine = engine(process.builder(with_dead_letters(), None));
    feed(&mut engine, 10, &[6]);
    let crash_loop = |engine: &mut TestEngine| {
        let status = engine.status();
        let mut troubles = status.troubles.iter();
        let found =
            troubles.find(|its| its.kind == TroubleKind::CrashLoop && its.partitions == [0]);
        found.map(|trouble| trouble.offset)
    };
    let mut seen = Vec::new();
    for _ in 0..MAX_CRASHES {
        while !process.state().has_crashed {
            engine.advance(STEP);
        }
        seen.push(crash_loop(&mut engine));
        process.kill(&mut engine);
    }
    assert_eq!(
        seen,
        [
            None,
            None,
            Some(None),
            Some(None),
            Some(Some(2)),
            Some(Some(2))
        ]
    );
}

#[test]
fn records_that_crash_only_together_all_finish() {
    let process = Process::crashed_by(|values| {
        values
            .iter()
            .filter(|its| its.starts_with("poison"))
            .count()
            > 1
    });
    let mut engine = engine(process.builder(with_dead_letters(), None));
    feed(&mut engine, 20, &[0, 3, 6]);
    process.supervise(&mut engine, |engine| is_committed(engine, 20));
    assert_eq!(
        (dead_values(&engine), process.state().crashes),
        (Vec::new(), 3)
    );
}

#[test]
fn handler_that_always_crashes_costs_one_dead_letter() {
    let process = Process::crashed_by(|_| true);
    let mut engine = engine(process.builder(with_dead_letters(), None));
    feed(&mut engine, 40, &[]);
    process.supervise(&mut engine, |_| process.state().crashes >= 40);
    process.state().is_fatal = None;
    process.supervise(&mut engine, |engine| is_committed(engine, 40));
    assert_eq!(BTreeSet::from_iter(dead_values(&engine)).len(), 1);
    assert_eq!(process.state().done.len(), 119);
}

#[test]
fn unrelated_kills_blame_nothing() {
    let process = Process::default();
    let mut engine = engine(process.builder(with_dead_letters(), None));
    feed(&mut engine, 3_000, &[]);
    for kill in 0..100_u32 {
        process.run_for(&mut engine, STEP * (1 + kill * 37 % 61));
        process.kill(&mut engine);
    }
    process.supervise(&mut engine, |engine| is_committed(engine, 3_000));
    assert_eq!(dead_values(&engine), [""; 0]);
}

#[test]
fn waves_end_after_a_minute_of_calls() {
    let process = Process::default();
    let mut engine = engine(process.builder(base_builder(), None));
    feed(&mut engine, 10_000, &[]);
    for _ in 0..2 {
        process.run_for(&mut engine, SECOND);
        process.kill(&mut engine);
    }
    for second in 0..60 {
        engine.advance(SECOND);
        assert!(
            problem_kinds(&mut engine).contains(&"crash_loop"),
            "{second}"
        );
    }
    engine.advance(SECOND);
    assert!(!problem_kinds(&mut engine).contains(&"crash_loop"));
    assert_eq!(stored_ledger(&engine).expect("a ledger").marks.crashes, 0);
}

#[test]
fn crashes_are_forgotten_once_the_backlog_is_committed() {
    for records in [0, 500] {
        let process = Process::default();
        let mut engine = engine(process.builder(base_builder(), None));
        engine.assign("t", 0);
        feed(&mut engine, records, &[]);
        for _ in 0..2 {
            process.run_for(&mut engine, SECOND / 2);
            process.kill(&mut engine);
        }
        engine.advance(SECOND);
        assert_eq!(
            problem_kinds(&mut engine).contains(&"crash_loop"),
            records > 0
        );
        engine.advance(5 * SECOND);
        assert_eq!(problem_kinds(&mut engine), [""; 0]);
        assert_eq!(stored_ledger(&engine).expect("a ledger").marks.crashes, 0);
    }
}

/// Returns the records that are done in the 20 s after two kills. One call in a hundred takes `slow`. A commit takes [`STEP`].
fn done_after_kills(
    has_ledger: bool,
    (concurrency, keys): (u32, usize),
    (usual, slow): (Duration, Duration),
) -> u64 {
    let builder = base_builder()
        .concurrency(concurrency)
        .async_handler(move |record: Record| {
            tokio::time::sleep(if record.offset() % 100 == 7 {
                slow
            } else {
                usual
            })
        });
    let mut engine = engine(if has_ledger {
        builder.remember_failures()
    } else {
        builder
    });
    for number in 0..15_000 {
        engine.feed(
            "t",
            (number % keys % 3) as i32,
            (number % keys).to_string(),
            "v",
        );
    }
    for _ in 0..2 {
        engine.advance(STEP).crash();
    }
    for _ in 0..2_000 {
        engine
            .hold_commits(true)
            .advance(STEP)
            .hold_commits(false)
            .run();
    }
    assert_eq!(
        problem_kinds(&mut engine).contains(&"crash_loop"),
        has_ledger
    );
    engine.status().completed
}

#[test]
fn waves_keep_the_throughput() {
    for (shape, calls) in [
        ((64, 15_000), (10 * STEP, 10 * SECOND)),
        ((64, 15_000), (2 * SECOND, 2 * SECOND)),
        ((16, 6), (STEP, STEP)),
        ((1, 100), (STEP / 2, STEP / 2)),
    ] {
        let [plain, waves] =
            [false, true].map(|has_ledger| done_after_kills(has_ledger, shape, calls));
        assert!(
            10 * waves >= 9 * plain,
            "{shape:?}, {calls:?}: {waves} of {plain}"
        );
    }
}

#[test]
fn poison_is_found_under_a_rate_limit() {
    let process = Process::crashed_by(has_poison);
    let builder = with_dead_letters().rate(keyway::Rate::per_second(10));
    let mut engine = engine(process.builder(builder, None));
    feed(&mut engine, 30, &[20]);
    process.supervise(&mut engine, |engine| is_committed(engine, 30));
    assert_eq!(dead_values(&engine), ["poison 20"]);
    assert!(process.state().crashes <= MAX_CRASHES);
}

#[test]
fn hanging_call_delays_only_lone_calls_until_it_is_stuck() {
    for kills in [2, 3] {
        let builder = base_builder().remember_failures().stuck_after(5 * SECOND);
        let mut engine = engine(builder.async_handler(async |record: Record| {
            if record.key() == Some(b"hangs") {
                std::future::pending::<()>().await;
            }
        }));
        engine.feed("t", 0, "hangs", "v");
        for _ in 0..kills {
            engine.advance(SECOND).crash();
        }
        engine
            .advance(SECOND)
            .feed("t", 0, "k", "v")
            .advance(3 * SECOND);
        assert_eq!(engine.order_of("k").is_empty(), kills == 3);
        assert_eq!(engine.advance(2 * SECOND).order_of("k"), [1]);
    }
}

/// Returns a member without an attempt limit, whose first record is on hold for crashing.
fn held() -> (Process, TestEngine) {
    let process = Process::crashed_by(has_poison);
    let mut engine = engine(process.builder(base_builder(), None));
    feed(&mut engine, 10, &[0]);
    process.run_for(&mut engine, 5 * SECOND);
    assert_eq!(
        (process.state().crashes, problem_kinds(&mut engine)),
        (MAX_CRASHES, vec!["on_hold"])
    );
    (process, engine)
}

#[test]
fn held_poison_stays_held_after_a_crash_or_rebalance() {
    let (process, mut engine) = held();
    engine
        .crash()
        .advance(5 * SECOND)
        .revoke("t", 0)
        .assign("t", 0);
    engine.feed("t", 0, "other", "late");
    process.run_for(&mut engine, 5 * SECOND);
    assert_eq!(
        (process.state().crashes, problem_kinds(&mut engine)),
        (MAX_CRASHES, vec!["on_hold"])
    );
    assert!(process.state().done.contains("late"));
}

#[test]
fn held_poison_runs_once_after_a_shutdown_or_a_retry() {
    let (process, mut engine) = held();
    engine.restart();
    process.run_for(&mut engine, 5 * SECOND);
    assert_eq!(
        (process.state().crashes, problem_kinds(&mut engine)),
        (MAX_CRASHES + 1, vec!["on_hold"])
    );
    assert_eq!(engine.retry_now(&record(0)), Ok(Intervention::Retried));
    process.run_for(&mut engine, 5 * SECOND);
    assert_eq!(
        (process.state().crashes, problem_kinds(&mut engine)),
        (MAX_CRASHES + 2, vec!["on_hold"])
    );

    process.state().is_fatal = None;
    engine.restart();
    process.supervise(&mut engine, |engine| is_committed(engine, 10));
    assert!(process.state().done.contains("poison 0"));
}

#[test]
fn held_poison_can_be_given_up() {
    let (process, mut engine) = held();
    assert_eq!(engine.give_up(&record(0)), Ok(Intervention::Skipped));
    process.supervise(&mut engine, |engine| is_committed(engine, 10));
    assert_eq!(process.state().crashes, MAX_CRASHES);
}

#[test]
fn no_record_starts_before_the_ledger_is_stored() {
    let process = Process::default();
    let mut engine = engine(process.builder(base_builder(), None));
    engine
        .hold_commits(true)
        .feed("t", 0, "k", "v")
        .advance(SECOND);
    assert!(engine.attempts().is_empty());
    engine.hold_commits(false).advance(SECOND);
    assert_eq!(engine.order_of("k"), [0]);
}
