//! ACLs that are revoked and granted again, in a cluster that requires authentication.

use std::process::Command;
use std::sync::{Arc, Mutex, OnceLock, mpsc};
use std::time::Duration;

use keyway::{
    Assigned, Builder, ClientError, CommitMode, DeniedWhat, Health, Keyway, NotReady, Outcome,
    Output, Record, Retry, RiderState, StartAt,
};
use keyway_tests::cluster::{Cluster, Config, PROTECTED, READER, Resource};
use keyway_tests::command::{keyway, run_json};
use keyway_tests::world::{CLEAN, Member, Protocol, WAIT_TIMEOUT, World};
use keyway_tests::{count, telemetry, wait};

use crate::tls::{run_to_exit, until_fails_with};

/// Returns the cluster that the tests of this file share. It stops when the process exits.
pub(crate) fn cluster() -> &'static Cluster {
    static CLUSTER: OnceLock<Cluster> = OnceLock::new();
    CLUSTER.get_or_init(|| Cluster::with(PROTECTED))
}

fn world() -> World<'static> {
    let world = World::on(cluster(), 1, &[]);
    world.cluster.grant(Resource::Topic(&world.topic));
    world.cluster.grant(Resource::Group(&world.group));
    world
}

fn start_reader(world: &World<'_>, protocol: Protocol) -> Member {
    let member = world.member("m").protocol(protocol);
    let member = READER
        .iter()
        .fold(member, |member, (name, value)| member.property(name, value));
    // A revoked ACL is noticed at the next metadata refresh, at the latest.
    member
        .property("topic.metadata.refresh.interval.ms", "500")
        .start()
}

#[track_caller]
fn until_health(member: &Member, what: &str, condition: impl Fn(&Health) -> bool) {
    let met = wait::try_until(WAIT_TIMEOUT, || condition(&member.health()).then_some(()));
    assert!(
        met.is_some(),
        "timed out waiting for {what}: {:#?} {:?}",
        member.health(),
        member.ended()
    );
}

fn is_denied(health: &Health, matches: impl Fn(&DeniedWhat) -> bool) -> bool {
    let denied = |why: &NotReady| matches!(why, NotReady::Denied { error: ClientError::Denied { what, .. }, .. } if matches(what));
    health.not_ready.iter().any(denied)
}

/// Authorization errors must be recorded in the status.
// check: guarantee
#[test]
fn recovers_from_revoked_topic_acl() {
    for protocol in [Protocol::Range, Protocol::Consumer] {
        let world = world();
        world.fill(20, 5);
        let member = start_reader(&world, protocol);
        world.until_finished(20);
        until_health(&member, "readiness", Health::is_ready);

        world.cluster.revoke(Resource::Topic(&world.topic));
        world.fill(20, 5);
        until_health(&member, "the authorization error", |health| {
            is_denied(health, |what| {
                *what == DeniedWhat::Topic(world.topic.clone())
            })
        });
        // The member stays unready for as long as the ACL is missing.
        std::thread::sleep(Duration::from_secs(3));
        assert!(!member.health().is_ready() && member.health().alive);

        world.cluster.grant(Resource::Topic(&world.topic));
        // A fetch that was already waiting at the broker returns records after the ACL is revoked. Their commit is
        // rejected, so they may be running a second time.
        world.until_committed(40);
        until_health(&member, "readiness", Health::is_ready);
        member.end();
        world.verify(&CLEAN);
    }
}

/// The coordinator rejects the heartbeat of the whole subscription, and names no topic.
#[test]
fn missing_topic_acl_is_named_under_kip_848() {
    telemetry::keep();
    let world = world();
    let closed = world.cluster.unique("closed");
    world.cluster.create_topic(&closed, 1, &[]);
    let member = world.member("m").protocol(Protocol::Consumer);
    let member = READER
        .iter()
        .fold(member, |member, (name, value)| member.property(name, value));
    let member = member.topics(&[&world.topic, &closed]).start();
    until_health(&member, "only the named error", |health| {
        is_denied(health, |what| *what == DeniedWhat::Topic(closed.clone()))
            && !is_denied(health, |what| *what == DeniedWhat::Topic(String::new()))
    });
    assert!(!telemetry::logged(&["access denied", &closed]).is_empty());

    world.cluster.grant(Resource::Topic(&closed));
    until_health(&member, "readiness", Health::is_ready);
    member.end();
}

/// A rejected commit must be retried. If it counted as stored (mutant `RefusalForgotten`), the member would never
/// become ready again.
#[test]
fn recovers_from_revoked_group_acl() {
    let world = world();
    world.fill(20, 5);
    let member = start_reader(&world, Protocol::Range);
    world.until_finished(20);
    until_health(&member, "readiness", Health::is_ready);

    world.cluster.revoke(Resource::Group(&world.group));
    world.fill(20, 5);
    until_health(&member, "the authorization error", |health| {
        is_denied(health, |what| *what == DeniedWhat::Group)
            || health
                .not_ready
                .iter()
                .any(|why| why.name() == "commit_denied")
    });
    world.cluster.grant(Resource::Group(&world.group));
    world.until_finished(40);
    until_health(&member, "readiness", Health::is_ready);
    world.fill(20, 5);
    world.until_finished(60);
    member.end();
    assert_eq!(world.committed_holes(), [(60, 0)]);
}

#[derive(Clone)]
struct Count(u8);

impl RiderState for Count {
    type Update = u8;

    fn apply(&mut self, more: &u8) {
        self.0 += more;
    }

    fn encode(&self, _: usize) -> Option<Vec<u8>> {
        Some(vec![self.0])
    }
}

/// Under the consumer protocol librdkafka takes a missing group ACL for a fatal error. All records have one key.
fn assert_consumer_is_replaced(configure: impl FnOnce(Builder, &World<'_>) -> Builder) {
    let world = world();
    let (started, restored) = (
        Arc::new(Mutex::new(Vec::new())),
        Arc::new(Mutex::new(Vec::new())),
    );
    let (release, held) = mpsc::channel::<()>();
    let (starts, restores, held) = (
        Arc::clone(&started),
        Arc::clone(&restored),
        Mutex::new(held),
    );
    let builder = Keyway::builder(world.client())
        .group(&world.group)
        .property("group.protocol", "consumer");
    let builder = READER
        .iter()
        .fold(builder, |builder, (name, value)| {
            builder.property(name, value)
        })
        .topics([&world.topic])
        .rider_state(move |assigned: &Assigned| {
            let count = assigned.rider.bytes().map_or(0, |bytes| bytes[0]);
            restores.lock().expect("no panic").push(count);
            Count(count)
        })
        .handler(move |record: &Record| {
            starts.lock().expect("no panic").push(record.offset());
            if record.offset() == 20 {
                let _ = held.lock().expect("no panic").recv();
            }
            Outcome::done_with(1_u8)
        });
    let engine = configure(builder, &world).build().expect("valid settings");
    let engine = engine.start().expect("a start");
    let last_start = || started.lock().expect("no panic").last().copied();
    let offset = || world.committed().first().map(|commit| commit.offset);
    world.fill(40, 1);
    wait::until("the held record", WAIT_TIMEOUT, || {
        (last_start() == Some(20) && offset() == Some(20)).then_some(())
    });

    world.cluster.revoke(Resource::Group(&world.group));
    wait::until("the loss", WAIT_TIMEOUT, || {
        let is_reported = is_denied(&engine.health(), |what| *what == DeniedWhat::Group);
        (is_reported && engine.status().partitions.is_empty()).then_some(())
    });
    drop(release);
    wait::until("the end of the call", WAIT_TIMEOUT, || {
        (engine.status().running == 0).then_some(())
    });
    assert_eq!((last_start(), offset()), (Some(20), Some(20)));

    world.cluster.grant(Resource::Group(&world.group));
    wait::until("the last commit", WAIT_TIMEOUT, || {
        assert!(engine.ended().is_none(), "{:?}", engine.ended());
        (offset() == Some(40) && engine.health().is_ready()).then_some(())
    });
    engine.stop(WAIT_TIMEOUT);
    engine.wait().expect("a clean stop");
    assert_eq!(*restored.lock().expect("no panic"), [0, 20]);
    let expected = Vec::from_iter((0..=20).chain(20..40));
    assert_eq!(*started.lock().expect("no panic"), expected);
}

#[test]
fn lost_group_acl_replaces_the_consumer() {
    assert_consumer_is_replaced(|builder, _| builder);
}

#[test]
fn replaced_static_member_waits_for_its_session() {
    assert_consumer_is_replaced(|builder, _| builder.property("group.instance.id", "only"));
}

#[test]
fn replaced_consumer_continues_its_transactions() {
    assert_consumer_is_replaced(|builder, world| {
        world
            .cluster
            .grant(Resource::TransactionalIds(&world.group));
        builder.commit_mode(CommitMode::Transactional(Duration::from_millis(100)))
    });
}

/// librdkafka reports a group authorization error only once, and not in the response to the request. A command that
/// missed it would use up its timeout, an hour here, and blame the brokers.
#[test]
fn commands_fail_fast_without_group_acl() {
    let world = World::on(cluster(), 1, &[]);
    world.cluster.grant(Resource::Topic(&world.topic));
    let record = ["--topic", &world.topic, "--partition", "0", "--offset", "0"];
    let commands = [
        vec!["group", "inspect"],
        vec!["group", "scrub"],
        vec!["group", "reset", "--to-latest"],
        vec!["group", "park", "--to", "retry"],
        [&["group", "complete"][..], &record].concat(),
    ];
    let user = READER.map(|(name, value)| format!("-X{name}={value}"));
    let run = |arguments: &[&str]| {
        let mut command = Command::new(keyway());
        command
            .args(arguments)
            .args(&user)
            .args(["--timeout", "1h"]);
        command.args(["--brokers", world.cluster.bootstrap()]);
        command.args(["--group", &world.group]);
        run_to_exit(&mut command)
    };
    for command in &commands {
        let (code, json, stderr) = run(command);
        assert_eq!(code, Some(1), "{command:?}: {json} {stderr}");
        assert!(
            stderr.contains("no access to the consumer group") && stderr.contains("ACL"),
            "{command:?}: {stderr}"
        );
        assert_eq!(json["error"]["name"], "refused", "{command:?}");
    }
    // Listing dead letters needs only the topic's ACL.
    let (code, json, stderr) = run(&["dead-letters", "list", "--topic", &world.topic]);
    assert_eq!(code, Some(0), "{json} {stderr}");
    world.cluster.grant(Resource::Group(&world.group));
    // Brokers apply a new ACL asynchronously.
    wait::until("the ACL takes effect", WAIT_TIMEOUT, || {
        let (_, _, stderr) = run(&commands[0]);
        stderr.contains("has committed nothing").then_some(())
    });
    // Connect to the SASL port without credentials.
    let mut command = Command::new(keyway());
    command.args(["group", "inspect", "--group", "g", "--timeout", "2s"]);
    command.args(["--brokers", world.cluster.bootstrap()]);
    until_fails_with(&mut command, "the port may require SASL authentication");
}

/// Starts a cluster in which resources without ACLs are open to everyone. Granting the reader a topic lets it read that
/// topic, but no longer write to it.
fn lenient_cluster() -> Cluster {
    let mut properties = PROTECTED.properties.to_vec();
    properties.push(("allow.everyone.if.no.acl.found", "true"));
    Cluster::with(Config {
        properties: &properties,
        ..PROTECTED
    })
}

/// One unauthorized topic fails the whole transaction, and librdkafka purges its messages without a reason. If that
/// counted as a transient error, the transaction would be retried forever and no record would complete.
// check: overlap
#[test]
fn unauthorized_output_fails_only_its_records() {
    let cluster = lenient_cluster();
    let (topic, group) = (cluster.unique("orders"), cluster.unique("g"));
    let (good, bad) = (format!("{topic}.good"), format!("{topic}.bad"));
    for topic in [&topic, &good, &bad] {
        cluster.create_topic(topic, 1, &[]);
    }
    cluster.grant(Resource::Topic(&bad));
    let record = |n: u32| (Some(0), Some(format!("key-{n}")), "value");
    cluster.produce(&topic, (0..1_000).map(record));

    let to = (good.clone(), bad.clone());
    let builder = Keyway::builder(cluster.client())
        .group(&group)
        .topics([topic.as_str()])
        .start_at(StartAt::Earliest)
        .commit_mode(CommitMode::Transactional(Duration::from_millis(100)))
        .retry(Retry::every(Duration::from_millis(100)))
        .handler(move |record: &Record| {
            let to = match record.offset() % 100 {
                0 => to.1.as_str(),
                _ => to.0.as_str(),
            };
            Output::to(to).value("on")
        });
    let builder = READER.iter().fold(builder, |builder, (name, value)| {
        builder.property(name, value)
    });
    let engine = builder
        .build()
        .expect("a valid configuration")
        .start()
        .expect("the engine starts");
    let is_denied = |error: &ClientError| matches!(error, ClientError::Denied { what: DeniedWhat::Topic(topic), .. } if *topic == bad);
    wait::until("the records for the writable topic", WAIT_TIMEOUT, || {
        let status = engine.status();
        let is_reported = status.send_error.as_ref().is_some_and(is_denied);
        (count::exactly(status.completed, 990) && is_reported && !status.health.is_ready())
            .then_some(())
    });
    // While the ten records for the unauthorized topic keep failing, new records are not delayed.
    cluster.produce(&topic, (1_001..1_100).map(record));
    wait::until("the later records", WAIT_TIMEOUT, || {
        count::at_least(engine.status().completed, 990 + 98).then_some(())
    });

    // Without any ACL, the topic is writable by everyone.
    cluster.revoke(Resource::Topic(&bad));
    wait::until("all records", WAIT_TIMEOUT, || {
        let status = engine.status();
        (count::exactly(status.completed, 1_099) && status.send_error.is_none()).then_some(())
    });
    engine.drain(WAIT_TIMEOUT);
    let report = engine.wait().expect("a graceful shutdown");
    assert!(report.all_committed);
    assert_eq!(cluster.read(&good).len(), 990 + 98);
    assert_eq!(cluster.read(&bad).len(), 11);
}

/// A run with `--until-idle` must time out on missing ACLs, instead of waiting forever.
#[test]
fn bounded_run_names_missing_acl() {
    let world = world();
    let user = READER.map(|(name, value)| format!("-X{name}={value}"));
    let run = |group: &str, topic: &str| {
        let member = [
            "--json",
            "--group",
            group,
            "--topic",
            topic,
            "--handler=noop",
        ];
        let brokers = ["--brokers", world.cluster.bootstrap(), "--until-idle", "1s"];
        let user: Vec<&str> = user.iter().map(String::as_str).collect();
        run_json(&[&["run"][..], &member, &brokers, &user].concat())
    };
    let [group, topic] = ["closed-group", "closed-topic"].map(|name| world.cluster.unique(name));
    world.cluster.create_topic(&topic, 1, &[]);
    let denied = [
        (&group, &world.topic, "group"),
        (&world.group, &topic, topic.as_str()),
    ];
    std::thread::scope(|scope| {
        let runs = denied.map(|(group, topic, named)| (scope.spawn(|| run(group, topic)), named));
        for (result, named) in runs {
            let result = result.join().expect("the thread does not panic");
            let last = result.stderr.lines().last().unwrap_or_default();
            assert_eq!(result.code, 1, "{}", result.stderr);
            assert!(last.contains("gave up") && last.contains(named), "{last}");
        }
    });
}
