//! A group whose members copy each record to an output topic. The first member reaches the brokers through a proxy.

use std::collections::BTreeMap;
use std::time::Duration;

use keyway::{Output, Record};
use keyway_tests::cluster::Cluster;
use keyway_tests::proxy::Proxy;
use keyway_tests::world::{Member, MemberBuilder, Protocol, WAIT_TIMEOUT, World};
use keyway_tests::{count, wait};

pub(super) const PARTITIONS: usize = 4;
pub(super) const KEYS: usize = 20;

pub(super) const REVOKE_WAIT: Duration = Duration::from_secs(2);

pub(super) struct Case<'c> {
    pub(super) world: World<'c>,
    pub(super) proxy: Proxy,
    output_topic: String,
    protocol: Protocol,
    /// The number of records of each key. Their values count from zero.
    versions: usize,
}

impl<'c> Case<'c> {
    /// The output topic accepts writes only while all brokers are in sync.
    pub(super) fn new(cluster: &'c Cluster, protocol: Protocol) -> Self {
        let output_topic = cluster.unique("out");
        let nodes = cluster.bootstrap().split(',').count().to_string();
        cluster.create_topic(&output_topic, 3, &[("min.insync.replicas", &nodes)]);
        Self {
            world: World::on(cluster, PARTITIONS as i32, &[]),
            proxy: Proxy::start(cluster),
            output_topic,
            protocol,
            versions: 0,
        }
    }

    pub(super) fn member(&self, name: &str) -> MemberBuilder {
        let topic = self.output_topic.clone();
        let member = self.world.member(name).protocol(self.protocol);
        member
            .property("reconnect.backoff.max.ms", "1000")
            .property("fetch.wait.max.ms", "500")
            .property("topic.metadata.refresh.interval.ms", "300000")
            .with(move |builder| {
                builder
                    .revoke_wait(REVOKE_WAIT)
                    .handler(move |record: &Record| Output::copy_of(record, topic.as_str()))
            })
    }

    /// Starts the first member, and waits until it has committed a record of each key.
    pub(super) fn start_first(
        &mut self,
        configure: impl FnOnce(MemberBuilder) -> MemberBuilder,
    ) -> Member {
        let first = self
            .member("first")
            .property("bootstrap.servers", &self.proxy.address());
        let first = configure(first).start();
        self.produce(1);
        self.until_committed();
        first
    }

    /// Produces this many more records of each key.
    pub(super) fn produce(&mut self, versions: usize) {
        let numbers = self.versions * KEYS..(self.versions + versions) * KEYS;
        self.world.produce(numbers.map(|number| {
            let (key, version) = (number % KEYS, number / KEYS);
            let partition = (key % PARTITIONS) as i32;
            (Some(partition), Some(key.to_string()), version.to_string())
        }));
        self.versions += versions;
    }

    fn until_committed(&self) {
        wait::until("a commit of all records", WAIT_TIMEOUT, || {
            let commits = self.world.committed();
            let committed: i64 = commits.iter().map(|commit| commit.offset).sum();
            count::exactly(committed, (self.versions * KEYS) as i64).then_some(())
        });
    }

    /// Ends the outage, and returns the versions of each key in the order of the output topic.
    pub(super) fn finish(
        &self,
        members: impl IntoIterator<Item = Member>,
    ) -> BTreeMap<usize, Vec<usize>> {
        self.proxy.set_outage(None);
        self.until_committed();
        // A graceful stop waits for all outputs in flight, also for those of former assignments.
        for member in members {
            member.stop(WAIT_TIMEOUT / 2);
            member.join();
        }
        let number = |bytes: Option<Vec<u8>>| {
            let text = String::from_utf8(bytes.expect("not null")).expect("text");
            text.parse::<usize>().expect("a number")
        };
        let mut by_key = BTreeMap::<_, Vec<_>>::new();
        for output in self.world.cluster.read(&self.output_topic) {
            by_key
                .entry(number(output.key))
                .or_default()
                .push(number(output.value));
        }
        assert_eq!(by_key.len(), KEYS);
        by_key
    }

    /// Returns a key's versions without a duplicate.
    pub(super) fn all_versions(&self) -> Vec<usize> {
        (0..self.versions).collect()
    }
}
