//! Rights that are revoked and granted again, in a cluster whose clients have to log in.

use std::process::Command;
use std::sync::OnceLock;
use std::time::Duration;

use keyway::{
    ClientError, CommitMode, DeniedWhat, Health, Keyway, NotReady, Output, Record, Retry, StartAt,
    StopReason,
};
use keyway_tests::cluster::{Cluster, Config, PROTECTED, READER, Resource};
use keyway_tests::command::{answer, keyway};
use keyway_tests::wait;
use keyway_tests::world::{CLEAN, Member, PATIENCE, Protocol, World};

use crate::tls::ended;

/// Returns the cluster that all tests of this file share. It ends with the process.
pub(crate) fn cluster() -> &'static Cluster {
    static PROTECTED_ONE: OnceLock<Cluster> = OnceLock::new();
    PROTECTED_ONE.get_or_init(|| Cluster::with(PROTECTED))
}

fn world() -> World<'static> {
    let world = World::on(cluster(), 1, &[]);
    world.cluster.grant(Resource::Topic(&world.topic));
    world.cluster.grant(Resource::Group(&world.group));
    world
}

fn reader(world: &World<'_>, protocol: Protocol) -> Member {
    let member = world.member("m").protocol(protocol);
    let member = READER
        .iter()
        .fold(member, |member, (name, value)| member.property(name, value));
    // A right that was taken away is noticed with the metadata, at the latest.
    member
        .property("topic.metadata.refresh.interval.ms", "500")
        .start()
}

#[track_caller]
fn until_health(member: &Member, what: &str, says: impl Fn(&Health) -> bool) {
    let met = wait::try_until(PATIENCE, || says(&member.health()).then_some(()));
    assert!(
        met.is_some(),
        "waited for {what}: {:#?} {:?}",
        member.health(),
        member.ended()
    );
}

fn is_denied(health: &Health, is: impl Fn(&DeniedWhat) -> bool) -> bool {
    let denied = |why: &NotReady| matches!(why, NotReady::Denied { error: ClientError::Denied { what, .. }, .. } if is(what));
    health.not_ready.iter().any(denied)
}

/// Fails if `Denials::note` is not called: the status then shows nothing.
#[test]
fn the_right_to_a_topic_is_taken_away_and_given_back_and_nothing_is_lost() {
    for protocol in [Protocol::Range, Protocol::Consumer] {
        let world = world();
        world.fill(20, 5);
        let member = reader(&world, protocol);
        world.until_finished(20);
        until_health(&member, "readiness", Health::is_ready);

        world.cluster.revoke(Resource::Topic(&world.topic));
        world.fill(20, 5);
        until_health(&member, "the denial", |health| {
            is_denied(health, |what| {
                *what == DeniedWhat::Topic(world.topic.clone())
            })
        });
        // It stays for as long as it holds.
        std::thread::sleep(Duration::from_secs(3));
        assert!(!member.health().is_ready() && member.health().alive);

        world.cluster.grant(Resource::Topic(&world.topic));
        world.until_finished(40);
        // A fetch that waited at the broker brings records after the right is gone. Their commit is refused, so they may
        // be running a second time.
        world.until_committed();
        until_health(&member, "readiness", Health::is_ready);
        member.end();
        world.judge(&CLEAN);
    }
}

/// Times out if a refused commit counts as stored (mutant `RefusalForgotten`): it is never repeated, so the member does
/// not become ready.
#[test]
fn the_right_to_a_group_is_taken_away_and_given_back_and_nothing_is_lost() {
    let world = world();
    world.fill(20, 5);
    let member = reader(&world, Protocol::Range);
    world.until_finished(20);
    until_health(&member, "readiness", Health::is_ready);

    world.cluster.revoke(Resource::Group(&world.group));
    world.fill(20, 5);
    until_health(&member, "the denial", |health| {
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

/// Under this protocol librdkafka calls the error fatal, and the client does not recover. Times out if the error is
/// only logged.
#[test]
fn under_the_consumer_protocol_a_member_without_the_right_to_its_group_stops_with_the_reason() {
    let world = world();
    world.fill(20, 5);
    let member = reader(&world, Protocol::Consumer);
    world.until_finished(20);
    world.cluster.revoke(Resource::Group(&world.group));
    match member.join_failed() {
        StopReason::Client(ClientError::Fatal { text, .. }) => {
            assert!(text.contains("authorization failed"), "{text}");
        }
        reason => panic!("{reason}"),
    }
}

/// Fails if the commands miss the group's refusal: they then use up their timeout, an hour here, and blame the brokers.
/// librdkafka reports the refusal only once, and not in the answer to the question.
#[test]
fn the_command_says_at_once_that_the_right_to_the_group_is_missing() {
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
        ended(&mut command)
    };
    for command in &commands {
        let (code, answer, said) = run(command);
        assert_eq!(code, Some(1), "{command:?}: {answer} {said}");
        assert!(
            said.contains("no access to the consumer group") && said.contains("ACL"),
            "{command:?}: {said}"
        );
        assert_eq!(answer["error"]["name"], "refused", "{command:?}");
    }
    // Who may read the topic needs no group for that.
    let (code, answer, said) = run(&["dead-letters", "list", "--topic", &world.topic]);
    assert_eq!(code, Some(0), "{answer} {said}");
    world.cluster.grant(Resource::Group(&world.group));
    // The brokers heed a new right a moment later.
    wait::until("the right is in force", PATIENCE, || {
        let (_, _, said) = run(&commands[0]);
        said.contains("has committed nothing").then_some(())
    });
    // As nobody, to a port that asks who it is.
    let mut command = Command::new(keyway());
    command.args(["group", "inspect", "--group", "g", "--timeout", "2s"]);
    command.args(["--brokers", world.cluster.bootstrap()]);
    let (code, answer, said) = ended(&mut command);
    assert_eq!(code, Some(1), "{answer} {said}");
    assert!(said.contains("the port may want a user"), "{said}");
}

/// Starts a cluster in which everybody may do anything with a resource that has no rules. A reader who was granted a
/// topic may read it, but not write to it.
fn lenient_cluster() -> Cluster {
    let mut properties = PROTECTED.properties.to_vec();
    properties.push(("allow.everyone.if.no.acl.found", "true"));
    Cluster::with(Config {
        properties: &properties,
        ..PROTECTED
    })
}

/// One topic without the right ends the whole transaction, and librdkafka discards its messages without a reason. Fails
/// if that counts as a transient error: the same transaction is then repeated for ever, and no record is ever complete.
#[test]
fn in_transactions_records_for_a_topic_without_the_right_to_write_fail_and_the_others_go_on() {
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
        .expect("a configuration")
        .start()
        .expect("started");
    let is_denied = |error: &ClientError| matches!(error, ClientError::Denied { what: DeniedWhat::Topic(topic), .. } if *topic == bad);
    wait::until("those for the good topic", PATIENCE, || {
        let status = engine.status();
        let is_told = status.send_error.as_ref().is_some_and(is_denied);
        (status.completed == 990 && is_told && !status.health.is_ready()).then_some(())
    });
    // While the ten fail again and again, what comes is not held up.
    cluster.produce(&topic, (1_001..1_100).map(record));
    wait::until("later ones", PATIENCE, || {
        (engine.status().completed >= 990 + 98).then_some(())
    });

    // Without any right given to it, everybody may write it.
    cluster.revoke(Resource::Topic(&bad));
    wait::until("all of them", PATIENCE, || {
        let status = engine.status();
        (status.completed == 1_099 && status.send_error.is_none()).then_some(())
    });
    engine.drain(Duration::from_secs(10));
    let report = engine.wait().expect("an orderly end");
    assert!(report.all_committed);
    assert_eq!(cluster.read(&good).len(), 990 + 98);
    assert_eq!(cluster.read(&bad).len(), 11);
}

/// Runs for ever if the command has no bound for missing rights.
#[test]
fn a_run_of_the_command_that_is_to_end_names_the_right_that_it_lacks() {
    let world = world();
    let user = READER.map(|(name, value)| format!("-X{name}={value}"));
    let run = |group: &str, topic: &str| {
        let member = ["--json", "--group", group, "--topic", topic];
        let brokers = ["--brokers", world.cluster.bootstrap(), "--until-idle", "1s"];
        let user: Vec<&str> = user.iter().map(String::as_str).collect();
        answer(&[&["run"][..], &member, &brokers, &user].concat())
    };
    let [group, topic] = ["closed-group", "closed-topic"].map(|name| world.cluster.unique(name));
    world.cluster.create_topic(&topic, 1, &[]);
    let closed = [
        (&group, &world.topic, "group"),
        (&world.group, &topic, topic.as_str()),
    ];
    std::thread::scope(|scope| {
        let runs = closed.map(|(group, topic, named)| (scope.spawn(|| run(group, topic)), named));
        for (answered, named) in runs {
            let answered = answered.join().expect("no panic");
            let last = answered.said.lines().last().unwrap_or_default();
            assert_eq!(answered.code, 1, "{}", answered.said);
            assert!(last.contains("given up") && last.contains(named), "{last}");
        }
    });
}
