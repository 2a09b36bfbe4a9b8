//! `keyway dead-letters replay --keep-identity`, with a service that books each origin once but fails afterwards.

use std::collections::BTreeSet;
use std::sync::mpsc::channel;

use keyway::{DeadLetters, Failure, Keyway, Outcome, Record, StartAt};
use keyway_tests::cluster::Cluster;
use keyway_tests::command::run_json;
use keyway_tests::{count, wait};

use crate::STEP_TIMEOUT;

const PAYMENTS: usize = 6;

/// Replays the dead letters with each set of options in turn. Returns the number of bookings.
fn bookings(form: fn(String) -> DeadLetters, replays: &[&[&str]]) -> usize {
    let cluster = Cluster::start();
    let (topic, dead) = (cluster.unique("payments"), cluster.unique("dead"));
    cluster.create_topic(&topic, 2, &[]);
    cluster.create_topic(&dead, 1, &[]);
    cluster.produce(
        &topic,
        (0..PAYMENTS).map(|number| (None, Some(number.to_string()), "v")),
    );
    let (sender, origins) = channel();
    let engine = Keyway::builder(cluster.client())
        .group(cluster.unique("g"))
        .topics([topic.clone()])
        .start_at(StartAt::Earliest)
        .handler(move |record: &Record| {
            sender.send(record.origin()).expect("a receiver");
            Outcome::Failed(Failure::dead_letter("timed out"))
        })
        .dead_letters(form(dead.clone()))
        .build()
        .expect("a valid configuration")
        .start()
        .expect("the engine starts");
    let until_failed = |times: usize| {
        wait::until("the dead letters", 4 * STEP_TIMEOUT, || {
            count::exactly(engine.status().completed, times * PAYMENTS).then_some(())
        });
    };
    until_failed(1);
    for (times, options) in (2..).zip(replays) {
        let replay = [
            "dead-letters",
            "replay",
            "--brokers",
            cluster.bootstrap(),
            "--topic",
            &dead,
            "--yes",
        ];
        let output = run_json(&[&replay[..], options].concat());
        assert_eq!(output.json["replayed"], PAYMENTS, "{output:?}");
        until_failed(times);
    }
    engine.stop(STEP_TIMEOUT);
    engine.wait().expect("a graceful shutdown");
    let booked = BTreeSet::from_iter(origins.try_iter());
    let topic_id = Some(cluster.topic_id(&topic));
    assert!(
        booked.iter().all(|origin| origin.topic_id == topic_id),
        "{booked:?}"
    );
    booked.len()
}

#[test]
fn kept_identity_is_booked_once() {
    let twice: [&[&str]; 2] = [&["--keep-identity"], &["--keep-identity", "--again"]];
    for form in [DeadLetters::headers, DeadLetters::envelope] {
        assert_eq!(bookings(form, &twice), PAYMENTS);
    }
}

#[test]
fn filtered_replay_keeps_identity() {
    let options = ["--keep-identity", "--error", "timed out"];
    assert_eq!(bookings(DeadLetters::headers, &[&options]), PAYMENTS);
}

#[test]
fn plain_replay_is_booked_again() {
    assert_eq!(bookings(DeadLetters::headers, &[&[]]), 2 * PAYMENTS);
}
