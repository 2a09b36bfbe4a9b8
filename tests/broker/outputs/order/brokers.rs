//! Faults and changes of the brokers. They fail no record, and repeat no call.

use std::collections::BTreeMap;
use std::thread;
use std::time::Duration;

use keyway::{CommitMode, Output, Record, metrics};
use keyway_tests::checker::outputs::Source;
use keyway_tests::cluster::{Cluster, Config};
use keyway_tests::event_log::Kind;
use keyway_tests::proxy::{Direction, METADATA, PRODUCE};
use keyway_tests::world::{Member, MemberBuilder, WAIT_TIMEOUT};
use keyway_tests::{count, wait};

use super::scene::{
    INPUT_PARTITIONS, KEYS, OUTPUT_PARTITIONS, ROUND, Scene, is_bad, key_number, keyless_output,
    metric, noise, output, rejected_once,
};
use super::{CLUSTER, for_each_case};

/// The max number of rounds that a test feeds until something happens.
const MAX_ROUNDS: usize = 50;

/// Starts the member, and lets it write a round of outputs.
fn warm_up(scene: &mut Scene<'_>, member: MemberBuilder) -> Member {
    let member = member.start();
    scene.run_round();
    member
}

#[track_caller]
fn run_rounds_until(scene: &mut Scene<'_>, what: &str, condition: impl Fn(&Scene<'_>) -> bool) {
    let is_met = (0..MAX_ROUNDS).any(|_| {
        scene.run_round();
        condition(scene)
    });
    assert!(is_met, "{MAX_ROUNDS} rounds without {what}");
}

#[track_caller]
fn finish_without_failure(scene: &mut Scene<'_>, member: Member) {
    scene.finish(member);
    assert_eq!((scene.count(Kind::Failed), scene.reruns()), (0, 0));
}

#[test]
#[ignore = "long"]
fn moving_leaders() {
    let mut scene = Scene::new(*CLUSTER);
    let member = scene.member("only");
    let member = warm_up(&mut scene, member);
    for _ in 0..2 {
        scene.while_ahead(&member, |scene| {
            for partition in 0..OUTPUT_PARTITIONS {
                CLUSTER.move_leader(&scene.out, partition);
            }
        });
    }
    scene.finish(member);
    scene.assert_only_bad_failed();
}

#[derive(Clone, Copy, Debug)]
enum Loss {
    /// The connection closes at a Produce request or response.
    Connection(Direction),
    /// The broker stores a batch, and reports a timeout.
    Acknowledgement,
    /// The broker returns a retriable error.
    Write,
}

#[test]
#[ignore = "long"]
fn lost_connections() {
    const TIMES: usize = 6;
    let losses = [
        Loss::Connection(Direction::Requests),
        Loss::Connection(Direction::Responses),
        Loss::Acknowledgement,
        Loss::Write,
    ];
    for_each_case(losses, |loss| {
        let mut scene = Scene::new(*CLUSTER);
        let member = scene.member("only");
        let member = warm_up(&mut scene, member);
        scene.while_ahead(&member, |Scene { proxy, out, .. }| match loss {
            Loss::Connection(at) => (0..TIMES).for_each(|_| proxy.reset_at(at, PRODUCE, Some(out))),
            Loss::Acknowledgement => proxy.fail_acks(out, TIMES),
            Loss::Write => proxy.reject_writes(out, TIMES),
        });
        run_rounds_until(&mut scene, "all losses", |Scene { proxy, .. }| {
            !proxy.has_pending_faults() && proxy.has_rejected_writes()
        });
        scene.finish(member);
        scene.assert_only_bad_failed();
    });
}

#[test]
#[ignore = "long"]
fn quota() {
    let (mut scene, client_id) = (Scene::new(*CLUSTER), CLUSTER.unique("throttled"));
    CLUSTER.set_quota(&client_id, "producer_byte_rate", 5_000.0);
    // One large output exceeds what the quota allows in its window of 11 s, however slow the machine is.
    let member = scene.member_with("only", |out, record| {
        let length = if is_bad(record) { 60_000 } else { 0 };
        output(out, record).header("noise", noise(record.offset() as u64, length))
    });
    let member = member.property("client.id", &client_id);
    let member = warm_up(&mut scene, member);
    wait::until("the throttle time", WAIT_TIMEOUT, || {
        (metric(&member, metrics::CLIENT_THROTTLED) > 0.0).then_some(())
    });
    finish_without_failure(&mut scene, member);
}

#[test]
#[ignore = "long"]
fn added_partitions_are_used() {
    let mut scene = Scene::new(*CLUSTER);
    let member = scene.member_with("only", output);
    let member = warm_up(&mut scene, member);
    scene.while_ahead(&member, |scene| CLUSTER.add_partitions(&scene.out, 7));
    run_rounds_until(&mut scene, "an output in a new partition", |scene| {
        let ends = CLUSTER.end_offsets(&scene.out);
        ends[OUTPUT_PARTITIONS as usize..]
            .iter()
            .any(|end| *end > 0)
    });
    finish_without_failure(&mut scene, member);
}

/// librdkafka refreshes its metadata from its start on, and Keyway from a topic's first output on.
#[test]
fn transaction_places_outputs_with_and_without_headers_alike() {
    const REFRESH: Duration = Duration::from_secs(6);
    let mut scene = Scene::new(Cluster::start());
    let other = scene.cluster.unique("other");
    scene.cluster.create_topic(&other, 1, &[]);
    let member = scene.member_with("only", move |topic, record| match record.offset() {
        offset if offset < (ROUND / INPUT_PARTITIONS) as i64 => output(&other, record),
        offset if offset % 7 == 0 => output(topic, record).header("name", "value"),
        _ => output(topic, record),
    });
    let mode = CommitMode::Transactional(Duration::from_millis(100));
    let refresh = REFRESH.as_millis().to_string();
    let member = member
        .property("topic.metadata.refresh.interval.ms", &refresh)
        .with(move |builder| builder.commit_mode(mode))
        .start();
    let commit_round = |scene: &mut Scene<'_>| {
        scene.feed();
        scene.world.until_committed(scene.records());
    };
    commit_round(&mut scene);
    thread::sleep(REFRESH / 2);
    commit_round(&mut scene);
    scene.cluster.add_partitions(&scene.out, 7);
    wait::until("an output in a new partition", WAIT_TIMEOUT, || {
        commit_round(&mut scene);
        let ends = scene.cluster.end_offsets(&scene.out);
        let added = &ends[OUTPUT_PARTITIONS as usize..];
        added.iter().any(|end| *end > 0).then_some(())
    });
    commit_round(&mut scene);
    member.end();

    let mut partitions = BTreeMap::<_, BTreeMap<_, _>>::new();
    for output in scene.cluster.read(&scene.out) {
        let value = String::from_utf8(output.value.expect("a value")).expect("text");
        let source: Source = value.parse().expect("a source");
        partitions
            .entry(output.key)
            .or_default()
            .insert(source.input, output.partition);
    }
    assert_eq!(partitions.len(), KEYS);
    for (key, partitions) in partitions {
        let mut partitions = Vec::from_iter(partitions.into_values());
        partitions.dedup();
        assert!(partitions.len() <= 2, "{key:?} goes to {partitions:?}");
    }
}

/// A key's later outputs go to its new partition while an earlier one, which will be rejected, waits in its old partition.
#[test]
#[ignore = "long"]
fn added_partitions_beside_rejections() {
    let mut scene = Scene::new(*CLUSTER);
    scene.proxy.allow_overtaking();
    let member = scene.member_with("only", rejected_once);
    let member = warm_up(&mut scene, member);
    scene.while_ahead(&member, |scene| {
        CLUSTER.add_partitions(&scene.out, 7);
        let responses = || scene.proxy.responses(METADATA).iter().sum::<usize>();
        let before = responses();
        wait::until("several refreshes by each client", WAIT_TIMEOUT, || {
            count::at_least(responses(), before + 12).then_some(())
        });
        scene.feed();
        member.until("outputs behind the refresh", |status| {
            count::at_least(status.sending, 2 * ROUND)
        });
    });
    scene.finish(member);
    scene.assert_only_bad_failed();
}

/// The new topic has other leaders, and as many partitions or fewer. It gets all outputs that the old one did not acknowledge.
#[test]
#[ignore = "long"]
fn recreated_topic() {
    for_each_case([&[2, 3, 1, 2][..], &[2, 3, 1]], |leaders| {
        let mut scene = Scene::without_output_topic(*CLUSTER, *CLUSTER);
        CLUSTER.create_topic_led_by(&scene.out, &[1, 2, 3, 1]);
        let member = scene.member_with("only", output);
        let member = member.property("topic.metadata.refresh.interval.ms", "300000");
        let member = warm_up(&mut scene, member);
        scene.inputs.clear();
        scene.while_ahead(&member, |scene| {
            CLUSTER.delete_topic(&scene.out);
            // Each node has applied the deletion once it serves a new partition.
            CLUSTER.create_topic_led_by(&scene.out, leaders);
        });
        scene.feed();
        scene.finish(member);
        let failed = scene.failed();
        assert!(failed.len() <= KEYS, "more than one of a key: {failed:?}");
    });
}

/// One broker is killed. Replicated partitions fail over, and one without another replica has no leader until it is back.
#[test]
#[ignore = "long"]
fn killed_broker_stalls_no_other_partition() {
    const KILLED: usize = 3;
    let cluster = Cluster::with(Config {
        nodes: 3,
        ..Config::default()
    });
    let mut replicated = Scene::new(&cluster);
    let [mut keyed, mut keyless] = [(); 2].map(|()| {
        let scene = Scene::without_output_topic(&cluster, &cluster);
        cluster.create_unreplicated_topic(&scene.out, &[KILLED as i32, 1, 2, 1]);
        scene
    });
    let failing_over = replicated.member("only");
    let failing_over = warm_up(&mut replicated, failing_over);
    let stalled = keyed.member_with("only", large_in_partition_0);
    let stalled = warm_up(&mut keyed, stalled);

    replicated.while_ahead(&failing_over, |_| cluster.kill_node(KILLED));
    wait::until("a partition without a leader", WAIT_TIMEOUT, || {
        let has_leader = |partition| cluster.leader(&keyless.out, partition).is_some();
        (has_leader(1) && !has_leader(0)).then_some(())
    });
    replicated.run_round();
    // A quarter of the keys are stalled. In the second round they already have their share of the budget.
    for round in 1..=2 {
        keyed.feed();
        stalled.until("the other partitions' outputs", |status| {
            count::exactly(status.completed, ROUND + round * ROUND * 3 / 4)
        });
    }
    let spreading = keyless.member_with("only", keyless_output);
    let spreading = warm_up(&mut keyless, spreading);
    keyless.end(spreading);

    cluster.start_node(KILLED);
    replicated.finish(failing_over);
    replicated.assert_only_bad_failed();
    finish_without_failure(&mut keyed, stalled);
    assert_eq!(cluster.end_offsets(&keyless.out)[0], 0);
}

/// One round's outputs for partition 0 exceed the default budget for outputs, 16 MiB.
fn large_in_partition_0(topic: &str, record: &Record) -> Output {
    let partition = key_number(record) % OUTPUT_PARTITIONS;
    let padding = vec![0; if partition == 0 { 70_000 } else { 0 }];
    let output = output(topic, record).partition(partition);
    output.header("padding", padding)
}

#[test]
#[ignore = "long"]
fn null_keys_spread() {
    let mut scene = Scene::new(*CLUSTER);
    let member = scene.member_with("only", keyless_output).start();
    run_rounds_until(&mut scene, "an output in each partition", |scene| {
        CLUSTER.end_offsets(&scene.out).iter().all(|end| *end > 0)
    });
    scene.end(member);
    assert_eq!(CLUSTER.read(&scene.out).len(), scene.records());
}
