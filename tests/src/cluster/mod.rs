//! A real Kafka cluster for a test, in one line.
//!
//! ```no_run
//! use keyway_tests::cluster::Cluster;
//!
//! let cluster = Cluster::start(); // one node, shared by all tests of this process
//! let topic = cluster.unique("orders");
//! cluster.create_topic(&topic, 3, &[]);
//! cluster.produce(&topic, (0..100).map(|n: i32| (Some(n % 3), Some(format!("key-{n}")), "value")));
//! assert_eq!(cluster.end_offsets(&topic), [34, 33, 33]);
//! ```
//!
//! There are three ways to get one ([`Way`]), tried in this order. The chosen way is written to stderr once. If none
//! works, the call panics and names what is missing. No test is skipped silently.
//!
//! ```text
//!   KEYWAY_BROKERS=host:port,..  ->  Way::Named     somebody else's cluster: no faults, no own settings
//!   a Docker engine answers      ->  Way::Docker    apache/kafka in containers
//!   a JDK and Maven are there    ->  Way::Process   the same broker from its jars, as plain processes
//! ```
//!
//! Everything that was started ends with the test process, even if that is killed. Each broker process has a
//! supervisor, and the containers have a small process that removes them. Both read a pipe, whose end tells them that
//! the test process is gone.
//!
//! The calls panic with the reason if the cluster refuses them, since a test can't continue then.

mod choice;
mod docker;
mod foreign_commit;
mod groups;
pub(crate) mod leftovers;
mod ports;
mod process;
mod produce;
mod read;
mod rights;
mod settings;
mod tls;
mod topics;

use std::fmt;
use std::sync::OnceLock;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use rdkafka::ClientConfig;
use rdkafka::admin::AdminClient;
use rdkafka::client::DefaultClientContext;
use rdkafka::consumer::{BaseConsumer, Consumer as _};

pub use choice::Way;
pub use foreign_commit::set_leader_epoch;
pub use groups::Committed;
pub use produce::{Produced, Record, until_taken};
pub use read::{Received, read_topic};
pub use rights::{ADMIN, PROTECTED, READER, Resource};
pub use tls::{Authority, Encrypted, USER};

use crate::wait;

/// The version of Apache Kafka that the two own ways run.
pub const KAFKA_VERSION: &str = "4.1.1";

/// The bound for an answer of the cluster. Only a broken cluster gets near it.
const PATIENCE: Duration = Duration::from_secs(120);

/// The files of a partition on a node's disk, except the one with the topic's id.
const LOG_FILES: [&str; 4] = ["*.log", "*.index", "*.timeindex", "leader-epoch-checkpoint"];

/// The configuration of a cluster of the test's own.
#[derive(Debug, Clone)]
pub struct Config<'a> {
    /// The number of nodes: 1, or 3 for tests about failures. Each node is both broker and controller. Node ids count
    /// from 1.
    pub nodes: usize,
    /// Broker properties, in addition to the common ones.
    pub properties: &'a [(&'a str, &'a str)],
    /// Client properties, for a cluster that asks its clients for credentials.
    pub client: &'a [(&'a str, &'a str)],
}

impl Default for Config<'_> {
    fn default() -> Self {
        Config {
            nodes: 1,
            properties: &[],
            client: &[],
        }
    }
}

/// The faults that a way of running nodes can inflict on one of them. Node ids count from 1.
trait Nodes: Send + Sync {
    /// Kills the broker as a crash would. Its storage stays.
    fn kill(&self, node: usize);
    /// Kills the broker as a crash would, and empties the log of this partition.
    fn kill_with_log(&self, node: usize, topic: &str, partition: i32);
    /// Starts a killed node again, with the same address and storage.
    fn start(&self, node: usize);
    /// Stops a node without closing its connections, as a long garbage collection does.
    fn pause(&self, node: usize);
    /// Lets a paused node continue.
    fn resume(&self, node: usize);
    /// Returns the node's log, for a person who looks for the reason of a failure.
    fn log(&self, node: usize) -> String;
}

/// A running cluster, with calls to fill it, read it and break it.
pub struct Cluster {
    bootstrap: String,
    client: Vec<(String, String)>,
    way: Way,
    size: usize,
    nodes: Option<Box<dyn Nodes>>,
    admin: AdminClient<DefaultClientContext>,
    producer: OnceLock<produce::Producer>,
    watcher: OnceLock<BaseConsumer>,
}

impl Cluster {
    /// Returns the cluster of one node that all tests of this process share. Use [unique](Self::unique) names in it.
    pub fn start() -> &'static Cluster {
        static SHARED: OnceLock<Cluster> = OnceLock::new();
        SHARED.get_or_init(|| match choice::named_brokers() {
            Some(bootstrap) => Cluster::named(bootstrap),
            None => Cluster::with(Config::default()),
        })
    }

    /// Returns a second shared cluster. It creates no topics by itself, takes 512 characters beside an offset, and looks for
    /// expired transactions twice a second.
    pub fn strict() -> &'static Cluster {
        static SHARED: OnceLock<Cluster> = OnceLock::new();
        let properties = &[
            ("auto.create.topics.enable", "false"),
            ("offset.metadata.max.bytes", "512"),
            (
                "transaction.abort.timed.out.transaction.cleanup.interval.ms",
                "500",
            ),
        ];
        SHARED.get_or_init(|| {
            Cluster::with(Config {
                properties,
                ..Config::default()
            })
        })
    }

    /// Starts a cluster for one test. It ends when dropped. It is never the one that `KEYWAY_BROKERS` names, since that
    /// has settings of its own.
    pub fn with(config: Config<'_>) -> Cluster {
        Cluster::by(choice::for_own_cluster(), config)
    }

    /// Starts a cluster like [`with`](Self::with), in the given way.
    ///
    /// # Panics
    /// Names what is missing if this way is not possible on this machine.
    pub fn by(way: Way, config: Config<'_>) -> Cluster {
        if let Err(missing) = way.possible() {
            panic!("no cluster by way of {way}: {missing}");
        }
        assert!(
            matches!(config.nodes, 1 | 3),
            "a cluster has 1 or 3 nodes, not {}",
            config.nodes
        );
        choice::announce(way);
        let (bootstrap, nodes): (String, Box<dyn Nodes>) = match way {
            Way::Named => panic!(
                "a cluster with settings of its own can't be the one that {} names",
                choice::BROKERS
            ),
            Way::Docker => docker::Containers::start(&config),
            Way::Process => process::Processes::start(&config),
        };
        let cluster = Cluster::connect(bootstrap, way, &config, Some(nodes));
        cluster.wait_for_nodes();
        cluster
    }

    fn named(bootstrap: String) -> Cluster {
        choice::announce(Way::Named);
        let cluster = Cluster::connect(bootstrap, Way::Named, &Config::default(), None);
        cluster.wait_for_nodes();
        cluster
    }

    fn connect(
        bootstrap: String,
        way: Way,
        config: &Config<'_>,
        nodes: Option<Box<dyn Nodes>>,
    ) -> Cluster {
        let own = |&(name, value): &(&str, &str)| (name.to_owned(), value.to_owned());
        let properties: Vec<_> = config.client.iter().map(own).collect();
        let admin = client_with(&bootstrap, &properties)
            .create()
            .expect("an admin client needs no network to be created");
        Cluster {
            bootstrap,
            client: properties,
            way,
            size: config.nodes,
            nodes,
            admin,
            producer: OnceLock::new(),
            watcher: OnceLock::new(),
        }
    }

    /// Returns the value of `bootstrap.servers` for this cluster.
    pub fn bootstrap(&self) -> &str {
        &self.bootstrap
    }

    /// Returns the way in which this cluster was started.
    pub fn way(&self) -> Way {
        self.way
    }

    /// Returns a client configuration with the address of this cluster and nothing else.
    pub fn client(&self) -> ClientConfig {
        client_with(&self.bootstrap, &self.client)
    }

    /// Returns a name that no other test, process or run uses.
    pub fn unique(&self, prefix: &str) -> String {
        unique(prefix)
    }

    /// Kills a node as a crash would. Its storage stays.
    pub fn kill_node(&self, node: usize) {
        self.faulty(node).kill(node);
    }

    /// Kills a node as a crash would, and empties its log of this partition.
    pub fn kill_node_with_log(&self, node: usize, topic: &str, partition: i32) {
        self.faulty(node).kill_with_log(node, topic, partition);
    }

    /// Starts a killed node again at the same address, and waits until it answers.
    pub fn start_node(&self, node: usize) {
        self.faulty(node).start(node);
        let address = self
            .bootstrap
            .split(',')
            .nth(node - 1)
            .expect("each node of ours has an address");
        self.wait_for_node(address, 1);
    }

    /// Stops a node without closing its connections, so that nothing answers.
    pub fn pause_node(&self, node: usize) {
        self.faulty(node).pause(node);
    }

    /// Lets a paused node continue.
    pub fn resume_node(&self, node: usize) {
        self.faulty(node).resume(node);
    }

    fn faulty(&self, node: usize) -> &dyn Nodes {
        assert!(
            (1..=self.size).contains(&node),
            "there is no node {node}: they are 1 to {}",
            self.size
        );
        self.nodes.as_deref().unwrap_or_else(|| {
            panic!(
                "the cluster that {} names is not ours to break",
                choice::BROKERS
            )
        })
    }

    /// Waits until each node answers and knows all the others.
    fn wait_for_nodes(&self) {
        self.bootstrap
            .split(',')
            .for_each(|address| self.wait_for_node(address, self.size));
    }

    /// Waits until the node itself answers and knows `count` nodes. Another node's view of it proves nothing, since a
    /// killed node stays registered for a while.
    fn wait_for_node(&self, address: &str, count: usize) {
        let node: BaseConsumer = client_with(address, &self.client)
            .create()
            .expect("a consumer needs no network to be created");
        let mut last = String::new();
        wait::try_until(PATIENCE, || {
            match node.fetch_metadata(None, Duration::from_secs(5)) {
                Ok(metadata) if metadata.brokers().len() >= count => Some(()),
                Ok(metadata) => {
                    last = format!(
                        "{} of {count} nodes are registered",
                        metadata.brokers().len()
                    );
                    None
                }
                Err(error) => {
                    last = error.to_string();
                    None
                }
            }
        })
        .unwrap_or_else(|| {
            panic!(
                "the node at {address} did not come up: {last}\n{}",
                self.logs()
            )
        });
    }

    /// Returns the last lines of all nodes' logs.
    fn logs(&self) -> String {
        let nodes = self.nodes.as_deref();
        let log = |node| nodes.map(|nodes| nodes.log(node)).unwrap_or_default();
        (1..=self.size)
            .map(|node| format!("--- node {node}\n{}\n", log(node)))
            .collect()
    }
}

impl fmt::Debug for Cluster {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Cluster")
            .field("way", &self.way)
            .field("bootstrap", &self.bootstrap)
            .finish_non_exhaustive()
    }
}

/// Returns a client configuration for a cluster at these addresses.
pub fn client(bootstrap: &str) -> ClientConfig {
    client_with(bootstrap, &[])
}

fn client_with(bootstrap: &str, own: &[(String, String)]) -> ClientConfig {
    let mut config = ClientConfig::new();
    config.extend(own.iter().cloned());
    config
        .set("bootstrap.servers", bootstrap)
        .set("broker.address.family", "v4")
        // A producer asks for the topics that it knows every five minutes, and a broker would make those anew that a test
        // has deleted.
        .set("allow.auto.create.topics", "false")
        .set("reconnect.backoff.max.ms", "200")
        // A paused node takes connections and answers nothing.
        .set("api.version.request.timeout.ms", "3000")
        .set("socket.timeout.ms", "10000")
        .set("topic.metadata.refresh.fast.interval.ms", "50");
    config
}

pub(crate) fn unique(prefix: &str) -> String {
    static COUNT: AtomicU64 = AtomicU64::new(0);
    let since_epoch = SystemTime::now()
        .duration_since(UNIX_EPOCH)
        .unwrap_or_default();
    let count = COUNT.fetch_add(1, Ordering::Relaxed);
    format!(
        "{prefix}-{:x}-{}-{count}",
        since_epoch.as_micros(),
        std::process::id()
    )
}

/// Returns the last lines of a log.
fn tail(log: &str) -> String {
    const LINES: usize = 40;
    let lines: Vec<&str> = log.lines().collect();
    lines[lines.len().saturating_sub(LINES)..].join("\n")
}
