//! A store that owns the offsets.

use std::sync::mpsc::{self, Receiver};
use std::sync::{Arc, OnceLock};

use keyway::hooks::Preparation;
use keyway::testing::TestEngine;
use keyway::{Builder, Causal, CommitMode, Record, Rider, StopReason, TopicPartition};

use super::status_helpers::assert_conflict;
use super::world::{SECOND, attempted_offsets, base_builder, committed_offset, engine};

fn plain() -> Builder {
    base_builder().handler(|_: &Record| ())
}

fn external(builder: Builder) -> (Builder, Receiver<Preparation>) {
    let (sender, preparations) = mpsc::channel();
    let builder = builder
        .external_offsets()
        .prepare(move |_, preparation| drop(sender.send(preparation)));
    (builder, preparations)
}

/// Restarts with external offsets, after a member has committed all of ten records but the one at offset 4.
fn preparing(builder: Builder) -> (TestEngine, Preparation) {
    let stuck = |record: &Record| {
        if record.offset() == 4 {
            Err("stuck")
        } else {
            Ok(())
        }
    };
    let mut engine = engine(base_builder().handler(stuck).rider(|_| Some(vec![7])));
    engine
        .feed_all("t", 0, (0..10).map(|key| ([key], "")))
        .commit();
    let (builder, preparations) = external(builder);
    engine.restart_as(builder).expect("valid settings").run();
    (engine, preparations.try_recv().expect("a preparation"))
}

fn seek(preparation: Preparation, offset: i64) {
    preparation.spawn(move |preparation| preparation.seek(offset));
}

#[test]
fn everything_runs_from_the_offset() {
    for offset in [0, 4, 7, 10] {
        let (mut engine, preparation) = preparing(plain());
        seek(preparation, offset);
        assert_eq!(committed_offset(engine.commit(), 0), Some(10));
        assert_eq!(attempted_offsets(&engine, 10), Vec::from_iter(offset..10));
    }
}

#[test]
fn commit_applies_without_a_seek() {
    let (mut engine, preparation) = preparing(plain());
    preparation.ready();
    assert_eq!(committed_offset(engine.commit(), 0), Some(10));
    assert_eq!(attempted_offsets(&engine, 10), [4]);
}

#[test]
fn seek_commits_at_once_and_keeps_pause_and_rider() {
    let (mut engine, preparation) =
        preparing(plain().rider(|context| context.rider.bytes().map(<[u8]>::to_vec)));
    let partition = [TopicPartition::new("t", 0)];
    engine.pause(&partition);
    seek(preparation, 2);
    let commit = engine.run().committed("t", 0).expect("a commit");
    assert_eq!(
        (commit.offset, commit.map.span(), commit.rider),
        (2, 0, Rider::Present([7].into()))
    );
    assert!(attempted_offsets(engine.advance(5 * SECOND), 10).is_empty());
    assert_eq!(
        attempted_offsets(engine.resume(&partition).run(), 10),
        Vec::from_iter(2..10)
    );
}

#[test]
fn new_group_commits_nothing_while_it_prepares() {
    let (builder, preparations) = external(plain());
    let mut engine = engine(builder);
    engine
        .feed("t", 0, "k", "")
        .advance(60 * SECOND)
        .revoke("t", 0);
    seek(preparations.try_recv().expect("a preparation"), 1);
    assert_eq!(
        committed_offset(engine.assign("t", 0).advance(60 * SECOND), 0),
        None
    );
    seek(preparations.try_recv().expect("a preparation"), 0);
    assert_eq!(attempted_offsets(engine.run(), 0), [0]);
}

#[test]
fn records_belong_to_the_prepared_assignment() {
    let seen = Arc::new(OnceLock::new());
    let handled = Arc::clone(&seen);
    let (mut engine, preparation) = preparing(base_builder().handler(move |record: &Record| {
        _ = handled.set((record.assignment(), record.topic_id()));
    }));
    let expected = (preparation.assignment(), preparation.topic_id());
    seek(preparation, 9);
    engine.run();
    assert_eq!(seen.get(), Some(&expected));
}

#[track_caller]
fn assert_not_prepared(engine: &mut TestEngine, expected: &str) {
    let ended = engine.advance(SECOND).ended();
    assert!(
        matches!(&ended, Some(Err(StopReason::NotPrepared { reason, .. })) if reason.contains(expected)),
        "{ended:?}"
    );
}

#[test]
fn offset_outside_the_log_is_an_error() {
    for offset in [-1, 11, i64::MAX] {
        let (mut engine, preparation) = preparing(plain());
        let before = engine.committed("t", 0);
        seek(preparation, offset);
        assert_not_prepared(&mut engine, "from 0 to 10");
        assert_eq!(engine.committed("t", 0), before);
    }
}

#[test]
fn seek_needs_the_setting() {
    let mut engine = engine(plain().prepare(|_, preparation| seek(preparation, 0)));
    assert_not_prepared(engine.assign("t", 0), "needs `Builder::external_offsets`");
}

#[test]
fn conflicts_are_rejected() {
    assert_conflict(plain().external_offsets(), "external_offsets");
    for builder in [
        plain().commit_mode(CommitMode::Transactional(SECOND)),
        plain().causal(Causal::default()),
        plain().defer_keys(true),
        plain().remember_failures(),
    ] {
        assert_conflict(external(builder).0, "external_offsets");
    }
}
