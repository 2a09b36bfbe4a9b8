//! One cell of the matrix: two exactly-once members, of which one is held in a phase while the cluster changes.

use std::collections::BTreeSet;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use keyway::{CommitMode, Output, Record, TopicPartition};
use keyway_tests::cluster::Cluster;
use keyway_tests::event_log::Kind;
use keyway_tests::proxy::{CONSUMER_GROUP_HEARTBEAT, METADATA, OFFSET_FETCH, Proxy, SYNC_GROUP};
use keyway_tests::world::{Member, Protocol, WAIT_TIMEOUT, World};
use keyway_tests::{count, wait};
use tokio::sync::watch;

const PARTITIONS: i32 = 4;
const NAMES: [&str; 2] = ["first", "second"];

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Phase {
    Joining,
    Restoring,
    Running,
    Revoking,
    Stopping,
}

impl Phase {
    pub(super) const ALL: [Self; 5] = [
        Self::Joining,
        Self::Restoring,
        Self::Running,
        Self::Revoking,
        Self::Stopping,
    ];
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Change {
    PartitionsAdded,
    /// A topic that the members name.
    TopicCreated,
    TopicDeleted,
    /// A topic that the members' pattern matches.
    TopicMatched,
    CoordinatorMoved,
}

/// The calls of both members.
#[derive(Default)]
struct Calls {
    is_held: watch::Sender<bool>,
    /// The records that have started while calls are held. None of them ends meanwhile, so a repeat is an overlap.
    held: Mutex<Vec<String>>,
}

impl Calls {
    async fn handle(self: Arc<Self>, record: Record, output: String) -> Output {
        let id = format!(
            "{}/{}/{}",
            record.topic(),
            record.partition(),
            record.offset()
        );
        let mut is_held = self.is_held.subscribe();
        if *is_held.borrow() {
            self.held
                .lock()
                .expect("an unpoisoned lock")
                .push(id.clone());
        }
        drop(is_held.wait_for(|is_held| !is_held).await);
        Output::to(output).key(id)
    }

    fn held(&self) -> Vec<String> {
        self.held.lock().expect("an unpoisoned lock").clone()
    }
}

pub(super) struct Case<'c> {
    world: World<'c>,
    protocol: Protocol,
    phase: Phase,
    change: Change,
    /// The topic that is created or deleted.
    other: String,
    output: String,
    /// The subscribed topics that exist, with their partition counts.
    topics: Vec<(String, i32)>,
    members: Vec<Member>,
    proxies: [Proxy; 2],
    calls: Arc<Calls>,
    produced: BTreeSet<String>,
}

impl<'c> Case<'c> {
    pub(super) fn new(
        cluster: &'c Cluster,
        protocol: Protocol,
        phase: Phase,
        change: Change,
    ) -> Self {
        let world = World::on(cluster, PARTITIONS, &[]);
        Self {
            other: format!("{}.other", world.topic),
            output: cluster.unique("out"),
            topics: vec![(world.topic.clone(), PARTITIONS)],
            world,
            protocol,
            phase,
            change,
            members: Vec::new(),
            proxies: NAMES.map(|_| Proxy::start(cluster)),
            calls: Arc::default(),
            produced: BTreeSet::new(),
        }
    }

    pub(super) fn name(&self) -> String {
        format!("{}, {:?}, {:?}", self.protocol, self.phase, self.change)
    }

    /// Starts the first member, and lets it commit records of each partition.
    pub(super) fn start(&mut self) {
        self.world.cluster.create_topic(&self.output, 1, &[]);
        if self.change == Change::TopicDeleted {
            self.create_other_topic();
        }
        self.add_member();
        self.produce_and_commit();
    }

    pub(super) fn enter_phase(&mut self) {
        match self.phase {
            Phase::Joining if self.protocol == Protocol::Consumer => {
                self.add_member_until(CONSUMER_GROUP_HEARTBEAT);
            }
            Phase::Joining => self.add_member_until(SYNC_GROUP),
            Phase::Restoring if self.protocol == Protocol::Consumer => {
                // A heartbeat behind the held request would time out, and still reach the coordinator later. An
                // assignment in its response would be lost: `lost_assignment` tests that.
                self.proxies[1].allow_overtaking();
                self.add_member_until(OFFSET_FETCH);
            }
            Phase::Restoring => self.add_member_until(OFFSET_FETCH),
            Phase::Running => {
                self.add_member();
                self.until_one_owner_each();
                self.hold_calls();
            }
            Phase::Revoking => {
                self.hold_calls();
                self.add_member();
                self.world
                    .until("a revoke", |seen| seen.count(Kind::Revoked, NAMES[0]) > 0);
            }
            Phase::Stopping => {
                self.add_member();
                self.until_one_owner_each();
                self.hold_calls();
                self.members[0].stop(2 * WAIT_TIMEOUT);
            }
        }
    }

    /// Changes the cluster, and waits until both members have refreshed their metadata several times.
    pub(super) fn apply_change(&mut self) {
        match self.change {
            Change::PartitionsAdded => {
                self.topics[0].1 *= 2;
                self.world
                    .cluster
                    .add_partitions(&self.world.topic, self.topics[0].1);
            }
            Change::TopicCreated | Change::TopicMatched => self.create_other_topic(),
            Change::TopicDeleted => {
                self.topics.pop();
                self.world.cluster.delete_topic(&self.other);
            }
            // The cases share their coordinator, which has moved.
            Change::CoordinatorMoved => {}
        }
        let refreshes = || {
            self.proxies
                .each_ref()
                .map(|proxy| proxy.responses(METADATA).iter().sum::<usize>())
        };
        let before = refreshes();
        wait::until("metadata refreshes", WAIT_TIMEOUT, || {
            refreshes()
                .into_iter()
                .zip(before)
                .all(|(now, before)| count::at_least(now, before + 10))
                .then_some(())
        });
    }

    /// Ends the phase, hands all partitions to the second member, and checks the outputs.
    pub(super) fn finish(&mut self) {
        let held = self.calls.held();
        assert_eq!(
            BTreeSet::from_iter(&held).len(),
            held.len(),
            "calls overlap: {held:?}"
        );
        self.proxies[1].hold(None);
        self.calls.is_held.send_replace(false);
        if self.phase != Phase::Stopping {
            self.until_one_owner_each();
            self.produce_and_commit();
        }
        self.stop_member();
        self.until_one_owner_each();
        self.produce_and_commit();
        self.stop_member();
        let outputs = self.world.cluster.read(&self.output).into_iter();
        let mut keys =
            Vec::from_iter(outputs.filter_map(|output| String::from_utf8(output.key?).ok()));
        keys.sort();
        assert_eq!(keys, Vec::from_iter(self.produced.clone()));
    }

    fn create_other_topic(&mut self) {
        self.world.cluster.create_topic(&self.other, 2, &[]);
        self.topics.push((self.other.clone(), 2));
    }

    fn add_member(&mut self) {
        let pattern = format!("^{}[.].*", self.world.topic);
        let topics: &[&str] = match self.change {
            Change::TopicCreated | Change::TopicDeleted => &[&self.world.topic, &self.other],
            Change::TopicMatched => &[&self.world.topic, &pattern],
            Change::PartitionsAdded | Change::CoordinatorMoved => &[&self.world.topic],
        };
        let (index, calls, output) = (
            self.members.len(),
            Arc::clone(&self.calls),
            self.output.clone(),
        );
        let member = self
            .world
            .member(NAMES[index])
            .topics(topics)
            .property("bootstrap.servers", &self.proxies[index].address())
            .property("session.timeout.ms", "60000")
            .property("topic.metadata.refresh.interval.ms", "500")
            .protocol(self.protocol)
            .with(move |builder| {
                builder
                    .commit_mode(CommitMode::Transactional(Duration::from_millis(100)))
                    .revoke_wait(WAIT_TIMEOUT)
                    .async_handler(move |record| Arc::clone(&calls).handle(record, output.clone()))
            });
        self.members.push(member.start());
    }

    /// Adds a member, and holds back its first request with this API key.
    fn add_member_until(&mut self, api_key: i16) {
        self.proxies[1].hold(Some(api_key));
        self.add_member();
        wait::until("the held request", WAIT_TIMEOUT, || {
            self.proxies[1].has_held().then_some(())
        });
    }

    fn stop_member(&mut self) {
        let member = self.members.remove(0);
        member.stop(WAIT_TIMEOUT);
        member.join();
    }

    /// Keeps one call of each partition of the main topic in flight.
    fn hold_calls(&mut self) {
        self.calls.is_held.send_replace(true);
        self.produce(&self.world.topic.clone(), PARTITIONS);
        wait::until("the held calls", WAIT_TIMEOUT, || {
            count::at_least(self.calls.held().len(), PARTITIONS).then_some(())
        });
    }

    /// Produces one record to each partition.
    fn produce(&mut self, topic: &str, partitions: i32) {
        let records = (0..partitions).map(|partition| (Some(partition), Some("key"), "value"));
        let produced = self.world.cluster.produce(topic, records).into_iter();
        self.produced
            .extend(produced.map(|at| format!("{topic}/{}/{}", at.partition, at.offset)));
    }

    fn produce_and_commit(&mut self) {
        for (topic, partitions) in self.topics.clone() {
            self.produce(&topic, partitions);
            let prefix = format!("{topic}/");
            let produced = self
                .produced
                .iter()
                .filter(|id| id.starts_with(&prefix))
                .count();
            wait::until("all records are committed", WAIT_TIMEOUT, || {
                let commits = self.world.cluster.committed(&self.world.group, &topic);
                let committed: i64 = commits.iter().map(|commit| commit.offset).sum();
                count::exactly(committed, produced).then_some(())
            });
        }
    }

    /// Waits until the members have equal shares, in which each partition appears once.
    fn until_one_owner_each(&self) {
        let all = self.topics.iter().flat_map(|(topic, count)| {
            (0..*count).map(|partition| TopicPartition::new(topic.as_str(), partition))
        });
        let all = Vec::from_iter(all);
        let share = |member: &Member| {
            assert_eq!(member.ended(), None);
            Vec::from_iter(
                member
                    .status()
                    .partitions
                    .iter()
                    .map(|part| part.partition.clone()),
            )
        };
        let shares = || Vec::from_iter(self.members.iter().map(share));
        let settled = wait::try_until(WAIT_TIMEOUT, || {
            let shares = shares();
            let mut owned = shares.concat();
            owned.sort();
            (owned == all && shares.iter().all(|share| share.len() == shares[0].len()))
                .then_some(())
        });
        let restoring = |member: &Member| member.status().restoring.clone();
        assert!(
            settled.is_some(),
            "the members own {:?}, and restore {:?}",
            shares(),
            Vec::from_iter(self.members.iter().map(restoring))
        );
    }
}
