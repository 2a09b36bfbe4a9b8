//! Riders, both those returned by a supplier callback and those encoded from a `RiderState` that records update.

use std::sync::{Arc, Mutex};
use std::time::Duration;

use keyway::{
    Assigned, BuildError, Builder, CommitMode, Failure, Outcome, Record, Rider, RiderContext,
    RiderReason, RiderState,
};

use super::cluster::TestEngine;
use super::world::{SECOND, engine};

fn base_builder() -> Builder {
    super::world::base_builder().handler(|_: &Record| ())
}

fn rider(engine: &TestEngine, partition: i32) -> Rider {
    engine.committed("t", partition).expect("a commit").rider
}

fn present_rider(bytes: &[u8]) -> Rider {
    Rider::Present(bytes.to_vec())
}

/// Values that a callback records for the test.
type SharedLog<T> = Arc<Mutex<Vec<T>>>;

fn recorded_values<T: Clone>(seen: &SharedLog<T>) -> Vec<T> {
    seen.lock().expect("lock").clone()
}

/// Returns a builder whose rider supplier delegates to `supply`, and the log of the supplier's calls.
fn builder_with_supplier(
    supply: impl Fn(&RiderContext) -> Option<Vec<u8>> + Send + Sync + 'static,
) -> (Builder, SharedLog<RiderContext>) {
    let contexts: SharedLog<RiderContext> = Arc::default();
    let sink = Arc::clone(&contexts);
    let builder = base_builder().rider(move |context| {
        sink.lock().expect("lock").push(context.clone());
        supply(context)
    });
    (builder, contexts)
}

// ---- rider suppliers ----

#[cfg(not(on_broker))] // Test clock only: the test asserts exact times.
#[test]
fn supplier_is_called_once_per_partition() {
    let (builder, contexts) =
        builder_with_supplier(|context| Some(context.offset.to_be_bytes().to_vec()));
    let mut engine = engine(builder);
    engine
        .feed("t", 0, "k", "v")
        .feed("t", 0, "k", "v")
        .feed("t", 1, "k", "v");
    engine.run().advance(SECOND);
    assert_eq!(rider(&engine, 0), present_rider(&2_i64.to_be_bytes()));
    assert_eq!(rider(&engine, 1), present_rider(&1_i64.to_be_bytes()));
    let of_last: Vec<RiderContext> = recorded_values(&contexts)
        .into_iter()
        .filter(|context| context.offset > 0)
        .collect();
    assert_eq!(of_last.len(), 2, "{of_last:?}");
    let first = &of_last[0];
    assert_eq!(
        (&*first.partition.topic, first.partition.partition),
        ("t", 0)
    );
    assert_eq!((first.max_bytes, first.guaranteed_bytes), (3_069, 765));
    assert_eq!(first.reason, RiderReason::Periodic);
}

#[cfg(not(on_broker))] // In-memory only: the test revokes or loses partitions on demand.
#[test]
fn every_commit_reason_carries_rider() {
    let (builder, contexts) =
        builder_with_supplier(|context| Some(format!("{:?}", context.reason).into_bytes()));
    let builder = builder
        .commit_interval(60 * SECOND)
        .rider_refresh(100 * SECOND);
    let mut engine = engine(builder);
    for partition in 0..2 {
        engine.feed("t", partition, "k", "v");
    }
    engine.run().advance(61 * SECOND);
    assert_eq!(rider(&engine, 0), present_rider(b"Periodic"));
    engine.advance(40 * SECOND);
    assert_eq!(rider(&engine, 0), present_rider(b"Refresh"));
    // The first of the following records is committed immediately, and the others within a minute.
    engine.feed("t", 0, "k", "v").feed("t", 1, "k", "v").run();
    engine.feed("t", 0, "k", "v").feed("t", 1, "k", "v").run();
    engine.revoke("t", 0);
    assert_eq!(rider(&engine, 0), present_rider(b"Revoke"));
    engine.stop(SECOND).expect("a graceful shutdown");
    assert_eq!(rider(&engine, 1), present_rider(b"Shutdown"));
    assert!(
        recorded_values(&contexts)
            .iter()
            .all(|context| context.guaranteed_bytes == 765)
    );
}

#[test]
fn synchronous_commit_carries_rider() {
    let (builder, _) = builder_with_supplier(|context| Some(context.offset.to_be_bytes().to_vec()));
    let mut engine = engine(builder.commit_mode(CommitMode::Synchronous));
    engine.feed("t", 0, "k", "v").run().advance(Duration::ZERO);
    assert_eq!(rider(&engine, 0), present_rider(&1_i64.to_be_bytes()));
}

#[test]
fn supplier_failure_drops_only_the_rider() {
    type Supplier = fn(&RiderContext) -> Option<Vec<u8>>;
    let suppliers: [(&str, Supplier, Rider); 6] = [
        ("panics", |_| panic!("no rider today"), Rider::Dropped),
        ("is empty", |_| Some(vec![]), Rider::Dropped),
        (
            "is too long",
            |context| Some(vec![1; context.max_bytes + 1]),
            Rider::Dropped,
        ),
        (
            "is far too long",
            |_| Some(vec![1; 1 << 20]),
            Rider::Dropped,
        ),
        ("returns None", |_| None, Rider::None),
        (
            "just fits",
            |context| Some(vec![1; context.max_bytes]),
            Rider::Present(vec![1; 3_069]),
        ),
    ];
    for (what, supply, expected) in suppliers {
        // The supplier fails for partition 0 only.
        let (builder, _) =
            builder_with_supplier(move |context| match context.partition.partition {
                0 => supply(context),
                _ => Some(b"well".to_vec()),
            });
        let mut engine = engine(builder);
        engine.feed("t", 0, "k", "v").feed("t", 1, "k", "v");
        engine.run().advance(SECOND);
        assert_eq!(rider(&engine, 0), expected, "{what}");
        assert_eq!(rider(&engine, 1), present_rider(b"well"), "{what}");
        let commit = engine.committed("t", 0).expect("a commit");
        assert_eq!(commit.offset, 1, "{what}");
    }
}

#[cfg(not(on_broker))] // Test clock only: the test asserts exact times.
#[test]
fn idle_partition_commits_only_changed_rider() {
    let value = Arc::new(Mutex::new(b"one".to_vec()));
    let source = Arc::clone(&value);
    let (builder, contexts) =
        builder_with_supplier(move |_| match source.lock().expect("lock").as_slice() {
            b"panic" => panic!("no rider today"),
            bytes => Some(bytes.to_vec()),
        });
    let commits: SharedLog<(i64, String)> = Arc::default();
    struct Commits(SharedLog<(i64, String)>);
    impl keyway::Observer for Commits {
        fn committed(&self, _: &keyway::TopicPartition, offset: i64, metadata: &str) {
            self.0
                .lock()
                .expect("lock")
                .push((offset, metadata.to_owned()));
        }
    }
    let mut engine = engine(
        builder
            .rider_refresh(10 * SECOND)
            .observer(Commits(Arc::clone(&commits))),
    );
    engine.feed("t", 0, "k", "v").run().advance(SECOND);
    let before = recorded_values(&commits).len();
    let calls = recorded_values(&contexts).len();
    engine.advance(30 * SECOND);
    assert_eq!(
        recorded_values(&commits).len(),
        before,
        "the same bytes are not written again"
    );
    assert_eq!(recorded_values(&contexts).len(), calls + 3);
    *value.lock().expect("lock") = b"two".to_vec();
    engine.advance(10 * SECOND);
    assert_eq!(recorded_values(&commits).len(), before + 1);
    assert_eq!(
        (recorded_values(&commits)[before].0, rider(&engine, 0)),
        (1, present_rider(b"two"))
    );
    // When the supplier panics, the committed rider stays, since it is more useful than a "dropped" marker at the same
    // offset.
    *value.lock().expect("lock") = b"panic".to_vec();
    engine.advance(10 * SECOND);
    assert_eq!(
        (recorded_values(&commits).len(), rider(&engine, 0)),
        (before + 1, present_rider(b"two"))
    );
}

#[test]
fn restart_restores_rider_before_records() {
    let log: SharedLog<String> = Arc::default();
    let (first, second) = (Arc::clone(&log), Arc::clone(&log));
    let (builder, _) = builder_with_supplier(|_| Some(b"kept".to_vec()));
    let builder = builder
        .rider_refresh(10 * SECOND)
        .on_assigned(move |assigned: &Assigned| {
            let line = format!(
                "{} {} {:?}",
                assigned.partition.partition, assigned.offset, assigned.rider
            );
            first.lock().expect("lock").push(line);
        })
        .handler(move |record: &Record| {
            second
                .lock()
                .expect("lock")
                .push(format!("record {}", record.offset()));
        });
    let mut engine = engine(builder);
    engine.feed("t", 0, "k", "v").run().advance(SECOND);
    engine.crash();
    engine.feed("t", 0, "k", "v").run();
    let kept = format!("0 1 {:?}", present_rider(b"kept"));
    assert_eq!(
        recorded_values(&log),
        ["0 0 None", "record 0", &kept, "record 1"]
    );
}

// ---- rider state ----

/// A rider state that sums the updates of its records.
#[derive(Clone)]
struct SumState(u64);

impl RiderState for SumState {
    type Update = u64;

    fn apply(&mut self, update: &u64) {
        self.0 += update;
    }

    fn encode(&self, _: usize) -> Option<Vec<u8>> {
        Some(self.0.to_be_bytes().to_vec())
    }
}

fn restored(assigned: &Assigned) -> SumState {
    let bytes = assigned
        .rider
        .bytes()
        .and_then(|bytes| bytes.try_into().ok());
    SumState(bytes.map_or(0, u64::from_be_bytes))
}

fn committed_sum(engine: &TestEngine) -> u64 {
    match rider(engine, 0) {
        Rider::Present(bytes) => u64::from_be_bytes(bytes.try_into().expect("8 bytes")),
        other => panic!("{other:?}"),
    }
}

#[test]
fn state_counts_each_record_once() {
    // Record 0 is done only after the crash. Each record sets its own bit.
    let recovered_flag = Arc::new(std::sync::atomic::AtomicBool::new(false));
    let recovered = Arc::clone(&recovered_flag);
    let builder = base_builder()
        .rider_state(restored)
        .handler(move |record: &Record| {
            if record.offset() == 0 && !recovered.load(std::sync::atomic::Ordering::Relaxed) {
                Outcome::Failed(Failure::retry_after(3_600 * SECOND, "again"))
            } else {
                Outcome::done_with(1_u64 << record.offset())
            }
        });
    let mut engine = engine(builder);
    for key in 0..10 {
        engine.feed("t", 0, key.to_string(), "v");
    }
    engine.run().advance(SECOND);
    assert_eq!(
        committed_sum(&engine),
        0b11_1111_1110,
        "the state covers all records but the first, like the hole map"
    );
    assert_eq!(engine.committed("t", 0).expect("a commit").offset, 0);
    // Record 10 is done and not committed: it runs again, and counts once.
    engine.feed("t", 0, "10", "v").run();
    engine.crash();
    recovered_flag.store(true, std::sync::atomic::Ordering::Relaxed);
    engine.run().advance(SECOND);
    assert_eq!(committed_sum(&engine), 0b111_1111_1111);
    assert_eq!(engine.committed("t", 0).expect("a commit").offset, 11);
}

#[test]
fn batch_handlers_update_state() {
    let builder = super::world::base_builder()
        .batch_handler(|records: Vec<Record>| {
            records
                .iter()
                .map(|record| Outcome::done_with(record.offset() as u64 + 1))
                .collect::<Vec<_>>()
        })
        .rider_state(restored);
    let mut engine = engine(builder);
    for key in 0..4 {
        engine.feed("t", 0, key.to_string(), "v");
    }
    engine.run().advance(SECOND);
    assert_eq!(committed_sum(&engine), 1 + 2 + 3 + 4);
}

#[cfg(not(on_broker))] // In-memory only: `rider_states` has the stops on a broker.
#[test]
fn broken_state_stops_without_a_commit() {
    for mode in [
        CommitMode::Periodic(SECOND),
        CommitMode::Transactional(SECOND),
    ] {
        let adding = || {
            base_builder()
                .commit_mode(mode)
                .handler(|_: &Record| Outcome::done_with(1_u64))
        };
        for broken in [
            adding().rider_state(|_| -> SumState { panic!("on purpose") }),
            adding()
                .rider_state(restored)
                .handler(|_: &Record| Outcome::done_with("one")),
        ] {
            let mut engine = engine(adding().rider_state(restored));
            let commit = engine
                .feed("t", 0, "k", "v")
                .advance(2 * SECOND)
                .committed("t", 0);
            engine.restart_as(broken).expect("valid");
            engine.feed("t", 0, "k", "v").advance(2 * SECOND);
            assert!(matches!(
                engine.ended(),
                Some(Err(keyway::StopReason::RiderState { .. }))
            ));
            assert_eq!(engine.committed("t", 0), commit);
            engine
                .restart_as(adding().rider_state(restored))
                .expect("valid");
            assert_eq!(committed_sum(engine.advance(2 * SECOND)), 2);
        }
    }
}

#[cfg(not(on_broker))] // In-memory only: the test revokes or loses partitions on demand.
#[test]
fn final_commit_picks_up_changed_rider() {
    let value = Arc::new(Mutex::new(1_u8));
    let source = Arc::clone(&value);
    let (builder, _) = builder_with_supplier(move |_| Some(vec![*source.lock().expect("lock")]));
    let mut engine = engine(builder);
    engine
        .feed("t", 0, "k", "v")
        .feed("t", 1, "k", "v")
        .run()
        .advance(SECOND);
    *value.lock().expect("lock") = 2;
    engine.advance(SECOND);
    assert_eq!(rider(&engine, 0), present_rider(&[1]), "nothing to commit");
    engine.revoke("t", 0);
    assert_eq!(rider(&engine, 0), present_rider(&[2]));
    engine.stop(SECOND).expect("a graceful shutdown");
    assert_eq!(rider(&engine, 1), present_rider(&[2]));
}

// ---- configuration ----

#[cfg(not(on_broker))] // Needs no broker: the test only validates settings.
#[test]
fn conflicting_rider_settings_are_rejected() {
    let rejected = |builder: Builder| builder.build().expect_err("rejected");
    let both = base_builder().rider(|_| None).rider_state(restored);
    assert_eq!(rejected(both), BuildError::TwoRiders);
    for builder in [base_builder(), base_builder().rider_state(restored)] {
        assert_eq!(
            rejected(builder.rider_refresh(SECOND)),
            BuildError::RefreshWithoutSupplier
        );
    }
    for builder in [
        base_builder()
            .rider(|_| None)
            .supplier_timeout(Duration::ZERO),
        base_builder().rider(|_| None).rider_refresh(Duration::ZERO),
    ] {
        assert!(matches!(rejected(builder), BuildError::OutOfRange { .. }));
    }
    assert!(
        TestEngine::new(base_builder().rider_refresh(SECOND).rider(|_| None)).is_ok(),
        "the order of the two settings doesn't matter"
    );
}

#[test]
fn metadata_is_unchanged_without_rider() {
    let builder = base_builder().map_format(keyway::MapFormat::Java);
    let mut engine = engine(builder.handler(|record: &Record| match record.offset() {
        0 | 3 | 4 => Outcome::Failed(Failure::retry_after(3_600 * SECOND, "again")),
        _ => Outcome::Done,
    }));
    for key in 0..10 {
        engine.feed("t", 0, key.to_string(), "v");
    }
    engine.run().advance(SECOND);
    let commit = engine.committed("t", 0).expect("a commit");
    assert_eq!(
        (commit.metadata.as_str(), commit.rider),
        ("bAAK5gMA", Rider::None)
    );
}
