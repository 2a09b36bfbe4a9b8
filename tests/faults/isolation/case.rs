//! Runs a test for several kinds of client at once, around one isolation of their coordinator.
//!
//! A client escapes by luck if it sends a Metadata request to another node, which no longer lists the isolated one. Admin
//! requests go to a random node, and later requests follow them. To make that luck rare, a proxy sends them to the coordinator.

use std::fmt;

use keyway_tests::cluster::{Cluster, TRANSACTION_LOG_PARTITIONS, use_default_group_timeouts};
use keyway_tests::proxy::Proxy;
use keyway_tests::world::Protocol;

use super::run_all;

/// The place of the isolated node in `bootstrap.servers`. librdkafka asks the broker that it used last for the coordinator,
/// so a new client that starts at the isolated node may stay there.
#[derive(Clone, Copy, Debug)]
pub(super) enum Listed {
    First,
    Alone,
}

/// A cluster, and the cases that run on it.
pub(super) struct Cases {
    cluster: Cluster,
    /// The first coordinator, which gets isolated.
    coordinator: usize,
    clients: Vec<(Protocol, Listed, Proxy)>,
}

impl Cases {
    pub(super) fn start(clients: &[(Protocol, Listed)]) -> Cases {
        let cluster = Cluster::partitionable();
        let coordinator = cluster.until_settled();
        let with_proxy = |&(protocol, listed): &_| {
            let proxy = Proxy::start(&cluster);
            proxy.prefer_as_controller(coordinator as i32);
            (protocol, listed, proxy)
        };
        Cases {
            coordinator,
            clients: clients.iter().map(with_proxy).collect(),
            cluster,
        }
    }

    /// Calls `prepare` for all cases at once.
    pub(super) fn prepare<'c, T: Send>(&'c self, prepare: impl Fn(Case<'c>) -> T + Sync) -> Vec<T> {
        self.run(vec![(); self.clients.len()], |case, ()| prepare(case))
    }

    /// Calls `step` for all cases at once, each with its result of the previous step.
    pub(super) fn run<'c, T: Send, U: Send>(
        &'c self,
        states: Vec<T>,
        step: impl Fn(Case<'c>, T) -> U + Sync,
    ) -> Vec<U> {
        let step = &step;
        run_all(
            self.all()
                .zip(states)
                .map(|(case, state)| (case.to_string(), move || step(case, state))),
        )
    }

    fn all(&self) -> impl Iterator<Item = Case<'_>> {
        self.clients.iter().map(|(protocol, listed, proxy)| Case {
            cluster: &self.cluster,
            protocol: *protocol,
            listed: *listed,
            coordinator: self.coordinator,
            proxy,
        })
    }

    /// Keeps the transaction coordinators off the node that gets isolated. Call it before the first transaction.
    pub(super) fn spare_transaction_coordinators(&self) {
        let case = self.all().next().expect("a case");
        case.create_topic("__transaction_state", TRANSACTION_LOG_PARTITIONS);
    }

    /// Isolates the coordinator for the rest of the test, and waits until it has a successor.
    pub(super) fn isolate_coordinator(&self) {
        assert_eq!(self.cluster.until_settled(), self.coordinator);
        self.cluster.isolate_node(self.coordinator);
        self.cluster.until_coordinator_replaced();
    }
}

/// The settings of one case's members.
#[derive(Clone, Copy)]
pub(super) struct Case<'c> {
    pub(super) cluster: &'c Cluster,
    pub(super) protocol: Protocol,
    listed: Listed,
    coordinator: usize,
    proxy: &'c Proxy,
}

impl Case<'_> {
    /// Returns the value of `bootstrap.servers`.
    pub(super) fn bootstrap(&self) -> String {
        let addresses = self.proxy.address();
        let mut addresses = Vec::from_iter(addresses.split(','));
        addresses.swap(0, self.coordinator - 1);
        match self.listed {
            Listed::First => addresses.join(","),
            Listed::Alone => addresses[0].to_owned(),
        }
    }

    /// Creates a topic that the coordinator does not lead, so that the isolation delays no fetch.
    pub(super) fn create_topic(&self, name: &str, partitions: usize) {
        let others = self.cluster.other_nodes(self.coordinator).into_iter();
        let leaders = Vec::from_iter(others.cycle().take(partitions));
        self.cluster.create_topic_led_by(name, &leaders);
    }

    /// Gives a group Kafka's default session timeout under the consumer protocol, so that the election evicts no member.
    pub(super) fn use_default_session(&self, group: &str) {
        if self.protocol == Protocol::Consumer {
            use_default_group_timeouts(&self.cluster.client(), group);
        }
    }

    /// Returns the sum of a group's committed offsets. `None` during an election.
    pub(super) fn committed(&self, group: &str) -> Option<i64> {
        let commits = self.cluster.current_commits(group)?;
        Some(commits.iter().map(|(_, commit)| commit.offset).sum())
    }

    /// Asserts that the isolated node still serves the group's commits, and that they are out of date.
    pub(super) fn assert_serves_old_commits(&self, group: &str) {
        let old = self.cluster.commits_on(self.coordinator, group);
        let old = old.expect("the isolated node serves offsets");
        let old: i64 = old.iter().map(|(_, commit)| commit.offset).sum();
        let current = self.committed(group);
        assert!(
            old > 0 && Some(old) < current,
            "{old} on the isolated node, {current:?} on its successor"
        );
    }
}

impl fmt::Display for Case<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}, {:?}", self.protocol, self.listed)
    }
}
