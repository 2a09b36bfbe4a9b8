//! Outputs through the engine's own producer: acknowledged, refused, and without a broker.

use std::collections::HashMap;
use std::time::Duration;

use keyway::testing::{MockFault, MockRequest};
use keyway::{
    Builder, ClientError, CommitMode, DeadLetters, DeniedWhat, Exhausted, NotReady, Outcome,
    Output, Record, Retry, StartError, Status, StopReason,
};
use keyway_tests::cluster::{Received, read_topic};
use keyway_tests::listeners::take_down;
use keyway_tests::wait;

use crate::world::{LONG, World};

const OUT: &str = "out";

/// Copies the record to the output topic, with its offset.
fn echo(record: &Record) -> Output {
    Output::copy_of(record, OUT)
        .expect("readable headers")
        .header("offset", record.offset().to_string())
}

fn echoing(builder: Builder) -> Builder {
    builder
        .handler(echo)
        .retry(Retry::every(Duration::from_millis(20)))
}

/// Creates one partition of this many records with this many keys, and a topic for outputs.
fn world(records: u64, keys: u64) -> World {
    let world = World::of(1);
    world.broker.create_topic(OUT, 1).expect("a topic");
    world.produce(records, keys);
    world
}

fn sent(world: &World) -> Vec<Received> {
    read_topic(world.client(), OUT, 1)
}

fn offset(output: &Received) -> i64 {
    let (_, value) = output.headers.last().expect("a header");
    let text = String::from_utf8(value.clone().expect("a value")).expect("text");
    text.parse().expect("a number")
}

fn offsets(outputs: &[Received]) -> Vec<i64> {
    outputs.iter().map(offset).collect()
}

/// Asserts that each of this many records has one output, and that the outputs of a key are in the order of its
/// records.
#[track_caller]
fn assert_once_and_in_order(outputs: &[Received], records: i64) {
    let mut last = HashMap::new();
    for output in outputs {
        let offset = offset(output);
        let before = last.insert(output.key.clone(), offset);
        assert!(
            before.is_none_or(|before| before < offset),
            "{offset} after {before:?}"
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
fn each_record_has_its_output_before_it_is_committed_and_keys_keep_their_order() {
    for wish in [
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
        let run = world.start(wish);
        world.until_committed(3_000);
        run.seen.assert_each_done_once(3_000);
        run.until_status("that nothing is under way", |status| {
            (status.sent, status.sending, status.output_bytes) == (3_000, 0, 0)
        });
        let report = run.stop();
        assert_eq!((report.records, report.failed), (3_000, 0));
        assert_once_and_in_order(&sent(&world), 3_000);
    }
}

// Without the wait for the acknowledgement it fails with a commit of 1.
#[test]
fn a_record_is_not_committed_while_its_outputs_are_on_their_way() {
    let world = world(1, 1);
    world
        .broker
        .set_round_trip(1, Duration::from_millis(700))
        .expect("a broker");
    let run = world.start(echoing);
    run.until_status("outputs on their way", |status| status.sending == 1);
    let status = run.status();
    assert_eq!((status.partitions[0].base, status.completed), (0, 0));
    // A stop waits for them.
    let report = run.stop();
    assert_eq!((report.left_open, report.all_committed), (0, true));
    assert_eq!(sent(&world).len(), 1);
    world.until_committed(1);
}

#[test]
fn a_refused_output_is_a_failed_attempt_that_shows_until_the_topic_heals() {
    let world = world(4, 2);
    let faults = [MockFault::TopicDenied; 3];
    world.broker.fail_requests(MockRequest::Produce, &faults);
    let run = world.start(|builder| echoing(builder).retry(Retry::every(Duration::from_secs(1))));
    run.until_status("the refusal", |status| {
        is_denied(status, &DeniedWhat::Topic(OUT.to_owned())) && status.sends_failed > 0
    });
    assert!(
        run.seen.failures()[0].contains(OUT),
        "{:?}",
        run.seen.failures()
    );
    world.until_committed(4);
    run.until_status("that it is over", |status| {
        status.send_error.is_none() && status.health.not_ready.is_empty()
    });
    run.seen.assert_key_order();
    run.stop();
    assert_once_and_in_order(&sent(&world), 4);
}

/// Hands all records to one call, whose outputs go in one batch.
fn together(builder: Builder, records: usize) -> Builder {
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

/// Fails with six dead letters if every message of a refused batch is blamed.
#[test]
fn a_batch_that_is_too_large_is_sent_again_in_smaller_ones_and_costs_no_attempt() {
    let world = world(6, 6);
    world.broker.create_topic("t.dead", 1).expect("a topic");
    // Of six, of three, and of one of the next.
    let faults = [MockFault::MessageTooLarge; 2];
    world.broker.fail_requests(MockRequest::Produce, &faults);
    let run = world.start(|builder| together(builder, 6));
    world.until_committed(6);
    run.seen.assert_each_done_once(6);
    assert_eq!(run.seen.started().len(), 6, "no second call");
    let report = run.stop();
    assert_eq!((report.records, report.failed), (6, 0));
    assert_once_and_in_order(&sent(&world), 6);
    assert_eq!(read_topic(world.client(), "t.dead", 1).len(), 0);
}

#[test]
fn an_output_that_is_too_large_by_itself_ends_as_its_policy_says_and_holds_up_no_other_key() {
    let world = world(6, 3);
    world.broker.create_topic("t.dead", 1).expect("a topic");
    let run = world.start(|builder| {
        let builder = together(builder, 6).property("message.max.bytes", "2000");
        builder.handler(|record: &Record| match record.offset() {
            1 => echo(record).value(vec![b'x'; 4_000]),
            _ => echo(record),
        })
    });
    world.until_committed(6);
    run.stop();
    let dead = read_topic(world.client(), "t.dead", 1);
    assert_eq!((sent(&world).len(), dead.len()), (5, 1));
}

/// Fails with ten dead letters if a message that timed out counts as a failed attempt.
#[test]
fn a_broker_that_is_away_costs_no_attempt_and_shows() {
    let world = world(10, 10);
    world.broker.create_topic("t.dead", 1).expect("a topic");
    let door = crate::world::Door::default();
    let passed = door.clone();
    let run = world.start(|builder| {
        together(builder, 10)
            .property("message.timeout.ms", "500")
            .property("socket.timeout.ms", "1000")
            .property("session.timeout.ms", "60000")
            .handler(move |record: &Record| {
                passed.pass();
                echo(record)
            })
    });
    run.until_status("records at workers", |status| status.running == 10);
    take_down(&world.broker);
    door.open();
    run.until_status("why outputs wait", |status| {
        status.send_error.is_some() && status.sending == 10
    });
    assert_eq!(run.status().failed, 0);
    world.broker.broker_up(1).expect("a broker");
    world.until_committed(10);
    run.until_status("that it is over", |status| status.send_error.is_none());
    assert_eq!(run.seen.started().len(), 10, "no second call");
    let report = run.stop();
    assert_eq!((report.records, report.failed), (10, 0));
    let mut all = offsets(&sent(&world));
    all.sort_unstable();
    // What was under way when the broker went may be there twice.
    all.dedup();
    assert_eq!(all, (0..10).collect::<Vec<i64>>());
    assert_eq!(read_topic(world.client(), "t.dead", 1).len(), 0);
}

/// Fails if outputs are sent again without a check that the member still owns the partition: old outputs are sent for
/// as long as the brokers refuse them, and their keys wait meanwhile.
#[test]
fn a_revoke_ends_what_is_sent_again_and_its_records_run_anew() {
    let world = world(5, 5);
    let faults = [MockFault::CoordinatorLoading; 1_000];
    world.broker.fail_requests(MockRequest::Produce, &faults);
    let run = world.start(|builder| {
        echoing(builder)
            .revoke_wait(Duration::from_millis(300))
            .property("message.timeout.ms", "500")
    });
    run.until_status("outputs that are delayed", |status| {
        status.sending == 5 && status.send_error.is_some()
    });
    world
        .broker
        .fail_requests(MockRequest::Heartbeat, &[MockFault::RebalanceInProgress]);
    wait::until("the end of the old ones", LONG, || {
        let failures = run.seen.failures();
        let left = |text: &&String| text.contains("has left this member");
        (failures.iter().filter(left).count() == 5).then_some(())
    });
    world.broker.clear_faults(MockRequest::Produce);
    world.until_committed(5);
    run.stop();
    assert_once_and_in_order(&sent(&world), 5);
}

/// Fails if the start does not try to create the producer: it then succeeds, and every record fails.
#[test]
fn properties_that_only_the_producer_refuses_are_named_at_the_start_without_their_values() {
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
                .expect("a configuration")
                .start()
                .expect_err("refused");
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

/// Runs for ever if the engine does not check for loops: the output is consumed and written again and again.
#[test]
fn an_output_that_would_come_back_stops_the_engine_before_it_is_sent() {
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
fn a_loop_that_is_meant_goes_round_as_often_as_its_handler_says() {
    let world = world(1, 1);
    let run = world.start(|builder| {
        builder.allow_output_loops().handler(|record: &Record| {
            let again = Output::copy_of(record, "t").expect("readable headers");
            match record.offset() < 4 {
                true => vec![again],
                false => vec![],
            }
        })
    });
    world.until_committed(5);
    run.stop();
}

#[test]
fn of_several_outputs_one_that_fails_is_sent_again_with_the_others() {
    let world = world(1, 1);
    world.broker.create_topic("good", 1).expect("a topic");
    let run = world.start(|builder| {
        echoing(builder).handler(|record: &Record| {
            // The mock has no partition 7 of it, at first.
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
        "at least once"
    );
    assert_eq!(sent(&world).len(), 1);
}

#[test]
fn without_a_broker_outputs_wait_and_a_stop_is_within_its_bound_and_loses_nothing() {
    let world = world(20, 20);
    let door = crate::world::Door::default();
    let passed = door.clone();
    let run = world.start(|builder| {
        echoing(builder).handler(move |record: &Record| {
            passed.pass();
            echo(record)
        })
    });
    run.until_status("records at workers", |status| status.running > 0);
    take_down(&world.broker);
    door.open();
    run.until_status("outputs on their way", |status| status.sending > 0);
    let begun = std::time::Instant::now();
    run.engine.stop(Duration::from_secs(2));
    let report = run.engine.wait().expect("an orderly end");
    // The bound, the last commit, and what leaving the group may take.
    assert!(
        begun.elapsed() < Duration::from_secs(2 + 10 + 8),
        "{:?}",
        begun.elapsed()
    );
    assert!(report.left_open > 0, "incomplete");
    world.broker.broker_up(1).expect("a broker");
    let again = world.start(echoing);
    world.until_committed(20);
    again.stop();
    let mut all = offsets(&sent(&world));
    all.sort_unstable();
    all.dedup();
    assert_eq!(all.len(), 20, "nothing is lost");
}

// Without the bound it fails with all 400 outputs under way at once.
#[test]
fn what_is_under_way_is_bounded_and_shows_when_the_bound_holds_records_back() {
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
    run.until_status("the bound", |status| status.outputs_full);
    let most = run.status().output_bytes;
    // A sixteenth of the budget, and what was at the workers before it was known that there are outputs.
    assert!(most < 8 << 20, "{most} of 40 MB");
    world
        .broker
        .set_round_trip(1, Duration::ZERO)
        .expect("a broker");
    world.until_committed(400);
    // The mock keeps only the last few megabytes of a log.
    run.until_status("all of them", |status| status.sent == 400);
    run.stop();
}

#[test]
fn an_engine_without_outputs_opens_no_producer() {
    let world = world(10, 10);
    // Would be asked for by any idempotent producer, and refused for good.
    let faults = [MockFault::ClusterDenied; 10];
    world
        .broker
        .fail_requests(MockRequest::InitProducerId, &faults);
    let run = world.start(|builder| builder.handler(|_: &Record| ()));
    world.until_committed(10);
    let report = run.drain();
    assert_eq!(report.records, 10);
}

/// Fails if the error is kept without the name of a topic: it is then shown for five more minutes.
#[test]
fn what_a_producer_had_that_is_replaced_shows_until_its_topics_take_outputs_again() {
    let world = world(10, 10);
    // The first producers meet it. Others are made ever less often: the last one after more than a second.
    world
        .broker
        .fail_requests(MockRequest::InitProducerId, &[MockFault::ClusterDenied; 5]);
    let run = world.start(echoing);
    run.until_status("why none is sent", |status| {
        is_denied(status, &DeniedWhat::Cluster)
    });
    run.until_status("all sent, and no error left", |status| {
        status.sent == 10 && status.send_error.is_none() && status.health.is_ready()
    });
    run.seen.assert_each_done_once(10);
    let report = run.stop();
    assert_eq!(report.failed, 0, "which is no record's fault");
}
