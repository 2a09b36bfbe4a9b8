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
//! There are three backends ([`Backend`]), tried in the order below. The chosen backend is printed to stderr once. If
//! none works, the call panics and names what is missing. No test is skipped silently.
//!
//! ```text
//!   KEYWAY_BROKERS=host:port,..  ->  Backend::Named     an external cluster: no faults, no custom settings
//!   a Docker engine responds     ->  Backend::Docker    apache/kafka in containers, through testcontainers
//!   a JDK and Maven exist        ->  Backend::Process   the same broker from its jars, as plain processes
//! ```
//!
//! `KEYWAY_KAFKA_VERSION=2.8.2` runs another version, always as processes.
//!
//! Everything that was started exits with the test process, even if that is killed. Each broker process has a
//! supervisor, and the containers have a small cleanup process. Both read a pipe that closes when the test process
//! exits.
//!
//! The methods panic with the error if the cluster rejects a request, since a test can't continue then.

mod acls;
mod backend;
pub(crate) mod cleanup;
pub(crate) mod docker;
mod foreign_commit;
mod group_type;
mod groups;
mod isolation;
mod node_queries;
mod openssl;
pub(crate) mod ports;
mod process;
mod produce;
mod quotas;
mod read;
mod reassignments;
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

pub use acls::{ADMIN, PROTECTED, READER, Resource};
pub use backend::Backend;
pub use foreign_commit::set_leader_epoch;
pub(crate) use groups::set_group_timeouts;
pub use groups::{Committed, set_session_timeout, use_default_group_timeouts};
pub use produce::{Produced, Record, send_blocking};
pub use read::{Received, read_topic};
pub use settings::{RESTARTABLE, TRANSACTION_LOG_PARTITIONS};
pub use tls::{Authority, TlsCluster, USER};

use crate::protocol::Protocol;
use crate::wait;

/// The Apache Kafka version of the Docker and process backends.
pub const KAFKA_VERSION: &str = "4.4.0";

/// The timeout for a request to the cluster. Only a broken cluster gets near it.
const WAIT_TIMEOUT: Duration = Duration::from_secs(120);

/// The timeout for a node's start or restart. The first may have to pull the image, and the second recovers its logs.
const STARTUP_TIMEOUT: Duration = Duration::from_secs(300);

/// The files of a partition on a node's disk, except the one with the topic's id.
const LOG_FILES: [&str; 4] = ["*.log", "*.index", "*.timeindex", "leader-epoch-checkpoint"];

/// The configuration of a dedicated cluster.
#[derive(Debug, Clone)]
pub struct Config<'a> {
    /// The number of nodes: 1, or 3 for tests about failures. Each node is both broker and controller. Node ids count
    /// from 1.
    pub nodes: usize,
    /// Broker properties, in addition to the common ones.
    pub properties: &'a [(&'a str, &'a str)],
    /// Client properties, for a cluster that requires authentication.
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

/// The faults that a backend can inject into a node. Node ids count from 1.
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
    /// Returns the node's log, for debugging.
    fn log(&self, node: usize) -> String;
}

/// A running cluster, with methods to produce, consume and inject faults.
pub struct Cluster {
    bootstrap: String,
    client: Vec<(String, String)>,
    backend: Backend,
    size: usize,
    nodes: Option<Box<dyn Nodes>>,
    /// Only in a [partitionable](Self::partitionable) cluster.
    network: Option<isolation::Network>,
    admin: AdminClient<DefaultClientContext>,
    producer: OnceLock<produce::Producer>,
    watermark_client: OnceLock<BaseConsumer>,
}

impl Cluster {
    /// Returns the single-node cluster that all tests of this process share. Use [unique](Self::unique) topic and group
    /// names in it.
    pub fn start() -> &'static Cluster {
        static SHARED: OnceLock<Cluster> = OnceLock::new();
        SHARED.get_or_init(|| match backend::named_brokers() {
            Some(bootstrap) => Cluster::named(bootstrap),
            None => Cluster::with(Config::default()),
        })
    }

    /// Returns a second shared cluster. It has no topic auto-creation, limits offset metadata to 512 characters, and
    /// checks for expired transactions twice a second.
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

    /// Returns a shared cluster of three nodes, which no test may kill or pause. It has no topic auto-creation, and is
    /// [`PROTECTED`], but a resource without ACLs is open to everyone.
    pub fn replicated() -> &'static Cluster {
        static SHARED: OnceLock<Cluster> = OnceLock::new();
        let properties = [
            ("allow.everyone.if.no.acl.found", "true"),
            ("auto.create.topics.enable", "false"),
            // A busy machine must cause no failover. The heartbeat's interval is also its timeout.
            ("broker.session.timeout.ms", "600000"),
            ("broker.heartbeat.interval.ms", "5000"),
            ("initial.broker.registration.timeout.ms", "300000"),
            ("controller.quorum.fetch.timeout.ms", "60000"),
        ];
        SHARED.get_or_init(|| {
            let mut cluster = Cluster::with(Config {
                nodes: 3,
                properties: &[PROTECTED.properties, &properties].concat(),
                ..PROTECTED
            });
            cluster.admin = admin_client(cluster.plain_client(), true);
            cluster
        })
    }

    /// Starts a dedicated cluster, which stops when dropped. It is never the one in `KEYWAY_BROKERS`, whose settings
    /// are fixed.
    pub fn with(config: Config<'_>) -> Cluster {
        Cluster::by(backend::for_dedicated_cluster(), config)
    }

    /// Starts a cluster like [`with`](Self::with), on the given backend.
    ///
    /// # Panics
    /// If the backend is not available on this machine. The message names what is missing.
    pub fn by(backend: Backend, config: Config<'_>) -> Cluster {
        openssl::disable_atexit_cleanup();
        backend.assert_available();
        assert!(
            matches!(config.nodes, 1 | 3),
            "a cluster has 1 or 3 nodes, not {}",
            config.nodes
        );
        backend::announce(backend);
        let (bootstrap, nodes): (String, Box<dyn Nodes>) = match backend {
            Backend::Named => panic!(
                "the cluster in {} can't be used as a dedicated cluster",
                backend::BROKERS_ENV_VAR
            ),
            Backend::Docker => docker::Containers::start(&config),
            Backend::Process => process::Processes::start(&config),
        };
        let cluster = Cluster::connect(bootstrap, backend, &config, Some(nodes));
        cluster.wait_for_nodes();
        cluster
    }

    fn named(bootstrap: String) -> Cluster {
        openssl::disable_atexit_cleanup();
        backend::announce(Backend::Named);
        let cluster = Cluster::connect(bootstrap, Backend::Named, &Config::default(), None);
        cluster.wait_for_nodes();
        cluster
    }

    fn connect(
        bootstrap: String,
        backend: Backend,
        config: &Config<'_>,
        nodes: Option<Box<dyn Nodes>>,
    ) -> Cluster {
        let own = |&(name, value): &(&str, &str)| (name.to_owned(), value.to_owned());
        let properties: Vec<_> = config.client.iter().map(own).collect();
        let admin = admin_client(client_with(&bootstrap, &properties), config.nodes == 1);
        Cluster {
            bootstrap,
            client: properties,
            backend,
            size: config.nodes,
            nodes,
            network: None,
            admin,
            producer: OnceLock::new(),
            watermark_client: OnceLock::new(),
        }
    }

    /// Returns the value of `bootstrap.servers` for this cluster.
    pub fn bootstrap(&self) -> &str {
        &self.bootstrap
    }

    /// Returns the address at which clients reach a node.
    fn address(&self, node: usize) -> &str {
        let address = self.bootstrap.split(',').nth(node - 1);
        address.expect("each node has an address")
    }

    /// Returns the backend that runs this cluster.
    pub fn backend(&self) -> Backend {
        self.backend
    }

    /// Returns a client configuration for this cluster, with the run's default group protocol.
    pub fn client(&self) -> ClientConfig {
        let mut client = self.plain_client();
        Protocol::apply_default(&mut client);
        client
    }

    /// Returns a configuration for clients that join no group.
    fn plain_client(&self) -> ClientConfig {
        client_with(&self.bootstrap, &self.client)
    }

    /// Returns a name that no other test, process or run uses.
    pub fn unique(&self, prefix: &str) -> String {
        unique(prefix)
    }

    /// Kills a node as a crash would. Its storage stays.
    pub fn kill_node(&self, node: usize) {
        self.fault_injector(node).kill(node);
    }

    /// Kills a node as a crash would, and empties its log of this partition.
    pub fn kill_node_with_log(&self, node: usize, topic: &str, partition: i32) {
        self.fault_injector(node)
            .kill_with_log(node, topic, partition);
    }

    /// Restarts a killed node at the same address, and waits until it responds. A single node must be [`RESTARTABLE`].
    pub fn start_node(&self, node: usize) {
        self.fault_injector(node).start(node);
        self.wait_for_node(self.address(node), 1);
    }

    /// Kills a node and starts it again, which raises the leader epochs of its partitions.
    pub fn restart_node(&self, node: usize) {
        self.kill_node(node);
        self.start_node(node);
    }

    /// Freezes a node without closing its connections, so that requests get no response.
    pub fn pause_node(&self, node: usize) {
        self.fault_injector(node).pause(node);
    }

    /// Lets a paused node continue.
    pub fn resume_node(&self, node: usize) {
        self.fault_injector(node).resume(node);
    }

    fn fault_injector(&self, node: usize) -> &dyn Nodes {
        assert!(
            (1..=self.size).contains(&node),
            "there is no node {node}: ids are 1 to {}",
            self.size
        );
        self.nodes.as_deref().unwrap_or_else(|| {
            panic!(
                "faults can't be injected into the external cluster in {}",
                backend::BROKERS_ENV_VAR
            )
        })
    }

    /// Waits until each node responds and knows all the others.
    fn wait_for_nodes(&self) {
        self.bootstrap
            .split(',')
            .for_each(|address| self.wait_for_node(address, self.size));
    }

    /// Waits until the node itself responds and knows `count` nodes. Another node's metadata proves nothing, since a
    /// killed node stays registered for a while.
    fn wait_for_node(&self, address: &str, count: usize) {
        let node: BaseConsumer = client_with(address, &self.client)
            .create()
            .expect("a consumer needs no network to be created");
        let mut last = String::new();
        wait::try_until(STARTUP_TIMEOUT, || {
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
            .field("way", &self.backend)
            .field("bootstrap", &self.bootstrap)
            .finish_non_exhaustive()
    }
}

/// A patient client waits for a slow node, instead of trying another.
fn admin_client(mut config: ClientConfig, is_patient: bool) -> AdminClient<DefaultClientContext> {
    if is_patient {
        // All tests share this connection. By default one poll that times out closes it, and fails the others' requests.
        config.set("socket.max.fails", "0");
        // It caps the timeout of each admin request.
        config.set("socket.timeout.ms", WAIT_TIMEOUT.as_millis().to_string());
    }
    config
        .create()
        .expect("an admin client needs no network to be created")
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
        // A producer refreshes the metadata of its known topics every five minutes, which would recreate topics that a
        // test has deleted.
        .set("allow.auto.create.topics", "false")
        .set("reconnect.backoff.max.ms", "200")
        // A paused node accepts connections and never responds.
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

/// Returns the last lines of a log, without the hundreds of properties that a starting broker lists.
fn tail(log: &str) -> String {
    const TAIL_LINES: usize = 40;
    let is_property = |line: &str| line.starts_with('\t') && line.contains(" = ");
    let lines = Vec::from_iter(log.lines().filter(|line| !is_property(line)));
    lines[lines.len().saturating_sub(TAIL_LINES)..].join("\n")
}
