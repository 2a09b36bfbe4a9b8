//! A network partition between brokers: one of three nodes is isolated from the others, while clients still reach it.
//!
//! The isolated node does not learn that it was replaced. It can't complete a write, but it still names itself as leader
//! and coordinator, and serves reads from its old state.

use std::sync::{Mutex, MutexGuard};
use std::time::Duration;

use super::{Backend, Cluster, Committed, Config, WAIT_TIMEOUT, backend, process};
use crate::proxy::links::Links;
use crate::wait;

const NODES: usize = 3;

/// A group to ask about, since all have the same coordinator.
const ANY_GROUP: &str = "any";

const CONFIG: Config<'static> = Config {
    nodes: NODES,
    properties: &[
        // All groups have the same coordinator.
        ("offsets.topic.num.partitions", "1"),
        ("min.insync.replicas", "2"),
        ("transaction.state.log.min.isr", "2"),
        // A reconnected node soon leads its partitions again, so that isolating it again has an effect.
        ("leader.imbalance.check.interval.seconds", "5"),
    ],
    // The test's own clients get no error from an isolated leader that would make them refresh.
    client: &[("topic.metadata.refresh.interval.ms", "1000")],
};

/// The links between a cluster's nodes, and the node that is isolated now.
pub(super) struct Network {
    links: Links,
    isolated: Mutex<Option<usize>>,
}

impl Cluster {
    /// Starts a dedicated cluster of three nodes that supports [`isolate_node`](Self::isolate_node). All its groups have the
    /// same coordinator.
    ///
    /// The nodes always run as processes, since a container can't reach a proxy on the host's loopback.
    pub fn partitionable() -> Cluster {
        Backend::Process.assert_available();
        backend::announce(Backend::Process);
        let (bootstrap, nodes, links) = process::Processes::start_with_links(&CONFIG);
        let mut cluster = Cluster::connect(bootstrap, Backend::Process, &CONFIG, Some(nodes));
        cluster.network = Some(Network {
            links,
            isolated: Mutex::default(),
        });
        cluster.wait_for_nodes();
        // The first request for a coordinator creates the offsets topic.
        cluster.until_settled();
        cluster
    }

    /// Silently stops all broker and controller traffic between this node and the others.
    pub fn isolate_node(&self, node: usize) {
        assert!((1..=NODES).contains(&node), "there is no node {node}");
        let before = self.isolated().replace(node);
        assert_eq!(before, None, "a quorum needs two nodes");
        self.network().links.isolate(Some(node));
    }

    /// Reconnects the isolated node, which then receives what was held back. See [`until_settled`](Self::until_settled).
    pub fn reconnect_node(&self) {
        self.isolated().take().expect("an isolated node");
        self.network().links.isolate(None);
    }

    /// Waits until all replicas are in sync, each partition has its preferred leader, and all nodes name the same
    /// coordinator. Returns that coordinator.
    pub fn until_settled(&self) -> usize {
        until("a settled cluster", || {
            let coordinator = self.coordinator()?;
            // A node that was just reconnected has not yet heard that it is out of sync.
            (1..=NODES)
                .all(|node| self.view_of(node).is_settled)
                .then_some(coordinator)
        })
    }

    /// Returns the nodes other than this one.
    pub fn other_nodes(&self, node: usize) -> Vec<usize> {
        (1..=self.size).filter(|other| *other != node).collect()
    }

    /// Returns the coordinator of all groups, if the nodes that are not isolated agree on it and it serves offsets.
    fn coordinator(&self) -> Option<usize> {
        let coordinator = self.elected_coordinator(ANY_GROUP)?;
        self.commits_on(coordinator, ANY_GROUP).map(|_| coordinator)
    }

    /// Waits until the other nodes have fenced the isolated one, which then leads no partition.
    pub fn until_fenced(&self) {
        let isolated = self.isolated().expect("an isolated node");
        let others = self.other_nodes(isolated);
        until("the isolated node to be fenced", || {
            others
                .iter()
                .all(|other| self.view_of(*other).brokers == others)
                .then_some(())
        });
    }

    /// Waits until the other nodes have replaced the isolated coordinator, and returns its successor.
    ///
    /// # Panics
    /// Unless the isolated node still acts as the coordinator.
    pub fn until_coordinator_replaced(&self) -> usize {
        let isolated = self.isolated().expect("an isolated node");
        let successor = until("a new coordinator", || self.coordinator());
        assert_eq!(
            self.coordinator_named_by(isolated, ANY_GROUP),
            Some(isolated)
        );
        assert!(
            self.commits_on(isolated, ANY_GROUP).is_some(),
            "node {isolated} serves no offsets"
        );
        successor
    }

    /// Returns a group's commits with their topics, never from an isolated node. `None` during an election.
    pub fn current_commits(&self, group: &str) -> Option<Vec<(String, Committed)>> {
        self.commits_on(self.elected_coordinator(group)?, group)
    }

    fn elected_coordinator(&self, group: &str) -> Option<usize> {
        let isolated = *self.isolated();
        let connected = (1..=NODES).filter(|node| Some(*node) != isolated);
        let mut named = connected.map(|node| self.coordinator_named_by(node, group));
        let first = named.next()?;
        (first != isolated && named.all(|other| other == first)).then_some(first?)
    }

    fn network(&self) -> &Network {
        self.network
            .as_ref()
            .expect("a cluster from `Cluster::partitionable`")
    }

    fn isolated(&self) -> MutexGuard<'_, Option<usize>> {
        self.network().isolated.lock().expect("not poisoned")
    }
}

/// Polls less often than [`wait::until`], since each query opens a connection.
#[track_caller]
fn until<T>(what: &str, condition: impl FnMut() -> Option<T>) -> T {
    let met = wait::try_until_every(Duration::from_millis(100), WAIT_TIMEOUT, condition);
    met.unwrap_or_else(|| panic!("timed out after {WAIT_TIMEOUT:?} waiting for {what}"))
}
