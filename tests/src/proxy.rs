//! A proxy between one client and each node of a cluster. It can simulate distance, a network partition, slow
//! requests, or a broker that drops offset metadata.

pub(crate) mod links;
pub mod simulated;

use std::collections::HashMap;
use std::io::{self, Read, Write};
use std::net::{Shutdown, TcpListener, TcpStream};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Condvar, Mutex, MutexGuard, mpsc};
use std::thread;
use std::time::{Duration, Instant};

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

/// The max number of frames on their way in one direction of a connection.
const MAX_FRAMES_IN_FLIGHT: usize = 64;

/// A larger Fetch response is one with records, which is not worth searching for addresses.
const MAX_SEARCHED_FETCH_BYTES: usize = 16 << 10;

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

#[derive(Default)]
struct Traffic {
    /// The indices of the nodes that can't be reached, or of the links between nodes.
    disconnected: Vec<usize>,
    outage: Option<Outage>,
    /// The id of the node that Metadata responses name as the controller.
    controller: Option<i32>,
    /// The direction, API key and topic of each frame at which to reset a connection.
    resets: Vec<(Direction, i16, Option<String>)>,
    /// A topic, and how many more of its successful writes get an error response.
    failed_acks: (String, usize),
    /// The API key whose requests wait.
    held: Option<i16>,
    /// True if other requests overtake a held one.
    allows_overtaking: bool,
    /// True once a request has waited.
    has_held: bool,
    /// The number of assignments to drop from heartbeat responses, including those that were dropped.
    assignments_to_drop: usize,
    dropped_assignments: usize,
    /// A topic, and how many more of its Produce requests are to be rejected.
    rejected_writes: (String, usize),
    /// The number of responses by API key and node.
    responses: HashMap<(i16, usize), usize>,
    /// How many more responses are delayed, and by how much.
    slow_responses: (usize, Duration),
    /// A text whose last byte is changed in Fetch responses.
    damaged: Option<String>,
    /// The bytes of all Fetch responses.
    fetched_bytes: u64,
    /// The topic that is hidden during joins, true during one, and the number of joins left.
    hidden: Option<(String, bool, usize)>,
    /// The bodies of all Metadata responses.
    metadata: Vec<u8>,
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

    /// While `true`, nothing is forwarded and no connection is closed, as when packets are dropped.
    pub fn set_disconnected(&self, is_disconnected: bool) {
        self.disconnect_only((0..self.0.ports.len()).filter(|_| is_disconnected));
    }

    /// Disconnects the nodes with these indices like [`set_disconnected`](Self::set_disconnected), and reconnects the others.
    pub fn disconnect_only(&self, nodes: impl IntoIterator<Item = usize>) {
        self.0.traffic().disconnected = nodes.into_iter().collect();
        self.0.unblocked.notify_all();
    }

    /// Begins an outage, or ends it.
    pub fn set_outage(&self, outage: Option<Outage>) {
        self.0.traffic().outage = outage;
    }

    /// Names the node with this id as the controller in each Metadata response that lists it, so that admin requests go there.
    /// With KRaft, each response names a random broker.
    pub fn prefer_as_controller(&self, id: i32) {
        self.0.traffic().controller = Some(id);
    }

    /// Closes the connection instead of forwarding the next frame that has this API key, and names this topic.
    pub fn reset_at(&self, direction: Direction, api_key: i16, topic: Option<&str>) {
        let reset = (direction, api_key, topic.map(str::to_owned));
        self.0.traffic().resets.push(reset);
    }

    /// Reports a timeout for this many successful writes to partition 0 of a topic, and keeps the connection.
    pub fn fail_acks(&self, topic: &str, responses: usize) {
        self.0.traffic().failed_acks = (topic.to_owned(), responses);
    }

    /// Returns true until the faults of [`Proxy::reset_at`] and [`Proxy::fail_acks`] have happened.
    pub fn has_pending_faults(&self) -> bool {
        let traffic = self.0.traffic();
        !traffic.resets.is_empty() || traffic.failed_acks.1 > 0
    }

    /// Holds back the requests with this API key, and those behind them on their connections. `None` releases them.
    pub fn hold(&self, api_key: Option<i16>) {
        self.0.traffic().held = api_key;
        self.0.unblocked.notify_all();
    }

    /// From now on, lets other requests overtake a held one. librdkafka matches responses by their correlation ids.
    pub fn allow_overtaking(&self) {
        self.0.traffic().allows_overtaking = true;
    }

    /// Returns true once a request was held back.
    pub fn has_held(&self) -> bool {
        self.0.traffic().has_held
    }

    /// Returns the number of responses with this API key from each node.
    pub fn responses(&self, api_key: i16) -> Vec<usize> {
        let traffic = self.0.traffic();
        let count = |node| traffic.responses.get(&(api_key, node)).copied();
        Vec::from_iter((0..self.0.ports.len()).map(|node| count(node).unwrap_or(0)))
    }

    /// Returns the bytes of all Fetch responses.
    pub fn fetched_bytes(&self) -> u64 {
        self.0.traffic().fetched_bytes
    }

    /// Returns true if a Metadata response has named this topic.
    pub fn has_listed(&self, topic: &str) -> bool {
        contains(&self.0.traffic().metadata, topic)
    }

    /// Plays a broker that has not heard of this topic yet, from the JoinGroup to the SyncGroup of the next `joins` joins.
    pub fn hide_during_joins(&self, topic: &str, joins: usize) {
        self.0.traffic().hidden = Some((topic.to_owned(), false, joins));
    }

    /// Strips the next assignment with partitions from its ConsumerGroupHeartbeat response. The client sees what the retry
    /// of a timed-out heartbeat gets: a valid epoch, and no assignment.
    pub fn drop_next_assignment(&self) {
        self.0.traffic().assignments_to_drop += 1;
    }

    /// Makes the broker reject this many Produce requests for a topic with a retriable error, and keep the connection.
    pub fn reject_writes(&self, topic: &str, requests: usize) {
        self.0.traffic().rejected_writes = (topic.to_owned(), requests);
    }

    /// Returns true once all requests of [`Proxy::reject_writes`] were sent.
    pub fn has_rejected_writes(&self) -> bool {
        self.0.traffic().rejected_writes.1 == 0
    }

    /// Returns true once an assignment was dropped.
    pub fn has_dropped_assignment(&self) -> bool {
        self.0.traffic().dropped_assignments > 0
    }

    /// Delays each of the next `count` responses, as a busy broker does.
    pub fn delay_responses(&self, count: usize, delay: Duration) {
        self.0.traffic().slow_responses = (count, delay);
    }

    /// From now on, strips the metadata from OffsetFetch responses.
    pub fn drop_metadata(&self) {
        self.0.drops_metadata.store(true, Ordering::Relaxed);
    }

    /// Changes a byte of this text in uncompressed batches that are fetched, as a faulty disk would. `None` ends that.
    pub fn damage(&self, text: Option<&str>) {
        self.0.traffic().damaged = text.map(str::to_owned);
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

impl ProxyState {
    fn traffic(&self) -> MutexGuard<'_, Traffic> {
        self.traffic.lock().expect("an unpoisoned lock")
    }

    /// Returns true if an outage or a reset closes the connection at this frame.
    fn closes_at(&self, direction: Direction, api_key: i16, frame: &[u8]) -> bool {
        let mut traffic = self.traffic();
        let reset = traffic.resets.iter().position(|(towards, key, topic)| {
            (*towards, *key) == (direction, api_key)
                && topic.as_ref().is_none_or(|topic| contains(frame, topic))
        });
        if let Some(index) = reset {
            traffic.resets.remove(index);
            return true;
        }
        matches!(
            (traffic.outage, direction, api_key),
            (Some(Outage::Network), ..)
                | (Some(Outage::Writes), Direction::Requests, PRODUCE)
                | (Some(Outage::Acks), Direction::Responses, PRODUCE)
        )
    }

    fn can_be_overtaken(&self, request: &[u8]) -> bool {
        let api_key = i16::from_be_bytes([request[0], request[1]]);
        let traffic = self.traffic();
        traffic.allows_overtaking && traffic.held == Some(api_key)
    }

    fn wait_while_held(&self, api_key: i16) {
        let is_held = |traffic: &mut Traffic| traffic.held == Some(api_key);
        let mut traffic = self.traffic();
        traffic.has_held |= is_held(&mut traffic);
        drop(self.unblocked.wait_while(traffic, is_held));
    }

    fn next_response_delay(&self) -> Option<Duration> {
        let (remaining, delay) = &mut self.traffic().slow_responses;
        *remaining = remaining.checked_sub(1)?;
        Some(*delay)
    }

    fn drop_assignment_if_due(&self, response: &mut Vec<u8>) {
        let mut traffic = self.traffic();
        if traffic.dropped_assignments == traffic.assignments_to_drop {
            return;
        }
        if let Some(stripped) = without_assignment(response) {
            *response = stripped;
            traffic.dropped_assignments += 1;
        }
    }

    /// Renames the hidden topic in a Metadata request. Returns the name that the response has to get back.
    fn hide_topic(&self, api_key: i16, request: &mut [u8]) -> Option<String> {
        let mut traffic = self.traffic();
        let (topic, is_joining, joins) = traffic.hidden.as_mut()?;
        match api_key {
            JOIN_GROUP => *is_joining = *joins > 0,
            SYNC_GROUP => (*is_joining, *joins) = (false, joins.saturating_sub(1)),
            METADATA if *is_joining => {
                replace_all(request, topic.as_bytes(), topic.to_uppercase().as_bytes());
                return Some(topic.clone());
            }
            _ => {}
        }
        None
    }

    /// Renames the topic in a Produce request that is to be rejected. Returns the name that the response has to get back.
    fn reject_write(&self, request: &mut [u8]) -> Option<String> {
        let (topic, remaining) = &mut self.traffic().rejected_writes;
        let name = topic.as_bytes();
        if *remaining == 0 || !contains(request, name) {
            return None;
        }
        *remaining -= 1;
        replace_all(request, name, topic.to_uppercase().as_bytes());
        Some(topic.clone())
    }

    fn damage_if_due(&self, response: &mut [u8]) {
        if let Some(text) = &self.traffic().damaged {
            let mut damaged = text.as_bytes().to_vec();
            *damaged.last_mut().expect("a text") ^= 1;
            replace_all(response, text.as_bytes(), &damaged);
        }
    }

    fn fail_ack_if_due(&self, response: &mut [u8]) {
        const REQUEST_TIMED_OUT: u8 = 7;
        let (topic, remaining) = &mut self.traffic().failed_acks;
        // The topic is followed by an array of one element: partition 0 and its error code.
        let result = |code| [topic.as_bytes(), &[2, 0, 0, 0, 0, 0, code]].concat();
        if *remaining > 0 && contains(response, result(0)) {
            *remaining -= 1;
            replace_all(response, &result(0), &result(REQUEST_TIMED_OUT));
        }
    }

    fn connect(self: &Arc<Self>, node: usize, client: TcpStream) -> io::Result<()> {
        let broker = TcpStream::connect((HOST, self.ports[node].1))?;
        // The API key, version and hidden topic of each request in flight, by its correlation id.
        let requests = Arc::new(Mutex::new(HashMap::new()));
        let (sent, link) = (Arc::clone(&requests), Arc::clone(self));
        self.forward(
            node,
            client.try_clone()?,
            broker.try_clone()?,
            Direction::Requests,
            move |request| {
                let number = |at: usize| i16::from_be_bytes([request[at], request[at + 1]]);
                link.wait_while_held(number(0));
                let (api_key, version) = (number(0), number(2));
                let hidden = match api_key {
                    PRODUCE => link.reject_write(request),
                    _ => link.hide_topic(api_key, request),
                };
                let mut sent = sent.lock().expect("an unpoisoned lock");
                sent.insert(request[4..8].to_vec(), (api_key, version, hidden));
                !link.closes_at(Direction::Requests, api_key, request)
            },
        );
        let link = Arc::clone(self);
        self.forward(
            node,
            broker,
            client,
            Direction::Responses,
            move |response| {
                let request = requests
                    .lock()
                    .expect("an unpoisoned lock")
                    .remove(&response[..4]);
                let Some((api_key, version, hidden)) = request else {
                    return true;
                };
                if let Some(delay) = link.next_response_delay() {
                    thread::sleep(delay);
                }
                if let Some(topic) = hidden {
                    replace_all(response, topic.to_uppercase().as_bytes(), topic.as_bytes());
                }
                if api_key != FETCH || response.len() <= MAX_SEARCHED_FETCH_BYTES {
                    link.advertise_proxy(response);
                }
                *link.traffic().responses.entry((api_key, node)).or_default() += 1;
                if api_key == FETCH {
                    link.traffic().fetched_bytes += response.len() as u64;
                    link.damage_if_due(response);
                }
                if api_key == PRODUCE {
                    link.fail_ack_if_due(response);
                }
                if api_key == CONSUMER_GROUP_HEARTBEAT {
                    link.drop_assignment_if_due(response);
                }
                if api_key == METADATA {
                    if let Some(id) = link.traffic().controller {
                        assert!(version >= 9, "Metadata v{version}");
                        set_controller_if_listed(response, id);
                    }
                    link.traffic().metadata.extend(&*response);
                }
                if api_key == OFFSET_FETCH && link.drops_metadata.load(Ordering::Relaxed) {
                    assert!(matches!(version, 8 | 9), "OffsetFetch v{version}");
                    *response = without_metadata(response);
                }
                !link.closes_at(Direction::Responses, api_key, response)
            },
        );
        Ok(())
    }

    /// Forwards frames until either side closes, or `change` returns false.
    fn forward(
        self: &Arc<Self>,
        node: usize,
        mut from: TcpStream,
        mut to: TcpStream,
        direction: Direction,
        change: impl Fn(&mut Vec<u8>) -> bool + Clone + Send + 'static,
    ) {
        let delay = match direction {
            Direction::Requests => self.round_trip,
            Direction::Responses => Duration::ZERO,
        };
        let (sender, frames) = mpsc::sync_channel::<(Instant, Vec<u8>)>(MAX_FRAMES_IN_FLIGHT);
        let enqueue = move |mut frame: Vec<u8>| {
            change(&mut frame) && sender.send((Instant::now() + delay, frame)).is_ok()
        };
        let link = Arc::clone(self);
        thread::spawn(move || {
            while let Ok(frame) = read_frame(&mut from) {
                if direction == Direction::Requests && link.can_be_overtaken(&frame) {
                    let enqueue = enqueue.clone();
                    thread::spawn(move || enqueue(frame));
                } else if !enqueue(frame) {
                    return;
                }
            }
        });
        let link = Arc::clone(self);
        thread::spawn(move || {
            let _ = to.set_nodelay(true);
            let _ = frames.iter().try_for_each(|(due, frame)| {
                thread::sleep(due.saturating_duration_since(Instant::now()));
                let is_disconnected = |traffic: &mut Traffic| traffic.disconnected.contains(&node);
                drop(link.unblocked.wait_while(link.traffic(), is_disconnected));
                to.write_all(&(frame.len() as u32).to_be_bytes())?;
                to.write_all(&frame)
            });
            let _ = to.shutdown(Shutdown::Both);
        });
    }

    /// Replaces the brokers' advertised addresses with the proxy's. Every response encodes one as a host followed by a
    /// 32-bit port.
    fn advertise_proxy(&self, response: &mut [u8]) {
        let address = |port: u16| [HOST.as_bytes(), &u32::from(port).to_be_bytes()].concat();
        for (port, broker_port) in &self.ports {
            replace_all(response, &address(*broker_port), &address(*port));
        }
    }
}

fn contains(frame: &[u8], part: impl AsRef<[u8]>) -> bool {
    let part = part.as_ref();
    frame.windows(part.len()).any(|bytes| bytes == part)
}

/// Replaces each `old` by `new`, which has the same length and differs.
fn replace_all(bytes: &mut [u8], old: &[u8], new: &[u8]) {
    while let Some(at) = bytes.windows(old.len()).position(|window| window == old) {
        bytes[at..at + new.len()].copy_from_slice(new);
    }
}

pub(crate) fn read_frame(from: &mut TcpStream) -> io::Result<Vec<u8>> {
    let mut length = [0; 4];
    from.read_exact(&mut length)?;
    let mut frame = vec![0; u32::from_be_bytes(length) as usize];
    from.read_exact(&mut frame)?;
    Ok(frame)
}

/// Copies a response in Kafka's flexible encoding, field by field.
struct ResponseRewriter<'r> {
    rest: &'r [u8],
    copy: Vec<u8>,
}

impl ResponseRewriter<'_> {
    fn copy_bytes(&mut self, bytes: usize) {
        let (kept, rest) = self.rest.split_at(bytes);
        self.copy.extend(kept);
        self.rest = rest;
    }

    /// Copies the length prefix of an array or a string, and returns the length.
    fn copy_length(&mut self) -> usize {
        let last = self.rest.iter().position(|byte| *byte < 0x80);
        let varint = &self.rest[..=last.expect("a varint")];
        let digits = varint.iter().rev().map(|byte| usize::from(byte & 0x7f));
        let value = digits.fold(0, |value, digit| value << 7 | digit);
        self.copy_bytes(varint.len());
        value.saturating_sub(1)
    }

    fn copy_string(&mut self) {
        let length = self.copy_length();
        self.copy_bytes(length);
    }
}

const EMPTY_TAGS_BYTES: usize = 1;
const ERROR_CODE_BYTES: usize = 2;

/// Returns `None` if this ConsumerGroupHeartbeat response assigns no partition.
fn without_assignment(response: &[u8]) -> Option<Vec<u8>> {
    const NULL_AND_EMPTY_TAGS: [u8; 2] = [0xff, 0];
    let mut rewriter = ResponseRewriter {
        rest: response,
        copy: Vec::new(),
    };
    // Copy the correlation id, throttle time, error code and message, member id, epoch and heartbeat interval.
    rewriter.copy_bytes(4 + EMPTY_TAGS_BYTES + 4 + ERROR_CODE_BYTES);
    rewriter.copy_string();
    rewriter.copy_string();
    rewriter.copy_bytes(4 + 4);
    rewriter.copy.extend(NULL_AND_EMPTY_TAGS);
    // An assignment begins with 1, and the number of its topics plus one.
    matches!(rewriter.rest, [1, 2..=u8::MAX, ..]).then_some(rewriter.copy)
}

fn set_controller_if_listed(metadata_response: &mut [u8], id: i32) {
    let (id, mut is_listed) = (id.to_be_bytes(), false);
    let mut rewriter = ResponseRewriter {
        rest: metadata_response,
        copy: Vec::new(),
    };
    // Copy the correlation id and the throttle time.
    rewriter.copy_bytes(4 + EMPTY_TAGS_BYTES + 4);
    for _broker in 0..rewriter.copy_length() {
        is_listed |= rewriter.rest.starts_with(&id);
        // Copy the id, host, port and rack.
        rewriter.copy_bytes(4);
        rewriter.copy_string();
        rewriter.copy_bytes(4);
        rewriter.copy_string();
        rewriter.copy_bytes(EMPTY_TAGS_BYTES);
    }
    // Copy the cluster id.
    rewriter.copy_string();
    let at = rewriter.copy.len();
    if is_listed {
        metadata_response[at..at + id.len()].copy_from_slice(&id);
    }
}

fn without_metadata(response: &[u8]) -> Vec<u8> {
    const EMPTY_STRING: u8 = 1;
    let mut rewriter = ResponseRewriter {
        rest: response,
        copy: Vec::new(),
    };
    // Copy the correlation id and the throttle time.
    rewriter.copy_bytes(4 + EMPTY_TAGS_BYTES + 4);
    for _group in 0..rewriter.copy_length() {
        rewriter.copy_string();
        for _topic in 0..rewriter.copy_length() {
            rewriter.copy_string();
            for _partition in 0..rewriter.copy_length() {
                // Copy the partition index, the offset and the leader epoch.
                rewriter.copy_bytes(4 + 8 + 4);
                let before = rewriter.copy.len();
                rewriter.copy_string();
                rewriter.copy.truncate(before);
                rewriter.copy.push(EMPTY_STRING);
                rewriter.copy_bytes(ERROR_CODE_BYTES + EMPTY_TAGS_BYTES);
            }
            rewriter.copy_bytes(EMPTY_TAGS_BYTES);
        }
        rewriter.copy_bytes(ERROR_CODE_BYTES + EMPTY_TAGS_BYTES);
    }
    rewriter.copy_bytes(rewriter.rest.len());
    rewriter.copy
}
