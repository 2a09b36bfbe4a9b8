//! Topics that a member needs and does not read. Only a real broker has internal topics, and settings for creating topics.

use std::time::Duration;

use keyway::{
    Builder, CommitMode, DeadLetters, Engine, Keyway, Outcome, Record, Status, TroubleKind,
};
use keyway_tests::cluster::{self, Cluster, Config};
use keyway_tests::command::run_json;
use keyway_tests::world::WAIT_TIMEOUT;
use keyway_tests::{telemetry, wait};

/// Starts a member of a new group over a new topic, and returns it with the name of both.
fn start(cluster: &Cluster, change: impl FnOnce(Builder) -> Builder) -> (Engine, String) {
    let name = cluster.unique("orders");
    cluster.create_topic(&name, 1, &[]);
    let builder = Keyway::builder(cluster.client())
        .group(&name)
        .topics([name.as_str()])
        .handler(|_: &Record| Outcome::Done);
    let keyway = change(builder).build().expect("a valid configuration");
    (keyway.start().expect("the engine starts"), name)
}

#[track_caller]
fn until(engine: &Engine, condition: impl Fn(&Status) -> bool) {
    let met = wait::try_until(WAIT_TIMEOUT, || condition(&engine.status()).then_some(()));
    assert!(met.is_some(), "{:#?}", engine.status());
}

/// Runs a member and `config check` against one broker that wants three replicas by this setting.
fn assert_setting_is_named(setting: &str, is_transactional: bool) {
    telemetry::keep();
    let cluster = Cluster::with(Config {
        properties: &[(setting, "3")],
        ..Config::default()
    });
    let (engine, name) = start(&cluster, |builder| {
        if is_transactional {
            builder.commit_mode(CommitMode::Transactional(Duration::from_millis(100)))
        } else {
            builder
        }
    });
    let cause = format!("`{setting}` is 3");
    until(&engine, |status| {
        let mut reasons = status.health.not_ready.iter();
        reasons.any(|why| why.to_string().contains(&cause))
    });
    assert!(!telemetry::logged(&["an internal topic", &cause]).is_empty());

    let line = format!(
        "config check --connect --json --timeout 10s --handler noop --brokers {} --group {name} --topic {name}",
        cluster.bootstrap()
    );
    let mut arguments = Vec::from_iter(line.split(' '));
    arguments.extend(is_transactional.then_some("--exactly-once"));
    let result = run_json(&arguments);
    let checks = result.json["checks"].to_string();
    assert_eq!(result.code, 1, "{checks}");
    assert!(
        checks.contains(&cause) && !checks.contains("broker addresses"),
        "{checks}"
    );
    assert!(engine.ended().is_none());
    engine.stop(Duration::from_secs(1));
}

#[test]
fn offsets_replication_factor_is_named() {
    assert_setting_is_named("offsets.topic.replication.factor", false);
}

#[test]
fn transaction_replication_factor_is_named() {
    assert_setting_is_named("transaction.state.log.replication.factor", true);
}

/// Returns the dead-letter topics that the status reports.
fn blocked(status: &Status) -> Vec<&str> {
    let troubles = status.troubles.iter();
    let blocked = troubles.filter(|it| it.kind == TroubleKind::DeadLettersBlocked);
    blocked.filter_map(|it| it.topic.as_deref()).collect()
}

/// The producer may ask for the topic, but these brokers create none.
#[test]
fn missing_dlq_is_reported_until_created() {
    telemetry::keep();
    let cluster = Cluster::strict();
    let dead = cluster.unique("dead");
    let (engine, _) = start(cluster, |builder| {
        builder
            .property("allow.auto.create.topics", "true")
            .dead_letters(DeadLetters::headers(&dead))
    });
    until(&engine, |status| {
        blocked(status) == [dead.as_str()] && status.health.is_ready()
    });
    let lines = telemetry::logged(&["the dead-letter topic does not exist", &dead]);
    assert_eq!(lines.len(), 1, "{lines:?}");

    cluster.create_topic(&dead, 1, &[]);
    until(&engine, |status| blocked(status).is_empty());
    engine.stop(WAIT_TIMEOUT);
    engine.wait().expect("a graceful shutdown");
}

#[test]
fn dlq_is_looked_for_in_the_output_cluster() {
    let (own, other) = (Cluster::start(), Cluster::strict());
    let dead = own.unique("dead");
    own.create_topic(&dead, 1, &[]);
    let (engine, _) = start(own, |builder| {
        builder
            .write_to(cluster::client(other.bootstrap()))
            .dead_letters(DeadLetters::headers(&dead))
    });
    until(&engine, |status| blocked(status) == [dead.as_str()]);
    other.create_topic(&dead, 1, &[]);
    until(&engine, |status| blocked(status).is_empty());
    engine.stop(WAIT_TIMEOUT);
    engine.wait().expect("a graceful shutdown");
}

/// The second member's producer does not ask for the creation. Its report shows that the first has not created the topic.
#[test]
fn auto_created_dlq_raises_no_alarm() {
    let cluster = Cluster::start();
    let dead = cluster.unique("dead");
    let engines = ["true", "false"].map(|allows| {
        let (engine, _) = start(cluster, |builder| {
            builder
                .property("allow.auto.create.topics", allows)
                .dead_letters(DeadLetters::headers(&dead))
        });
        until(&engine, |status| status.health.is_ready());
        engine
    });
    until(&engines[1], |status| blocked(status) == [dead.as_str()]);
    assert!(blocked(&engines[0].status()).is_empty());
    for engine in engines {
        engine.stop(WAIT_TIMEOUT);
        engine.wait().expect("a graceful shutdown");
    }
}
