//! The lifecycle of an assignment as the application sees it: the `prepare` hook, then the `stored` and `left`
//! callbacks.

use std::sync::mpsc::{Receiver, Sender, channel};

use keyway::hooks::{Preparation, Stored};
use keyway::testing::TestEngine;
use keyway::{Failure, Observer, Outcome, Reason, Record, StopReason, TopicPartition};

use crate::world::{SECOND, base_builder, engine};

/// Starts an engine that hands its preparations to the test.
fn engine_with_preparations() -> (TestEngine, Receiver<Preparation>) {
    let (sender, preparations) = channel();
    let builder = base_builder().prepare(move |_, preparation| drop(sender.send(preparation)));
    (engine(builder.handler(|_: &Record| ())), preparations)
}

fn next_preparation(preparations: &Receiver<Preparation>) -> Preparation {
    preparations.try_recv().expect("a preparation")
}

#[test]
fn partition_waits_for_preparation() {
    let (mut engine, preparations) = engine_with_preparations();
    engine
        .feed("t", 0, "slow", "")
        .feed("t", 1, "quick", "")
        .run();
    let slow = next_preparation(&preparations);
    next_preparation(&preparations).ready();
    slow.progress(3, 10);
    engine
        .resume(&[slow.partition().clone()])
        .advance(2 * SECOND);
    assert_eq!(
        (engine.order_of("slow"), engine.order_of("quick")),
        (vec![], vec![0])
    );
    let status = engine.status();
    assert_eq!(
        (
            status.buffered,
            status.idle_for,
            status.partitions[0].paused_by_user
        ),
        (0, None, false)
    );
    assert_eq!(
        engine.answer("GET", "/ready").body,
        "preparing: [t-0] are being prepared, for 2.0s: 3 of 10 done (runbook: preparing)\n"
    );
    assert!(
        engine
            .answer("GET", "/status")
            .body
            .contains(r#""preparing":{"done":3,"#)
    );

    let paused = [slow.partition().clone()];
    engine.pause(&paused).run();
    slow.ready();
    assert!(engine.run().status().health.is_ready() && engine.order_of("slow").is_empty());
    assert_eq!(engine.resume(&paused).run().order_of("slow"), [0]);
}

#[test]
fn stale_preparation_is_cancelled_and_ignored() {
    let (mut engine, preparations) = engine_with_preparations();
    engine
        .feed("t", 0, "k", "")
        .run()
        .revoke("t", 0)
        .assign("t", 0)
        .lose("t", 0)
        .assign("t", 0);
    let [revoked, lost, current] = [(); 3].map(|()| next_preparation(&preparations));
    assert!(revoked.is_cancelled() && lost.is_cancelled() && !current.is_cancelled());
    assert!(lost.log_range(lost.partition()).is_err());
    revoked.ready();
    lost.failed("too late");
    assert!(engine.run().attempts().is_empty());
    engine.drain(SECOND).expect("a graceful shutdown");
    assert!(current.is_cancelled());
}

#[test]
fn failed_preparation_stops_engine() {
    let reading: fn(Preparation) = |preparation| {
        let missing = TopicPartition::new("missing", 0);
        preparation.spawn(move |work| work.log_range(&missing).map(drop).map_err(Reason::of));
    };
    for (prepare, expected_text) in [
        (reading, "missing"),
        (drop, "dropped"),
        (|preparation| preparation.failed("no disk"), "no disk"),
        (|_| panic!("oh"), "panicked: oh"),
        (
            |preparation| preparation.spawn(|_| panic!("oh")),
            "panicked: oh",
        ),
    ] {
        let builder = base_builder().prepare(move |_, preparation| prepare(preparation));
        let mut engine = engine(builder.handler(|_: &Record| ()));
        engine.feed("t", 0, "k", "").advance(SECOND);
        let Some(Err(StopReason::NotPrepared { reason, .. })) = engine.ended() else {
            panic!("{expected_text}: {engine:?}");
        };
        assert!(
            reason.contains(expected_text) && engine.attempts().is_empty(),
            "{reason}"
        );
    }
}

/// An observer that reports each callback to the test, prefixed with its name.
struct NamedObserver(&'static str, Sender<String>);

impl NamedObserver {
    fn report(&self, what: &str) {
        let _ = self.1.send(format!("{}{what}", self.0));
        assert_ne!(self.0, "panics ");
    }
}

impl Observer for NamedObserver {
    fn assigned(&self, _: &TopicPartition) {
        self.report("assigned");
    }

    fn stored(&self, commit: &Stored<'_>) {
        let records = (0..).zip(["a", "stuck", "b"]);
        let complete: Vec<i64> = records
            .filter(|(offset, key)| commit.is_complete_for(*offset, Some(key.as_bytes())))
            .map(|(offset, _)| offset)
            .collect();
        self.report(&format!("stored {} {complete:?}", commit.offset()));
    }

    fn left(&self, _: &TopicPartition) {
        self.report("left");
    }
}

#[test]
fn left_is_called_once_after_last_stored() {
    let (sender, received) = channel();
    let received = || Vec::from_iter(received.try_iter());
    let builder = base_builder().handler(|record: &Record| match record.key() {
        Some(b"stuck") => Outcome::Failed(Failure::give_up("no")),
        _ => Outcome::Done,
    });
    let mut engine = engine(builder.observer(NamedObserver("", sender)));
    engine
        .feed_all("t", 0, [("a", ""), ("stuck", ""), ("b", "")])
        .run()
        .revoke("t", 0);
    assert_eq!(
        received(),
        ["assigned", "stored 0 []", "stored 1 [0, 2]", "left"]
    );
    engine.assign("t", 0).lose("t", 0).run();
    assert_eq!(received(), ["assigned", "left"]);

    engine
        .assign("t", 0)
        .feed("t", 0, "c", "")
        .hold_commits(true)
        .run()
        .revoke("t", 0);
    engine.hold_commits(false).run();
    assert_eq!(
        received(),
        ["assigned", "left"],
        "the commit response came too late"
    );
    engine
        .assign("t", 0)
        .stop(SECOND)
        .expect("a graceful shutdown");
    assert_eq!(received(), ["assigned", "left"]);
}

#[test]
fn observer_replaces_and_add_observer_appends() {
    let (sender, received) = channel();
    let named = |name| NamedObserver(name, sender.clone());
    let builder = base_builder()
        .add_observer(named("panics "))
        .observer(named("replaced "));
    let builder = builder
        .add_observer(named("added "))
        .observer(named("set "));
    engine(builder.handler(|_: &Record| ())).assign("t", 0);
    assert_eq!(
        Vec::from_iter(received.try_iter()),
        ["set assigned", "panics assigned", "added assigned"]
    );
}

#[test]
fn record_has_assignment_id_of_preparation() {
    let (prepared, ids) = channel();
    let handled = prepared.clone();
    let builder = base_builder()
        .prepare(move |_, preparation| {
            prepared.send(preparation.assignment()).expect("received");
            preparation.ready();
        })
        .handler(move |record: &Record| handled.send(record.assignment()));
    let mut engine = engine(builder);
    engine.feed("t", 0, "k", "").run().revoke("t", 0);
    engine.assign("t", 0).feed("t", 0, "k", "").run();
    let ids = Vec::from_iter(ids.try_iter());
    assert_eq!(ids, [ids[0], ids[0], ids[2], ids[2]]);
    assert_ne!(ids[0], ids[2]);
}
