//! Partitions that the user pauses and resumes.
//!
//! Needs the wall clock: the pause races with real workers and librdkafka's fetching.

use keyway::{Record, TopicPartition};
use keyway_tests::count;

use crate::world::{Gate, OpenOnDrop, World};

#[test]
fn paused_partition_blocks_no_other() {
    let world = World::of(2);
    let gate = Gate::default();
    let _open = OpenOnDrop(gate.clone());
    let handler_gate = gate.clone();
    let run = world.start(|builder| {
        builder.concurrency(64).handler(move |record: &Record| {
            if record.partition() == 0 {
                handler_gate.pass();
            }
        })
    });
    run.until_assigned(2);
    // Records are both running and buffered when the pause arrives.
    world.produce(400, 40);
    run.until_status("running records before the pause", |status| {
        status
            .partitions
            .iter()
            .all(|part| part.base == 0 || part.partition.partition == 1)
            && status.running > 0
    });
    let paused = TopicPartition::new("t", 0);
    run.engine.pause(std::slice::from_ref(&paused));
    run.until_status("the pause", |status| {
        status.partitions.iter().any(|part| part.paused_by_user)
    });
    let of = |partition: i32| {
        let done = run.seen.done();
        done.iter().filter(|id| id.partition == partition).count()
    };
    let running = |run: &crate::world::Run| {
        let status = run.status();
        let part = status
            .partitions
            .iter()
            .find(|part| part.partition == paused);
        part.map_or(0, |part| part.running)
    };
    keyway_tests::wait::until("the other partition", crate::world::WAIT_TIMEOUT, || {
        count::exactly(of(1), 200).then_some(())
    });
    gate.open();
    // In-flight records are finished and committed, and nothing more starts.
    run.until_status("in-flight records to be committed", |status| {
        let part = status
            .partitions
            .iter()
            .find(|part| part.partition == paused);
        part.is_some_and(|part| part.running == 0 && !part.uncommitted)
    });
    let (stopped_at, started) = (of(0), run.seen.started().len());
    assert!(stopped_at < 200, "the pause took effect before the end");
    world.produce(400, 40);
    keyway_tests::wait::until("the other partition", crate::world::WAIT_TIMEOUT, || {
        count::exactly(of(1), 400).then_some(())
    });
    assert_eq!((of(0), running(&run)), (stopped_at, 0));
    assert_eq!(run.seen.started().len(), started + 200);
    run.engine.resume(&[paused]);
    run.until_done(800);
    run.seen.assert_key_order();
    run.stop();
}

#[test]
fn pause_applies_to_later_assignment() {
    let world = World::filled(10);
    let run = world.start(|builder| builder.handler(|_: &Record| ()));
    run.engine.pause_all();
    run.until_assigned(1);
    // Some records may run before the pause takes effect. The rest wait.
    run.until_status("the pause", |status| {
        status.partitions.iter().all(|part| part.paused_by_user)
    });
    world.produce(10, 10);
    run.engine.resume_all();
    run.until_done(20);
    run.stop();
}

#[test]
fn lag_grows_while_a_partition_is_paused() {
    let world = World::filled(10);
    let run = world.start(|builder| builder.handler(|_: &Record| ()));
    run.until_done(10);
    run.engine.pause_all();
    run.until_status("the pause", |status| {
        status.partitions.iter().all(|part| part.paused_by_user)
    });
    // A fetch that was in flight may still see the first records.
    for waiting in [100, 200] {
        world.produce(100, 10);
        run.until_status("the lag", |status| count::exactly(status.lag(), waiting));
    }
    run.stop();
}
