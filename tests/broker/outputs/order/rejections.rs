//! Outputs that are rejected, one by one or with their whole topic.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};

use keyway::{Builder, Causal, KeySelector, Outcome, Output, Record, RiderState, Tenants, Update};
use keyway_causal::sections_of;
use keyway_offsets::{DEFAULT_MAX_WINDOW, Offset};
use keyway_tests::cluster::{Cluster, READER, Resource};
use keyway_tests::event_log::Kind;
use keyway_tests::world::{Member, WAIT_TIMEOUT, progress};
use keyway_tests::{count, wait};

use super::scene::{
    INPUT_PARTITIONS, KEYS, LIMITS, OUTPUT_PARTITIONS, Scene, YEAR_2100, is_bad, is_spoiled,
    key_number, keyless_output, noise, output, rejected_once,
};
use super::{CLUSTER, for_each_case};

#[derive(Clone, Copy, Debug, PartialEq)]
enum Rejection {
    TooLarge,
    Timestamp,
    /// On a compacted topic.
    NullKey,
    UnknownPartition,
}

/// Which attempts at a bad record are rejected.
#[derive(Clone, Copy, Debug, PartialEq)]
enum Attempts {
    First,
    /// It becomes a dead letter.
    All,
}

impl Rejection {
    fn output(self, topic: &str, record: &Record, is_rejected: bool) -> Output {
        let healthy = output(topic, record);
        // Without a key, only an explicit partition keeps an output beside the others of its record's key.
        let partition = key_number(record) % OUTPUT_PARTITIONS;
        match (self, is_rejected) {
            (Self::NullKey, false) => healthy.partition(partition),
            (Self::NullKey, true) => keyless_output(topic, record).partition(partition),
            (_, false) => healthy,
            (Self::TooLarge, true) => healthy.value(noise(1, 110_000)),
            (Self::Timestamp, true) => healthy.timestamp(YEAR_2100),
            (Self::UnknownPartition, true) => healthy.partition(99),
        }
    }
}

/// Runs a backlog of two rounds, and asserts that the rejections cost the healthy records nothing but reruns.
fn run_backlog(scene: &mut Scene<'_>, configure: impl FnOnce(Builder) -> Builder + 'static) {
    scene.feed();
    scene.feed();
    let member = scene.member("only").with(configure).start();
    scene.finish(member);
    scene.assert_only_bad_failed();
    let finished = scene.count(Kind::Done) + scene.count(Kind::Dead);
    assert_eq!(finished, scene.records(), "each record finishes once");
    assert!(scene.reruns() > 0, "no key ran ahead of a rejection");
}

fn reject(cluster: &Cluster, (rejection, attempts): (Rejection, Attempts)) {
    let mut scene = Scene::without_output_topic(cluster, cluster);
    let compacted = (rejection == Rejection::NullKey).then_some(("cleanup.policy", "compact"));
    let config = Vec::from_iter(LIMITS.into_iter().chain(compacted));
    cluster.create_topic(&scene.out, OUTPUT_PARTITIONS, &config);
    let (is_rejected, dead): (fn(&Record) -> bool, _) = match attempts {
        Attempts::First => (is_spoiled, false),
        Attempts::All => (is_bad, true),
    };
    let out = scene.out.clone();
    run_backlog(&mut scene, move |builder| {
        builder.handler(move |record: &Record| rejection.output(&out, record, is_rejected(record)))
    });
    let dead_letters = if dead { scene.bad.len() } else { 0 };
    assert_eq!(scene.count(Kind::Dead), dead_letters);
}

// check: guarantee
#[test]
fn no_output_passes_a_rejected_one() {
    let cases = [
        (Rejection::TooLarge, Attempts::First),
        (Rejection::Timestamp, Attempts::All),
    ];
    for_each_case(cases, |case| reject(Cluster::start(), case));
}

#[test]
#[ignore = "long"]
fn each_kind() {
    use Rejection::{NullKey, Timestamp, TooLarge, UnknownPartition};
    let retried = [TooLarge, Timestamp, NullKey].map(|kind| (kind, Attempts::First));
    let dead = [TooLarge, Timestamp, NullKey, UnknownPartition].map(|kind| (kind, Attempts::All));
    for_each_case([&retried[..], &dead].concat(), |case| {
        reject(*CLUSTER, case);
    });
}

/// The topic that rejects nothing gets a repeated suffix.
#[test]
#[ignore = "long"]
fn two_topics() {
    let (mut scene, other) = (Scene::new(*CLUSTER), CLUSTER.unique("other"));
    CLUSTER.create_topic(&other, 3, &[]);
    let to = [other.clone(), scene.out.clone()];
    run_backlog(&mut scene, |builder| {
        builder.handler(move |it: &Record| vec![output(&to[0], it), rejected_once(&to[1], it)])
    });
    assert!(scene.assert_order(&other).repeated >= scene.bad.len());
}

/// Counts a partition's complete records.
#[derive(Clone)]
struct Count(i64);

impl RiderState for Count {
    type Update = ();

    fn apply(&mut self, (): &()) {
        self.0 += 1;
    }

    fn encode(&self, _max_bytes: usize) -> Option<Vec<u8>> {
        Some(self.0.to_be_bytes().to_vec())
    }
}

#[derive(Clone, Copy, Debug, PartialEq)]
enum Feature {
    Async,
    Batches,
    SameLaneBatches,
    RiderState,
    Causal,
    WriteTo,
}

impl Feature {
    fn configure(self, builder: Builder, out: Arc<str>) -> Builder {
        let handle = move |record: &Record| rejected_once(&out, record);
        match self {
            Self::Async => builder.async_handler(move |record| std::future::ready(handle(&record))),
            Self::Batches | Self::SameLaneBatches => builder
                .batch_handler(move |batch: Vec<Record>| {
                    Vec::from_iter(batch.iter().map(|record| Outcome::from(handle(record))))
                })
                .batch_same_lane(self == Self::SameLaneBatches),
            Self::RiderState => builder
                .rider_state(|_| Count(0))
                .handler(move |it: &Record| Outcome::SendWith(vec![handle(it)], Update::new(()))),
            Self::Causal => builder.causal(Causal::default().dead_letters_settle()),
            Self::WriteTo => builder,
        }
    }
}

#[test]
#[ignore = "long"]
fn beside_other_features() {
    use Feature::{Async, Batches, Causal, RiderState, SameLaneBatches, WriteTo};
    let features = [Async, Batches, SameLaneBatches, RiderState, Causal, WriteTo];
    for_each_case(features, |feature| {
        let inputs = match feature {
            WriteTo => Cluster::start(),
            _ => *CLUSTER,
        };
        let mut scene = Scene::without_output_topic(inputs, *CLUSTER);
        CLUSTER.create_topic(&scene.out, OUTPUT_PARTITIONS, &LIMITS);
        let out = scene.out.as_str().into();
        run_backlog(&mut scene, move |builder| feature.configure(builder, out));
        assert_eq!(scene.count(Kind::Dead), 0);
        if feature == RiderState {
            for commit in scene.world.committed() {
                let offset = Offset::new(commit.offset).expect("an offset");
                let rider = keyway::rider::read(offset, &commit.metadata, DEFAULT_MAX_WINDOW).rider;
                let (count, once_each) = (sections_of(&rider).application, commit.offset);
                assert_eq!(count.bytes(), Some(&once_each.to_be_bytes()[..]));
            }
        }
    });
}

/// One record's output is rejected until its lane is deferred. The lane then catches up through further rejections.
#[test]
#[ignore = "long"]
fn beside_key_isolation_and_tenants() {
    let tenants = Tenants::by(KeySelector::KeyPrefix("/".into()));
    for_each_case([None, Some(tenants)], |tenants| {
        let mut scene = Scene::new(*CLUSTER);
        scene.feed();
        scene.feed();
        let stuck = *scene.bad.first().expect("a bad record");
        let is_healed = Arc::new(AtomicBool::new(false));
        let healed = Arc::clone(&is_healed);
        let member = scene.member_with("only", move |out, record| {
            let is_stuck = (record.partition(), record.offset()) == stuck && !healed.load(Relaxed);
            Rejection::Timestamp.output(out, record, is_stuck || is_spoiled(record))
        });
        let member = member.with(|builder| match tenants {
            Some(tenants) => builder.partition_buffer(200).tenants(tenants),
            None => builder.partition_buffer(200).defer_keys(true),
        });
        let member = member.start();
        wait::until("a commit with a deferred lane", WAIT_TIMEOUT, || {
            let commit = scene.world.committed().into_iter().nth(stuck.0 as usize)?;
            let end = scene.records() / INPUT_PARTITIONS;
            let progress = (commit.offset >= 0).then(|| progress(&commit))?;
            let is_read = count::exactly(progress.map().base().get(), end);
            (is_read && !progress.key_offsets().is_empty()).then_some(())
        });
        is_healed.store(true, Relaxed);
        scene.finish(member);
        scene.assert_only_bad_failed();
        assert!(scene.reruns() > 0, "no key ran ahead of a rejection");
    });
}

/// Waits until this many records have each failed twice.
fn until_retried(scene: &Scene<'_>, records: usize) {
    wait::until("a retry of each blocked key", WAIT_TIMEOUT, || {
        let retried = scene.events(|event| event.kind == Kind::Failed && event.attempt > 1);
        count::at_least(BTreeSet::from_iter(retried).len(), records).then_some(())
    });
}

/// Finishes a scene in which this many keys were blocked, and asserts that only one record of each has used attempts.
fn finish_unblocked(scene: &mut Scene<'_>, member: Member, blocked_keys: usize) {
    assert_eq!(scene.finish(member).repeated, 0);
    assert_eq!(scene.failed().len(), blocked_keys, "{:?}", scene.failed());
}

#[test]
#[ignore = "long"]
fn missing_topic_repeats_few_calls() {
    let mut scene = Scene::without_output_topic(*CLUSTER, *CLUSTER);
    scene.feed();
    let member = scene.member_with("only", output).start();
    until_retried(&scene, KEYS);
    let started = scene.records_with(Kind::Start).len();
    CLUSTER.create_topic(&scene.out, OUTPUT_PARTITIONS, &[]);
    finish_unblocked(&mut scene, member, KEYS);
    assert_eq!((started, scene.reruns()), (KEYS, 0));
}

#[test]
#[ignore = "long"]
fn revoked_acl_repeats_few_calls() {
    let mut scene = Scene::new(*CLUSTER);
    let out = scene.out.clone();
    // The first ACL keeps the topic closed to others once the second is revoked.
    CLUSTER.grant(Resource::OutputTopic(&out));
    CLUSTER.grant(Resource::Topic(&out));
    let member = READER.iter().fold(
        scene.member_with("only", output),
        |member, (name, value)| member.property(name, value),
    );
    let member = member.start();
    scene.run_round();
    scene.while_ahead(&member, |_| {
        CLUSTER.revoke(Resource::OutputTopic(&out));
        // A node has applied the change once it serves a later topic.
        CLUSTER.create_topic_led_by(&CLUSTER.unique("later"), &[1, 2, 3]);
    });
    until_retried(&scene, KEYS);
    let (reruns, failed) = (scene.reruns(), scene.count(Kind::Failed));
    wait::until("further retries", WAIT_TIMEOUT, || {
        count::at_least(scene.count(Kind::Failed), failed + 3 * KEYS).then_some(())
    });
    // One call of each key may be in flight.
    let further_reruns = scene.reruns().saturating_sub(reruns + KEYS);
    CLUSTER.grant(Resource::OutputTopic(&out));
    finish_unblocked(&mut scene, member, KEYS);
    assert_eq!(further_reruns, 0, "keys ran ahead of a rejected topic");
}

/// Each key names its own partition, and half of those are added late.
#[test]
#[ignore = "long"]
fn unknown_partition_blocks_only_its_keys() {
    let mut scene = Scene::new(*CLUSTER);
    scene.feed();
    let member = scene.member_with("only", |out, it| output(out, it).partition(key_number(it)));
    let member = member.start();
    until_retried(&scene, KEYS / 2);
    member.until_completed(scene.records() / 2);
    CLUSTER.add_partitions(&scene.out, KEYS as i32);
    finish_unblocked(&mut scene, member, KEYS / 2);
}
