//! `auto.offset.reset=error` in the test kit, whose log deletes nothing. `tests/broker/embedding` has the other cases.

use keyway::testing::TestCluster;
use keyway::{BuildError, Builder, Causal, Output, Record, StartAt, StopReason};

use super::world::{SECOND, attempted_offsets, base_builder, committed_offset, engine};

fn strict() -> Builder {
    base_builder()
        .property("auto.offset.reset", "error")
        .handler(|_: &Record| ())
}

#[test]
fn new_partition_is_read() {
    let mut engine = engine(strict());
    engine
        .feed("t", 0, "k", "")
        .run()
        .restart()
        .feed("t", 0, "k", "")
        .run();
    assert_eq!(attempted_offsets(&engine, 0), [0, 1]);
}

#[test]
fn backlog_needs_a_commit_a_start_or_a_seek() {
    let external = || strict().external_offsets();
    for (builder, committed) in [
        (strict(), None),
        (strict().start_at(StartAt::Earliest), Some(1)),
        (
            external().prepare(|_, preparation| preparation.ready()),
            None,
        ),
        (
            external()
                .prepare(|_, preparation| preparation.spawn(|preparation| preparation.seek(0))),
            Some(1),
        ),
    ] {
        let mut cluster = TestCluster::new();
        cluster.create_topic("t", 1).send(Output::to("t"));
        let engine = cluster
            .start(builder)
            .expect("valid settings")
            .advance(5 * SECOND);
        let has_stopped = matches!(engine.ended(), Some(Err(StopReason::NoOffset { .. })));
        assert_eq!(
            (has_stopped, committed_offset(engine, 0)),
            (committed.is_none(), committed)
        );
    }
}

#[test]
fn causal_delivery_needs_a_start() {
    let causal = || strict().causal(Causal::default());
    assert!(matches!(
        causal().build(),
        Err(BuildError::NotWithCausal { .. })
    ));
    let mut engine = engine(causal().start_at(StartAt::Earliest));
    engine.feed("t", 0, "k", "v").advance(SECOND);
    assert_eq!(attempted_offsets(&engine, 0), [0]);
}
