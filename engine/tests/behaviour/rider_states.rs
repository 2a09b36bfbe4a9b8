//! What a rider state learns from commits, what handlers read of it, and a restore that fails.

use std::sync::{Arc, Mutex};

use keyway::{
    Assigned, Builder, Causal, CommitMode, Failure, Outcome, Record, Rider, RiderContext,
    RiderState, StopReason, Update,
};

use super::cluster::{TestEngine, TestRecord};
use super::world::{SECOND, base_builder, echo, engine};

const MODES: [CommitMode; 2] = [
    CommitMode::Periodic(SECOND),
    CommitMode::Transactional(SECOND),
];

#[derive(Clone, Default)]
struct Statistics {
    count: u8,
    watermark: u8,
}

impl RiderState for Statistics {
    type Update = ();

    fn apply(&mut self, (): &()) {
        self.count += 1;
    }

    fn on_commit(&mut self, commit: &RiderContext) {
        assert_ne!(commit.timestamp, Some(13), "on purpose");
        self.watermark = self.watermark.max(commit.timestamp.unwrap_or(0) as u8);
    }

    fn encode(&self, _: usize) -> Option<Vec<u8>> {
        Some(vec![self.count, self.watermark])
    }
}

fn restore(assigned: &Assigned) -> Result<Statistics, &'static str> {
    match assigned.rider.bytes() {
        Some(&[count, watermark]) => Ok(Statistics { count, watermark }),
        None if assigned.rider == Rider::None => Ok(Statistics::default()),
        _ => Err("unknown bytes"),
    }
}

fn counter(mode: CommitMode) -> Builder {
    let builder = base_builder().commit_mode(mode).rider_state(restore);
    builder.handler(|_: &Record| Outcome::done_with(()))
}

/// Feeds a record with this timestamp, and waits for its commit.
fn feed_at(engine: &mut TestEngine, time: i64) {
    let record = TestRecord::new("t", 0).key(time.to_string()).value("v");
    engine
        .feed_record(record.timestamp(time))
        .advance(3 * SECOND);
}

fn stored(engine: &TestEngine) -> Rider {
    engine.committed("t", 0).expect("a commit").rider
}

fn statistics(count: u8, watermark: u8) -> Rider {
    Rider::Present(vec![count, watermark])
}

#[test]
fn failed_restore_leaves_the_commit_intact() {
    for mode in MODES {
        let mut engine = engine(counter(mode));
        feed_at(&mut engine, 5);
        let commit = engine.committed("t", 0);
        let failing = base_builder()
            .commit_mode(mode)
            .handler(|_: &Record| Outcome::done_with(()))
            .rider_state(|_| Err::<Statistics, _>("unknown layout"));
        engine.restart_as(failing).expect("valid");
        feed_at(&mut engine, 6);
        let Some(Err(error @ StopReason::RiderState { .. })) = engine.ended() else {
            panic!("{:?}", engine.ended());
        };
        for text in ["unknown layout", "`keyway group scrub --topic t:0`"] {
            assert!(error.to_string().contains(text), "{error}");
        }
        assert_eq!(engine.committed("t", 0), commit);
    }
}

#[test]
fn state_keeps_what_it_learns_from_a_commit() {
    for mode in MODES {
        let mut engine = engine(counter(mode));
        feed_at(&mut engine, 50);
        assert_eq!(stored(&engine), statistics(1, 50));
        feed_at(&mut engine, 20);
        assert_eq!(stored(&engine), statistics(2, 50), "{mode:?}");
    }
}

#[test]
fn unfinished_record_holds_the_stream_time() {
    let mut engine = engine(counter(MODES[0]).handler(|record: &Record| {
        if record.offset() == 1 {
            return Outcome::Failed(Failure::retry_after(3_600 * SECOND, "again"));
        }
        Outcome::done_with(())
    }));
    for time in [10, 20, 30] {
        feed_at(&mut engine, time);
    }
    assert_eq!(stored(&engine), statistics(2, 20));
}

#[test]
fn panic_in_on_commit_leaves_the_commit_intact() {
    for mode in MODES {
        let mut engine = engine(counter(mode));
        feed_at(&mut engine, 5);
        feed_at(&mut engine, 13);
        let ended = engine.ended();
        assert!(
            matches!(ended, Some(Err(StopReason::RiderState { .. }))),
            "{ended:?}"
        );
        assert_eq!(stored(&engine), statistics(1, 5));
    }
}

/// Returns an engine whose handler keeps the rider that it has read last.
fn reading(builder: Builder, outcome: fn() -> Outcome) -> (TestEngine, impl Fn() -> Rider) {
    let read = Arc::new(Mutex::new(Rider::Unreadable));
    let sink = Arc::clone(&read);
    let engine = engine(builder.handler(move |record: &Record| {
        *sink.lock().expect("lock") = Rider::clone(&record.rider());
        outcome()
    }));
    (engine, move || read.lock().expect("lock").clone())
}

#[test]
fn handler_reads_the_stored_or_restored_rider() {
    let causal = counter(MODES[0]).causal(Causal::default());
    for builder in [counter(MODES[0]), counter(MODES[1]), causal] {
        let (mut engine, read) = reading(builder, || Outcome::done_with(()));
        feed_at(&mut engine, 10);
        feed_at(&mut engine, 20);
        assert_eq!(read(), statistics(1, 10));
        engine.crash();
        feed_at(&mut engine, 30);
        assert_eq!(read(), statistics(2, 20));
    }
}

#[test]
fn handler_reads_nothing_of_an_open_transaction() {
    let (mut engine, read) = reading(counter(MODES[1]), || Outcome::done_with(()));
    feed_at(&mut engine, 10);
    engine.hold_commits(true);
    feed_at(&mut engine, 20);
    feed_at(&mut engine, 30);
    assert_eq!(read(), statistics(1, 10));
}

#[test]
fn handler_reads_a_suppliers_rider_or_none() {
    let supplied = base_builder().rider(|_| Some(vec![7, 7]));
    for (builder, expected) in [(supplied, statistics(7, 7)), (base_builder(), Rider::None)] {
        let (mut engine, read) = reading(builder, || Outcome::Done);
        feed_at(&mut engine, 10);
        feed_at(&mut engine, 20);
        assert_eq!(read(), expected);
    }
}

#[test]
fn handler_returns_outputs_with_an_update() {
    let update = || Update::new(());
    let base = || counter(MODES[0]);
    for (builder, outputs) in [
        (base().handler(move |it: &Record| (echo(it), update())), 1),
        (
            base().handler(move |it: &Record| (vec![echo(it), echo(it)], update())),
            2,
        ),
        (
            base().handler(move |it: &Record| Ok::<_, Failure>((Some(echo(it)), update()))),
            1,
        ),
        (
            base().handler(move |_: &Record| (None::<keyway::Output>, update())),
            0,
        ),
    ] {
        let mut engine = engine(builder);
        feed_at(&mut engine, 10);
        assert_eq!(
            (engine.outputs().len(), stored(&engine)),
            (outputs, statistics(1, 10))
        );
    }
}
