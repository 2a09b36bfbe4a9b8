//! A proxy between one client and each node of a cluster. It can simulate distance, a network partition, slow
//! requests, or a broker that drops offset metadata.

mod faults;
mod forwarding;
mod frames;
pub(crate) mod links;
pub mod simulated;

use std::net::{TcpListener, TcpStream};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Condvar, Mutex};
use std::thread;
use std::time::Duration;

use self::faults::Traffic;
pub(crate) use self::frames::read_frame;
use crate::cluster::Cluster;

const HOST: &str = "127.0.0.1";

/// The API key of Produce.
pub const PRODUCE: i16 = 0;
/// The API key of Fetch.
pub const FETCH: i16 = 1;
/// The API key of OffsetCommit.
pub const OFFSET_COMMIT: i16 = 8;
/// The API key of OffsetFetch.
pub const OFFSET_FETCH: i16 = 9;
/// The API key of FindCoordinator.
pub const FIND_COORDINATOR: i16 = 10;
/// The API key of Metadata.
pub const METADATA: i16 = 3;
/// The API key of JoinGroup.
pub const JOIN_GROUP: i16 = 11;
/// The API key of SyncGroup.
pub const SYNC_GROUP: i16 = 14;
/// The API key of InitProducerId.
pub const INIT_PRODUCER_ID: i16 = 22;
/// The API key of AddPartitionsToTxn.
pub const ADD_PARTITIONS_TO_TXN: i16 = 24;
/// The API key of AddOffsetsToTxn.
pub const ADD_OFFSETS_TO_TXN: i16 = 25;
/// The API key of EndTxn.
pub const END_TXN: i16 = 26;
/// The API key of TxnOffsetCommit.
pub const TXN_OFFSET_COMMIT: i16 = 28;
/// The API key of ConsumerGroupHeartbeat.
pub const CONSUMER_GROUP_HEARTBEAT: i16 = 68;

/// Where the proxy closes a connection instead of forwarding a frame. Nothing is delivered late.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Outage {
    /// At each Produce request.
    Writes,
    /// At each Produce response, so the broker has the records.
    Acks,
    /// At each request and response.
    Network,
}

/// One direction of a connection.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Direction {
    /// From the client to the broker.
    Requests,
    /// From the broker to the client.
    Responses,
}

/// Stops accepting connections on drop.
pub struct Proxy(Arc<ProxyState>);

#[derive(Default)]
struct ProxyState {
    /// The port of the proxy and that of the broker, for each node.
    ports: Vec<(u16, u16)>,
    round_trip: Duration,
    traffic: Mutex<Traffic>,
    unblocked: Condvar,
    drops_metadata: AtomicBool,
    is_closed: AtomicBool,
}

impl Proxy {
    /// Starts a proxy for each node of the cluster.
    pub fn start(cluster: &Cluster) -> Self {
        Self::with_round_trip(cluster, Duration::ZERO)
    }

    /// Starts a proxy that delays each request by this much. It does not limit the bandwidth.
    pub fn with_round_trip(cluster: &Cluster, round_trip: Duration) -> Self {
        let ports = cluster.bootstrap().split(',').map(|broker| {
            let (_, port) = broker.rsplit_once(':').expect("host:port");
            port.parse().expect("a port")
        });
        // The client reconnects after a failure.
        Self::listen(ports, round_trip, |state, node, client| {
            let _ = state.connect(node, client);
        })
    }

    /// Opens a listener for each of the brokers' ports, and passes each connection to `connect` with that port's index.
    fn listen(
        broker_ports: impl IntoIterator<Item = u16>,
        round_trip: Duration,
        connect: impl Fn(&Arc<ProxyState>, usize, TcpStream) + Copy + Send + 'static,
    ) -> Self {
        let mut state = ProxyState {
            round_trip,
            ..ProxyState::default()
        };
        let mut listeners = Vec::new();
        for broker_port in broker_ports {
            let listener = TcpListener::bind((HOST, 0)).expect("a free port");
            let port = listener.local_addr().expect("a bound listener").port();
            state.ports.push((port, broker_port));
            listeners.push(listener);
        }
        let state = Arc::new(state);
        for (node, listener) in listeners.into_iter().enumerate() {
            let state = Arc::clone(&state);
            thread::spawn(move || {
                for client in listener.incoming().flatten() {
                    if state.is_closed.load(Ordering::Relaxed) {
                        return;
                    }
                    connect(&state, node, client);
                }
            });
        }
        Self(state)
    }

    /// Returns the value of `bootstrap.servers`.
    pub fn address(&self) -> String {
        let addresses = self
            .0
            .ports
            .iter()
            .map(|(port, _)| format!("{HOST}:{port}"));
        Vec::from_iter(addresses).join(",")
    }
}

impl Drop for Proxy {
    fn drop(&mut self) {
        self.0.is_closed.store(true, Ordering::Relaxed);
        self.set_disconnected(false);
        self.hold(None);
        for (port, _) in &self.0.ports {
            // Wakes the listener.
            let _ = TcpStream::connect((HOST, *port));
        }
    }
}
