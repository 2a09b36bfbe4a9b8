//! Outputs through the engine's own producer: acknowledged, rejected, and without a broker.
//!
//! Needs the wall clock: the producer is librdkafka's, with its own threads and retries.

use std::collections::HashMap;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use keyway::testing::{MockFault, MockRequest};
use keyway::trace::{Bridge, Operation, OperationKind, TraceContext, Tracing};
use keyway::{
    Builder, ClientError, CommitMode, DeadLetters, DeniedWhat, Exhausted, NotReady, Observer,
    Outcome, Output, Record, Retry, StartError, Status, StopReason, TopicPartition,
};
use keyway_tests::cluster::{Received, read_topic};
use keyway_tests::listeners::take_down;
use keyway_tests::{count, wait};
use tracing::Span;

use crate::world::{WAIT_TIMEOUT, World, without_timeouts};

const OUTPUT_TOPIC: &str = "out";

/// Copies the record to the output topic, with its offset.
fn echo(record: &Record) -> Output {
    Output::copy_of(record, OUTPUT_TOPIC)
        .expect("readable headers")
        .header("offset", record.offset().to_string())
}

fn echoing(builder: Builder) -> Builder {
    builder
        .handler(echo)
        .retry(Retry::every(Duration::from_millis(20)))
}

/// Creates one partition with `records` records over `keys` keys, and a topic for outputs.
fn world(records: u64, keys: u64) -> World {
    let world = World::of(1);
    world.broker.create_topic(OUTPUT_TOPIC, 1).expect("a topic");
    world.produce(records, keys);
    world
}

fn read_outputs(world: &World) -> Vec<Received> {
    read_topic(world.client(), OUTPUT_TOPIC, 1)
}

fn offset(output: &Received) -> i64 {
    let (_, value) = output.headers.last().expect("a header");
    let text = String::from_utf8(value.clone().expect("a value")).expect("text");
    text.parse().expect("a number")
}

fn offsets(outputs: &[Received]) -> Vec<i64> {
    outputs.iter().map(offset).collect()
}

/// Asserts that each of `records` records has exactly one output, and that each key's outputs are in record order.
#[track_caller]
fn assert_once_and_in_order(outputs: &[Received], records: i64) {
    let mut last = HashMap::new();
    for output in outputs {
        let offset = offset(output);
        let before = last.insert(output.key.clone(), offset);
        assert!(
            before.is_none_or(|before| before < offset),
            "the output of offset {offset} came after that of {before:?}"
        );
    }
    let mut all = offsets(outputs);
    all.sort_unstable();
    assert_eq!(all, (0..records).collect::<Vec<i64>>());
}

fn is_denied(status: &Status, what: &DeniedWhat) -> bool {
    let is_it = |error: &ClientError| matches!(error, ClientError::Denied { what: found, .. } if found == what);
    let health = status.health.not_ready.iter();
    let mut denied = health.filter_map(|why| match why {
        NotReady::Denied { error, .. } => Some(error),
        _ => None,
    });
    denied.any(is_it) && status.send_error.as_ref().is_some_and(is_it)
}

#[test]
fn outputs_precede_commit_and_keep_key_order() {
    for configure in [
        |builder: Builder| builder.handler(echo),
        |builder: Builder| builder.async_handler(|record: Record| async move { echo(&record) }),
        |builder: Builder| {
            builder
                .batch_handler(|records: Vec<Record>| -> Vec<Outcome> {
                    records.iter().map(|record| echo(record).into()).collect()
                })
                .batch_same_lane(true)
        },
    ] {
        let world = world(3_000, 50);
        let run = world.start(configure);
        world.until_committed(3_000);
        run.seen.assert_each_done_once(3_000);
        run.until_status("no output in flight", |status| {
            count::exactly(status.sent, 3_000) && (status.sending, status.output_bytes) == (0, 0)
        });
        let report = run.stop();
        assert_eq!((report.records, report.failed), (3_000, 0));
        assert_once_and_in_order(&read_outputs(&world), 3_000);
    }
}

// Regression test: if the engine didn't wait for the output's acknowledgement, it would commit offset 1 too early.
#[test]
fn in_flight_output_delays_commit() {
    let world = world(1, 1);
    world
        .broker
        .set_round_trip(1, Duration::from_millis(700))
        .expect("a broker");
    let run = world.start(echoing);
    run.until_status("outputs in flight", |status| status.sending == 1);
    let status = run.status();
    assert_eq!((status.partitions[0].base, status.completed), (0, 0));
    // A stop waits for in-flight outputs.
    let report = run.stop();
    assert_eq!((report.left_open, report.all_committed), (0, true));
    assert_eq!(read_outputs(&world).len(), 1);
    world.until_committed(1);
}

#[test]
fn rejected_output_fails_attempt_and_shows() {
    let world = world(4, 2);
    let faults = [MockFault::TopicDenied; 3];
    world.broker.fail_requests(MockRequest::Produce, &faults);
    let run = world.start(|builder| echoing(builder).retry(Retry::every(Duration::from_secs(1))));
    run.until_status("the rejection", |status| {
        is_denied(status, &DeniedWhat::Topic(OUTPUT_TOPIC.to_owned())) && status.sends_failed > 0
    });
    assert!(
        run.seen.failures()[0].contains(OUTPUT_TOPIC),
        "{:?}",
        run.seen.failures()
    );
    world.until_committed(4);
    run.until_status("recovery", |status| {
        status.send_error.is_none() && status.health.not_ready.is_empty()
    });
    run.stop();
    assert_once_and_in_order(&read_outputs(&world), 4);
}

/// Configures a batch handler that gets all records in one call, so that their outputs go into one producer batch.
fn with_single_batch(builder: Builder, records: usize) -> Builder {
    builder
        .batch_handler(|records: Vec<Record>| -> Vec<Outcome> {
            records.iter().map(|record| echo(record).into()).collect()
        })
        .batch_max(records)
        .batch_wait(Duration::from_secs(5))
        .property("linger.ms", "50")
        .retry(Retry::every(Duration::ZERO).attempts(1, Exhausted::DeadLetter))
        .dead_letters(DeadLetters::headers("t.dead"))
}

/// Regression test: if the error were attributed to every message of a rejected batch, there would be six dead letters.
#[test]
fn oversized_batch_is_split_without_failure() {
    let world = world(6, 6);
    world.broker.create_topic("t.dead", 1).expect("a topic");
    // Rejects the batch of six, and then one of its halves.
    let faults = [MockFault::MessageTooLarge; 2];
    world.broker.fail_requests(MockRequest::Produce, &faults);
    let run = world.start(|builder| with_single_batch(builder, 6));
    world.until_committed(6);
    run.seen.assert_each_done_once(6);
    assert_eq!(
        run.seen.started().len(),
        6,
        "no record's handler runs twice"
    );
    let report = run.stop();
    assert_eq!((report.records, report.failed), (6, 0));
    assert_once_and_in_order(&read_outputs(&world), 6);
    assert_eq!(read_topic(world.client(), "t.dead", 1).len(), 0);
}

#[test]
fn oversized_output_follows_retry_policy() {
    let world = world(6, 3);
    world.broker.create_topic("t.dead", 1).expect("a topic");
    let run = world.start(|builder| {
        let builder = with_single_batch(builder, 6).property("message.max.bytes", "2000");
        builder.handler(|record: &Record| match record.offset() {
            1 => echo(record).value(vec![b'x'; 4_000]),
            _ => echo(record),
        })
    });
    world.until_committed(6);
    run.stop();
    let dead = read_topic(world.client(), "t.dead", 1);
    assert_eq!((read_outputs(&world).len(), dead.len()), (5, 1));
}

/// Regression test: if a produce timeout counted as a failed attempt, there would be ten dead letters.
#[test]
fn outage_uses_no_attempt_and_shows() {
    let world = world(10, 10);
    world.broker.create_topic("t.dead", 1).expect("a topic");
    let gate = crate::world::Gate::default();
    let handler_gate = gate.clone();
    let run = world.start(|builder| {
        with_single_batch(builder, 10)
            .property("message.timeout.ms", "500")
            .property("socket.timeout.ms", "1000")
            .handler(move |record: &Record| {
                handler_gate.pass();
                echo(record)
            })
    });
    run.until_status("records at workers", |status| {
        count::exactly(status.running, 10)
    });
    take_down(&world.broker);
    gate.open();
    run.until_status("the send error in the status", |status| {
        count::exactly(status.sending, 10) && status.send_error.is_some()
    });
    assert_eq!(run.status().failed, 0);
    world.broker.broker_up(1).expect("a broker");
    world.until_committed(10);
    run.until_status("recovery", |status| status.send_error.is_none());
    assert_eq!(
        run.seen.started().len(),
        10,
        "no record's handler runs twice"
    );
    let report = run.stop();
    assert_eq!((report.records, report.failed), (10, 0));
    let mut all = offsets(&read_outputs(&world));
    all.sort_unstable();
    // Outputs that were in flight when the broker went down may be duplicated.
    all.dedup();
    assert_eq!(all, (0..10).collect::<Vec<i64>>());
    assert_eq!(read_topic(world.client(), "t.dead", 1).len(), 0);
}

/// Regression test: outputs must be resent only while the member still owns the partition. Otherwise stale outputs
/// would be resent for as long as the brokers reject them, and would block their keys meanwhile.
#[test]
fn revoke_cancels_resends() {
    let world = world(5, 5).with_short_sessions();
    let faults = [MockFault::CoordinatorLoading; 1_000];
    world.broker.fail_requests(MockRequest::Produce, &faults);
    let run = world.start(|builder| {
        echoing(builder)
            .revoke_wait(Duration::from_millis(300))
            .property("message.timeout.ms", "500")
    });
    run.until_status("outputs that are delayed", |status| {
        count::exactly(status.sending, 5) && status.send_error.is_some()
    });
    world
        .broker
        .fail_requests(MockRequest::Heartbeat, &[MockFault::RebalanceInProgress]);
    wait::until("the records to start again", WAIT_TIMEOUT, || {
        count::exactly(run.seen.started().len(), 10).then_some(())
    });
    assert_eq!(
        run.seen.failures(),
        [""; 0],
        "an unsent output is no failure"
    );
    world.broker.clear_faults(MockRequest::Produce);
    world.until_committed(5);
    run.stop();
    assert_once_and_in_order(&read_outputs(&world), 5);
}

/// Counts the sends that have ended, and keeps their number at the first release of a partition.
#[derive(Clone, Default)]
struct EndedAtRelease(Arc<(AtomicUsize, OnceLock<usize>)>);

impl Bridge for EndedAtRelease {
    fn link(&self, _: &Span, _: &TraceContext) {}

    fn set_parent(&self, _: &Span, _: &TraceContext) {}

    fn context(&self, _: &Span) -> Option<TraceContext> {
        None
    }

    fn ended(&self, operation: &Operation<'_>) {
        let is_send = operation.kind == OperationKind::Send;
        self.0.0.fetch_add(is_send.into(), Ordering::Relaxed);
    }
}

impl Observer for EndedAtRelease {
    fn left(&self, _: &TopicPartition) {
        self.0.1.get_or_init(|| self.0.0.load(Ordering::Relaxed));
    }
}

#[test]
fn release_waits_for_purge() {
    let world = world(5, 5).with_short_sessions();
    let seen = EndedAtRelease::default();
    // The outputs stay in their queue.
    let builder = echoing(world.builder()).property("linger.ms", "600000");
    let builder = builder
        .revoke_wait(Duration::from_secs(2))
        .tracing(Tracing::new().bridge(seen.clone()))
        .observer(seen.clone());
    let engine = builder
        .build()
        .expect("a valid configuration")
        .start()
        .expect("started");
    wait::until("queued outputs", WAIT_TIMEOUT, || {
        count::exactly(engine.status().sending, 5).then_some(())
    });
    world
        .broker
        .fail_requests(MockRequest::Heartbeat, &[MockFault::RebalanceInProgress]);
    assert_eq!(
        wait::until("the release", WAIT_TIMEOUT, || seen.0.1.get()),
        &5
    );
    engine.abandon();
}

/// Regression test: if `start` did not try to create the producer, it would succeed and then every record would fail.
#[test]
fn invalid_producer_property_fails_start() {
    let world = world(1, 1);
    let modes = [
        CommitMode::Periodic(Duration::from_secs(1)),
        CommitMode::Transactional(Duration::from_secs(1)),
    ];
    for (property, value) in [("retries", "0"), ("max.in.flight", "77777")] {
        for mode in modes {
            let builder = echoing(world.builder()).commit_mode(mode);
            let keyway = builder.property(property, value).build();
            let error = keyway
                .expect("a valid configuration")
                .start()
                .expect_err("rejected");
            let text = error.to_string();
            let StartError::ProducerProperty {
                property: named, ..
            } = error
            else {
                panic!("{error:?}");
            };
            assert_eq!(named, property);
            assert!(!text.contains(value), "{text}");
        }
    }
}

/// Regression test: without loop detection, the output would be consumed and written again forever.
#[test]
fn output_loop_stops_engine_before_send() {
    let modes = [
        CommitMode::Periodic(Duration::from_millis(100)),
        CommitMode::Transactional(Duration::from_millis(100)),
    ];
    for mode in modes {
        let world = world(1, 1);
        let back = |record: &Record| Output::copy_of(record, "t").expect("readable headers");
        let run = world.start(|builder| builder.commit_mode(mode).handler(back));
        match run.end() {
            Err(StopReason::OutputLoop { topic, offset, .. }) => {
                assert_eq!((topic.as_str(), offset), ("t", 0));
            }
            end => panic!("{end:?}"),
        }
        assert_eq!(
            read_topic(world.client(), "t", 1).len(),
            1,
            "nothing was sent"
        );
    }
}

#[test]
fn allowed_output_loop_runs() {
    let world = world(1, 1);
    let run = world.start(|builder| {
        builder.allow_output_loops().handler(|record: &Record| {
            let again = Output::copy_of(record, "t").expect("readable headers");
            if record.offset() < 4 {
                vec![again]
            } else {
                vec![]
            }
        })
    });
    world.until_committed(5);
    run.stop();
}

#[test]
fn partial_failure_resends_all_outputs() {
    let world = world(1, 1);
    world.broker.create_topic("good", 1).expect("a topic");
    let run = world.start(|builder| {
        echoing(builder).handler(|record: &Record| {
            // The first attempt targets partition 7, which doesn't exist.
            let partition = match record.attempt() {
                1 => 7,
                _ => 0,
            };
            vec![
                Output::to("good").value("whole"),
                echo(record).partition(partition),
            ]
        })
    });
    world.until_committed(1);
    run.stop();
    assert_eq!(
        read_topic(world.client(), "good", 1).len(),
        2,
        "the successful output is sent again (at-least-once)"
    );
    assert_eq!(read_outputs(&world).len(), 1);
}

/// Stops an engine while outputs are in flight to a broker that stays down.
#[test]
fn stop_without_broker_loses_no_output() {
    let world = world(20, 20);
    let gate = crate::world::Gate::default();
    let handler_gate = gate.clone();
    let run = world.start(|builder| {
        echoing(without_timeouts(builder)).handler(move |record: &Record| {
            handler_gate.pass();
            echo(record)
        })
    });
    run.until_status("records at workers", |status| status.running > 0);
    take_down(&world.broker);
    gate.open();
    run.until_status("outputs in flight", |status| status.sending > 0);
    run.engine.stop(Duration::from_secs(2));
    let report = run.end().expect("a graceful shutdown");
    assert!(report.left_open > 0, "incomplete");

    world.broker.broker_up(1).expect("a broker");
    let world = world.with_new_group();
    let again = world.start(echoing);
    world.until_committed(20);
    again.stop();
    let mut all = offsets(&read_outputs(&world));
    all.sort_unstable();
    all.dedup();
    assert_eq!(all.len(), 20, "nothing is lost");
}

// Regression test: without a limit on output bytes, all 400 outputs would be in flight at once.
#[test]
fn in_flight_output_bytes_are_limited() {
    let world = world(400, 400);
    world
        .broker
        .set_round_trip(1, Duration::from_millis(300))
        .expect("a broker");
    let big = vec![b'x'; 100_000];
    let run = world.start(move |builder| {
        echoing(builder)
            .memory_budget(16 << 20)
            .handler(move |record: &Record| echo(record).value(big.clone()))
    });
    run.until_status("the output limit", |status| status.outputs_full);
    let max = run.status().output_bytes;
    // The limit is a sixteenth of the memory budget, plus the records that were already at workers before the first
    // output appeared.
    assert!(
        max < 8 << 20,
        "{max} bytes of the 40 MB of outputs were in flight"
    );
    world
        .broker
        .set_round_trip(1, Duration::ZERO)
        .expect("a broker");
    world.until_committed(400);
    // The mock keeps only the last few megabytes of a log.
    run.until_status("all outputs sent", |status| {
        count::exactly(status.sent, 400)
    });
    run.stop();
}

#[test]
fn no_producer_is_opened_without_outputs() {
    let world = world(10, 10);
    // Any idempotent producer would send InitProducerId, and get a fatal error.
    let faults = [MockFault::ClusterDenied; 10];
    world
        .broker
        .fail_requests(MockRequest::InitProducerId, &faults);
    let run = world.start(|builder| builder.handler(|_: &Record| ()));
    world.until_committed(10);
    let report = run.drain();
    assert_eq!(report.records, 10);
}

/// Regression test: if the producer's error were recorded without a topic name, the status would show it for five more
/// minutes.
#[test]
fn replaced_producer_error_clears_on_send() {
    let world = world(10, 10);
    // The first five producers get the error. Replacements back off, so the last one takes more than a second.
    world
        .broker
        .fail_requests(MockRequest::InitProducerId, &[MockFault::ClusterDenied; 5]);
    let run = world.start(echoing);
    run.until_status("the authorization error", |status| {
        is_denied(status, &DeniedWhat::Cluster)
    });
    run.until_status("all sent, and no error left", |status| {
        count::exactly(status.sent, 10) && status.send_error.is_none() && status.health.is_ready()
    });
    run.seen.assert_each_done_once(10);
    let report = run.stop();
    assert_eq!(
        report.failed, 0,
        "producer errors are not attributed to records"
    );
}
