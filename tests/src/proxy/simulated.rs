//! Shows one real broker as a cluster of many, and counts a client's traffic.

use std::collections::{BTreeMap, HashMap};
use std::io::{self, Write};
use std::net::{Shutdown, TcpListener, TcpStream};
use std::sync::{Arc, Mutex, MutexGuard};
use std::thread;

use super::frames::{ResponseRewriter, read_frame, replace_all};
use super::{FIND_COORDINATOR, HOST, METADATA};
use crate::cluster::Cluster;

/// The API key of ConsumerGroupDescribe, with which librdkafka begins to describe a group of either protocol.
pub const CONSUMER_GROUP_DESCRIBE: i16 = 69;

const NOT_COORDINATOR: i16 = 16;

/// The bytes of a flexible response's correlation id, empty tags and throttle time.
const HEADER_BYTES: usize = 9;

/// Brokers with the ids from 1, in front of a single-node cluster.
///
/// Broker 1 is the coordinator, and partition n has the leader n + 1. Each Metadata response names another controller, as with
/// KRaft. The cluster id follows from the real broker's port, since all test clusters have the same one.
pub struct SimulatedCluster(Arc<Shared>);

/// The traffic since the start.
#[derive(Clone, Debug, Default)]
pub struct Usage {
    /// The connections that are open now.
    pub open: usize,
    /// The max number of connections that were open at once.
    pub peak: usize,
    /// All connections, including closed ones.
    pub opened: usize,
    /// The number of requests by API key.
    pub requests: BTreeMap<i16, usize>,
    /// The bytes of requests and responses.
    pub bytes: usize,
}

impl Usage {
    /// Returns the number of requests with this API key.
    pub fn requests_of(&self, api_key: i16) -> usize {
        self.requests.get(&api_key).copied().unwrap_or(0)
    }
}

struct Shared {
    ports: Vec<u16>,
    state: Mutex<State>,
}

#[derive(Default)]
struct State {
    /// The real broker's port; `None` after the drop.
    target: Option<u16>,
    clients: HashMap<usize, TcpStream>,
    usage: Usage,
    omits_cluster_id: bool,
    /// The index of a broker that is listed, leads nothing and closes each connection.
    down: Option<usize>,
    /// While Metadata responses list no broker, their number so far.
    empty_lists: Option<usize>,
    /// For each topic, the number of Metadata responses that have named it.
    listings: HashMap<Vec<u8>, usize>,
}

impl SimulatedCluster {
    /// The max number of brokers, whose count then fits into one byte of a varint.
    pub const MAX_BROKERS: u8 = 126;

    /// Starts this many brokers.
    pub fn start(cluster: &Cluster, brokers: u8) -> Self {
        assert!((1..=Self::MAX_BROKERS).contains(&brokers));
        let bind = |_| TcpListener::bind((HOST, 0)).expect("a free port");
        let listeners = Vec::from_iter((0..brokers).map(bind));
        let port = |it: &TcpListener| it.local_addr().expect("a bound listener").port();
        let simulated = Self(Arc::new(Shared {
            ports: listeners.iter().map(port).collect(),
            state: Mutex::default(),
        }));
        simulated.switch_to(cluster);
        for (node, listener) in listeners.into_iter().enumerate() {
            let shared = Arc::clone(&simulated.0);
            thread::spawn(move || {
                for client in listener.incoming().flatten() {
                    // The client reconnects after a failure.
                    if let Ok(false) = shared.connect(node, client) {
                        return;
                    }
                }
            });
        }
        simulated
    }

    /// Returns the value of `bootstrap.servers`.
    pub fn address(&self) -> String {
        format!("{HOST}:{}", self.0.ports[0])
    }

    /// Closes all connections, and forwards new ones to this cluster.
    pub fn switch_to(&self, cluster: &Cluster) {
        let port = cluster.bootstrap().strip_prefix(&format!("{HOST}:"));
        let port = port.and_then(|port| port.parse().ok());
        self.0
            .set_target(Some(port.expect("one broker on loopback")));
    }

    /// From now on this broker closes new connections, and broker 1 leads its partitions. It stays listed.
    pub fn take_down(&self, broker: usize) {
        self.0.state().down = Some(broker - 1);
    }

    /// From now on, the cluster id in Metadata responses is null.
    pub fn omit_cluster_id(&self) {
        self.0.state().omits_cluster_id = true;
    }

    /// Makes Metadata responses list no broker, as Kafka's do while all brokers are fenced, or ends that.
    pub fn hide_brokers(&self, hides: bool) {
        self.0.state().empty_lists = hides.then_some(0);
    }

    /// Returns the number of Metadata responses since the brokers were hidden.
    pub fn empty_lists(&self) -> usize {
        self.0.state().empty_lists.unwrap_or(0)
    }

    /// Returns the traffic so far.
    pub fn usage(&self) -> Usage {
        self.0.state().usage.clone()
    }

    /// Returns the number of Metadata responses that have named this topic.
    pub fn listings(&self, topic: &str) -> usize {
        self.0
            .state()
            .listings
            .get(topic.as_bytes())
            .copied()
            .unwrap_or(0)
    }
}

impl Drop for SimulatedCluster {
    fn drop(&mut self) {
        self.0.set_target(None);
        for port in &self.0.ports {
            // Wakes the listener.
            let _ = TcpStream::connect((HOST, *port));
        }
    }
}

impl Shared {
    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().expect("an unpoisoned lock")
    }

    fn set_target(&self, target: Option<u16>) {
        let mut state = self.state();
        state.target = target;
        for client in state.clients.values() {
            let _ = client.shutdown(Shutdown::Both);
        }
    }

    /// Starts to forward a connection. Returns false after the drop.
    fn connect(self: &Arc<Self>, node: usize, client: TcpStream) -> io::Result<bool> {
        let mut state = self.state();
        let Some(target) = state.target else {
            return Ok(false);
        };
        if state.down == Some(node) {
            return Ok(true);
        }
        let broker = TcpStream::connect((HOST, target))?;
        let upstream = (client.try_clone()?, broker.try_clone()?);
        let id = state.usage.opened;
        state.clients.insert(id, client.try_clone()?);
        state.usage.opened += 1;
        state.usage.open += 1;
        state.usage.peak = state.usage.peak.max(state.usage.open);
        let shared = Arc::clone(self);
        thread::spawn(move || {
            // The API key of each request in flight, by its correlation id.
            let in_flight = Mutex::new(HashMap::new());
            let in_flight = || in_flight.lock().expect("an unpoisoned lock");
            let on_request = |request: &mut Vec<u8>| {
                let api_key = i16::from_be_bytes([request[0], request[1]]);
                *shared.state().usage.requests.entry(api_key).or_default() += 1;
                in_flight().insert(request[4..8].to_vec(), api_key);
            };
            thread::scope(|scope| {
                scope.spawn(|| shared.forward(upstream, on_request));
                shared.forward((broker, client), |response| {
                    let api_key = in_flight().remove(&response[..4]);
                    shared.rewrite(node, target, api_key.expect("a request"), response);
                });
            });
            let mut state = shared.state();
            state.clients.remove(&id);
            state.usage.open -= 1;
        });
        Ok(true)
    }

    /// Forwards frames until either side closes.
    fn forward(&self, (mut from, mut to): (TcpStream, TcpStream), change: impl Fn(&mut Vec<u8>)) {
        let _ = to.set_nodelay(true);
        while let Ok(mut frame) = read_frame(&mut from) {
            change(&mut frame);
            let frame = [&int(frame.len())[..], &frame].concat();
            self.state().usage.bytes += frame.len();
            if to.write_all(&frame).is_err() {
                break;
            }
        }
        let _ = to.shutdown(Shutdown::Both);
    }

    fn rewrite(&self, node: usize, target: u16, api_key: i16, response: &mut Vec<u8>) {
        match api_key {
            METADATA => *response = self.metadata(target, response),
            FIND_COORDINATOR => replace_all(response, &address(target), &address(self.ports[0])),
            // The only group's error code follows the array's length.
            CONSUMER_GROUP_DESCRIBE if node > 0 => {
                response[HEADER_BYTES + 1..][..2].copy_from_slice(&NOT_COORDINATOR.to_be_bytes());
            }
            _ => {}
        }
    }

    /// Rewrites a Metadata response of version 10 to 13.
    fn metadata(&self, target: u16, response: &[u8]) -> Vec<u8> {
        let mut state = self.state();
        let broker_id = |n: usize| int(n % self.ports.len() + 1);
        let mut out = ResponseRewriter {
            rest: response,
            copy: Vec::new(),
        };
        out.copy_bytes(HEADER_BYTES);
        for _broker in 0..out.copy_length() {
            // The id, host, port, rack and tags.
            out.copy_bytes(4);
            out.copy_string();
            out.copy_bytes(4);
            out.copy_string();
            out.copy_bytes(1);
        }
        // The cluster id and the controller.
        out.copy_string();
        out.copy_bytes(4);
        out.copy.truncate(HEADER_BYTES);
        state.empty_lists = state.empty_lists.map(|count| count + 1);
        let listed = state.empty_lists.map_or(&self.ports[..], |_| &[]);
        out.copy.push(listed.len() as u8 + 1);
        for (node, port) in listed.iter().enumerate() {
            out.copy.extend(broker_id(node));
            out.copy.push(HOST.len() as u8 + 1);
            out.copy.extend(address(*port));
            out.copy.extend([0, 0]);
        }
        if state.omits_cluster_id {
            out.copy.push(0);
        } else {
            let cluster_id = format!("cluster-{target}");
            out.copy.push(cluster_id.len() as u8 + 1);
            out.copy.extend(cluster_id.bytes());
        }
        // From the last broker down, so that the first controllers lead no partition.
        out.copy.extend(broker_id(
            state.usage.requests_of(METADATA) * (self.ports.len() - 1),
        ));
        for _topic in 0..out.copy_length() {
            out.copy_bytes(2);
            let name = out.copy_length();
            *state.listings.entry(out.rest[..name].to_vec()).or_default() += 1;
            // The topic id and the internal flag follow the name.
            out.copy_bytes(name + 16 + 1);
            for _partition in 0..out.copy_length() {
                let index = u32::from_be_bytes(out.rest[2..6].try_into().expect("four bytes"));
                // The error code, index, leader and leader epoch.
                let leader_at = out.copy.len() + 2 + 4;
                out.copy_bytes(2 + 4 + 4 + 4);
                let leader = Some(index as usize % self.ports.len())
                    .filter(|node| state.down != Some(*node));
                out.copy[leader_at..][..4].copy_from_slice(&broker_id(leader.unwrap_or(0)));
                for _replica_list in 0..3 {
                    let replicas = out.copy_length();
                    out.copy_bytes(4 * replicas);
                }
                out.copy_bytes(1);
            }
            // The authorized operations and tags.
            out.copy_bytes(4 + 1);
        }
        out.copy_bytes(out.rest.len());
        out.copy
    }
}

fn int(number: usize) -> [u8; 4] {
    (number as u32).to_be_bytes()
}

fn address(port: u16) -> Vec<u8> {
    [HOST.as_bytes(), &int(port.into())].concat()
}
