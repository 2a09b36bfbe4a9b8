//! Causal groups whose commits come near the coordinator's limit for one request.
//!
//! In each partition the first record is stuck and the second is done, so each commit has a hole map and a rider state.

use std::collections::BTreeSet;
use std::sync::{Arc, Mutex};

use keyway::offsets::{DEFAULT_MAX_WINDOW, Offset};
use keyway::{
    Assigned, Engine, Keyway, Retry, Rider, RiderState, StartAt, TopicPartition, TroubleKind,
};
use keyway_causal::sections_of;
use keyway_rider::descriptor::StateDescriptor;
use keyway_tests::cluster::Config;
use keyway_tests::{released, telemetry};

use super::*;

/// A step may have to assign and restore over a thousand partitions.
const WAIT_TIMEOUT: Duration = Duration::from_secs(240);

/// The number of done records, repeated to fill a rider.
#[derive(Clone)]
struct Count {
    done: u8,
    bytes: usize,
}

impl RiderState for Count {
    type Update = ();

    fn apply(&mut self, (): &()) {
        self.done += 1;
    }

    fn encode(&self, _: usize) -> Option<Vec<u8>> {
        Some(vec![self.done; self.bytes])
    }
}

struct Wide<'c> {
    cluster: &'c Cluster,
    group: String,
    topics: Vec<String>,
    partitions: i32,
    rider_bytes: usize,
    /// True if the counts come from a supplier, instead of a rider state.
    has_supplier: bool,
}

/// One partition's commit.
struct Stored {
    topic: String,
    bytes: usize,
    has_map: bool,
    count: Option<u8>,
    descriptor: StateDescriptor,
}

impl<'c> Wide<'c> {
    fn new(cluster: &'c Cluster, topics: usize, partitions: i32, rider_bytes: usize) -> Self {
        telemetry::keep();
        let group = cluster.unique("wide");
        let topics = Vec::from_iter((0..topics).map(|number| format!("{group}.{number}")));
        crate::in_parallel(topics.chunks(topics.len().div_ceil(20)), |topics| {
            topics
                .iter()
                .for_each(|topic| cluster.create_topic(topic, partitions, &[]));
        });
        Self {
            cluster,
            group,
            topics,
            partitions,
            rider_bytes,
            has_supplier: false,
        }
    }

    fn total(&self) -> usize {
        self.topics.len() * self.partitions as usize
    }

    fn post(&self, topics: &[String]) {
        crate::in_parallel(topics.chunks(topics.len().div_ceil(20)), |topics| {
            for topic in topics {
                let records = (0..self.partitions)
                    .flat_map(|number| ["stuck", "fine"].map(|key| (Some(number), Some(key), key)));
                self.cluster.produce(topic, records);
            }
        });
    }

    /// Returns a member, and the counts that it has restored.
    fn start(&self, mode: CommitMode) -> (Engine, Arc<Mutex<Vec<Option<u8>>>>) {
        let (restored, bytes) = (Arc::new(Mutex::new(Vec::new())), self.rider_bytes);
        let journal = Arc::clone(&restored);
        let done = Arc::new(Mutex::new(BTreeSet::new()));
        let handled = Arc::clone(&done);
        let builder = Keyway::builder(self.cluster.client())
            .group(&self.group)
            .topics(&self.topics)
            .start_at(StartAt::Earliest)
            .commit_mode(mode)
            .revoke_wait(Duration::from_secs(120))
            .retry(Retry::every(Duration::from_secs(3_600)))
            .causal(Causal::default())
            .on_assigned(move |it| {
                journal
                    .lock()
                    .expect("no panic")
                    .push(first_byte(&it.rider));
            })
            .handler(move |record: &Record| match record.key() {
                Some(b"stuck") => Outcome::Failed("stuck".into()),
                _ => {
                    let partition = TopicPartition::new(record.topic(), record.partition());
                    handled.lock().expect("no panic").insert(partition);
                    Outcome::done_with(())
                }
            });
        let builder = if self.has_supplier {
            builder.rider(move |commit| {
                let is_done = done.lock().expect("no panic").contains(&commit.partition);
                Some(vec![
                    first_byte(&commit.rider)
                        .unwrap_or(0)
                        .max(is_done.into());
                    bytes
                ])
            })
        } else {
            builder.rider_state(move |assigned: &Assigned| Count {
                done: first_byte(&assigned.rider).unwrap_or(0),
                bytes,
            })
        };
        let engine = builder.build().expect("valid").start().expect("it starts");
        (engine, restored)
    }

    fn stored(&self) -> Vec<Stored> {
        let commits = self
            .cluster
            .committed_in(&self.group, &self.topics, self.partitions);
        let read = commits.into_iter().map(|(topic, commit)| {
            let offset = Offset::new(commit.offset).expect("an offset");
            let read = keyway_rider::read(offset, &commit.metadata, DEFAULT_MAX_WINDOW);
            Stored {
                topic,
                bytes: commit.metadata.len(),
                has_map: read.map.is_ok_and(|it| !it.map.is_caught_up()),
                count: first_byte(&sections_of(&read.rider).application),
                descriptor: StateDescriptor::of(&read.rider),
            }
        });
        read.collect()
    }

    fn until_stored(&self, count: usize, condition: impl Fn(&Stored) -> bool) {
        wait::until("the commits", WAIT_TIMEOUT, || {
            count::exactly(
                self.stored().iter().filter(|it| condition(it)).count(),
                count,
            )
            .then_some(())
        });
    }

    /// Checks that a new member restores every state, repeats nothing, and keeps all as it rewrites the descriptors.
    fn assert_restart_keeps_all(&self, mode: CommitMode) {
        let writer = |stored: &Stored| stored.descriptor.gated.as_ref().map(|it| it.writer);
        let earlier = BTreeSet::from_iter(self.stored().iter().map(writer).chain([None]));
        let (engine, restored) = self.start(mode);
        self.until_stored(self.total(), |it| !earlier.contains(&writer(it)));
        let status = engine.status();
        stop(engine);
        // A plain producer wrote the records, and half of them are stuck.
        let expected = [TroubleKind::NoStamps, TroubleKind::KeyFails];
        let mut troubles = status.troubles.iter();
        assert_eq!(troubles.find(|it| !expected.contains(&it.kind)), None);
        assert_eq!(status.completed, 0);
        assert_eq!(
            *restored.lock().expect("no panic"),
            vec![Some(1); self.total()]
        );
        assert!(self.stored().iter().all(is_counted));
    }

    fn total_bytes(&self) -> usize {
        self.stored().iter().map(|it| it.bytes).sum()
    }

    /// Runs the last release until it has stored what a member with the rider state would.
    fn run_last_release(&self) {
        let handler = r#"exec:while read -r line; do case $line in
            *stuck*) echo '{"offset":0,"outcome":"retry"}';; *) echo '{"offset":1,"outcome":"done"}';; esac; done"#;
        let (topics, rider) = (self.topics.join(","), "01".repeat(self.rider_bytes));
        let mut arguments = vec![
            "run",
            "--causal",
            "--brokers",
            self.cluster.bootstrap(),
            "--group",
            &self.group,
        ];
        arguments.extend([
            "--topic",
            &topics,
            "--rider-hex",
            &rider,
            "--handler",
            handler,
        ]);
        arguments.extend(["--concurrency", "2", "--circuit", "off"]);
        let old = command::Running::program(released::LAST.keyway(), &arguments);
        self.until_stored(self.total(), is_counted);
        old.signal("TERM");
        assert!(old.join(WAIT_TIMEOUT).success());
    }
}

fn first_byte(rider: &Rider) -> Option<u8> {
    rider.bytes().map(|bytes| bytes[0])
}

fn is_counted(stored: &Stored) -> bool {
    stored.has_map && stored.count == Some(1)
}

fn stop(engine: Engine) {
    engine.stop(WAIT_TIMEOUT);
    engine.wait().expect("a graceful shutdown");
}

fn assert_upgrade_keeps_all(topics: usize, partitions: i32, listing_topics: usize) {
    let cluster = Cluster::with(Config::default());
    let wide = Wide::new(&cluster, topics, partitions, 1);
    wide.post(&wide.topics);
    wide.run_last_release();
    let released_bytes = wide.total_bytes();
    for mode in [
        crate::COMMIT_MODES[0],
        crate::COMMIT_MODES[0],
        crate::COMMIT_MODES[1],
    ] {
        wide.assert_restart_keeps_all(mode);
        let ratio = wide.total_bytes() as f64 / released_bytes as f64;
        println!(
            "{topics} topics of {partitions}: commits are {ratio:.2} times those of the last release"
        );
        assert!(ratio <= 1.25);
        let listing = wide
            .stored()
            .into_iter()
            .filter(|it| it.descriptor.has_topic_list());
        assert_eq!(
            BTreeSet::from_iter(listing.map(|it| it.topic)).len(),
            listing_topics
        );
    }
}

#[test]
#[ignore = "brokers, large"]
fn many_partitions_keep_their_states() {
    assert_upgrade_keeps_all(100, 14, 2);
}

/// No commit has space for this list.
#[test]
#[ignore = "brokers, large"]
fn thousand_topics_keep_their_states() {
    assert_upgrade_keeps_all(1_000, 1, 0);
}

fn with_small_requests() -> Cluster {
    Cluster::with(Config {
        properties: &[("message.max.bytes", "60000")],
        ..Config::default()
    })
}

/// The lists take 58 kB, so each partition has one, and they alone fill a request.
#[test]
#[ignore = "brokers"]
fn topic_lists_yield_first() {
    let cluster = with_small_requests();
    let wide = Wide::new(&cluster, 60, 4, 1);
    wide.post(&wide.topics);
    let (engine, _) = wide.start(crate::COMMIT_MODES[0]);
    wide.until_stored(wide.total(), is_counted);
    assert!(!has_lost_riders(&engine));
    stop(engine);
    wide.assert_restart_keeps_all(crate::COMMIT_MODES[0]);
}

fn has_lost_riders(engine: &Engine) -> bool {
    let status = engine.status();
    status
        .troubles
        .iter()
        .any(|it| it.kind == TroubleKind::CommitTooLarge)
}

#[test]
#[ignore = "brokers"]
fn no_state_is_dropped_for_a_request() {
    let cluster = with_small_requests();
    let wide = Wide::new(&cluster, 6, 10, 2_000);
    wide.post(&wide.topics);
    let (engine, _) = wide.start(crate::COMMIT_MODES[0]);
    wait::until("the remedy", WAIT_TIMEOUT, || {
        let logged = telemetry::logged(&["WARN", &wide.group, "max.message.bytes"]);
        (!logged.is_empty()).then_some(())
    });
    assert!(!has_lost_riders(&engine));
    assert!(wide.stored().iter().all(|it| it.count.is_some()));
    engine.abandon();
}

/// All riders together exceed a request. The first commit has to store every shard at once, and later ones don't.
#[test]
#[ignore = "brokers"]
fn only_progress_needs_one_request() {
    let cluster = with_small_requests();
    let wide = Wide {
        has_supplier: true,
        ..Wide::new(&cluster, 6, 10, 2_000)
    };
    let (engine, _) = wide.start(crate::COMMIT_MODES[0]);
    wait::until("the trouble", WAIT_TIMEOUT, || {
        has_lost_riders(&engine).then_some(())
    });
    assert!(!telemetry::logged(&["WARN", &wide.group, "max.message.bytes"]).is_empty());
    // Idle partitions get their riders back.
    wide.until_stored(wide.total(), |it| it.count == Some(0));
    for (done, topic) in wide.topics.chunks(1).enumerate() {
        wide.post(topic);
        wide.until_stored((done + 1) * 10, is_counted);
    }
    stop(engine);
    wide.assert_restart_keeps_all(crate::COMMIT_MODES[0]);
}
