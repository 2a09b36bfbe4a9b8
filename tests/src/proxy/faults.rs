//! The faults that a test turns on, what each does to a frame, and what the proxy has seen.

use std::collections::HashMap;
use std::sync::MutexGuard;
use std::sync::atomic::Ordering;
use std::time::Duration;

use super::frames::{contains, replace_all, without_assignment};
use super::{Direction, JOIN_GROUP, METADATA, Outage, PRODUCE, Proxy, ProxyState, SYNC_GROUP};

#[derive(Default)]
pub(super) struct Traffic {
    /// The indices of the nodes that can't be reached, or of the links between nodes.
    pub(super) disconnected: Vec<usize>,
    outage: Option<Outage>,
    /// The id of the node that Metadata responses name as the controller.
    pub(super) controller: Option<i32>,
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
    pub(super) responses: HashMap<(i16, usize), usize>,
    /// How many more responses are delayed, and by how much.
    slow_responses: (usize, Duration),
    /// A text whose last byte is changed in Fetch responses.
    damaged: Option<String>,
    /// The bytes of all Fetch responses.
    pub(super) fetched_bytes: u64,
    /// The bytes of all requests and responses.
    pub(super) forwarded_bytes: u64,
    /// The clients' connections, including closed ones.
    pub(super) connections: usize,
    /// The topic that is hidden during joins, true during one, and the number of joins left.
    hidden: Option<(String, bool, usize)>,
    /// The bodies of all Metadata responses.
    pub(super) metadata: Vec<u8>,
}

impl Proxy {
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

    /// Returns the bytes of all requests and responses.
    pub fn forwarded_bytes(&self) -> u64 {
        self.0.traffic().forwarded_bytes
    }

    /// Returns the number of connections that clients have opened, including closed ones.
    pub fn connections(&self) -> usize {
        self.0.traffic().connections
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

impl ProxyState {
    pub(super) fn traffic(&self) -> MutexGuard<'_, Traffic> {
        self.traffic.lock().expect("an unpoisoned lock")
    }

    /// Returns true if an outage or a reset closes the connection at this frame.
    pub(super) fn closes_at(&self, direction: Direction, api_key: i16, frame: &[u8]) -> bool {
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

    pub(super) fn can_be_overtaken(&self, request: &[u8]) -> bool {
        let api_key = i16::from_be_bytes([request[0], request[1]]);
        let traffic = self.traffic();
        traffic.allows_overtaking && traffic.held == Some(api_key)
    }

    pub(super) fn wait_while_held(&self, api_key: i16) {
        let is_held = |traffic: &mut Traffic| traffic.held == Some(api_key);
        let mut traffic = self.traffic();
        traffic.has_held |= is_held(&mut traffic);
        drop(self.unblocked.wait_while(traffic, is_held));
    }

    pub(super) fn next_response_delay(&self) -> Option<Duration> {
        let (remaining, delay) = &mut self.traffic().slow_responses;
        *remaining = remaining.checked_sub(1)?;
        Some(*delay)
    }

    pub(super) fn drop_assignment_if_due(&self, response: &mut Vec<u8>) {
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
    pub(super) fn hide_topic(&self, api_key: i16, request: &mut [u8]) -> Option<String> {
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
    pub(super) fn reject_write(&self, request: &mut [u8]) -> Option<String> {
        let (topic, remaining) = &mut self.traffic().rejected_writes;
        let name = topic.as_bytes();
        if *remaining == 0 || !contains(request, name) {
            return None;
        }
        *remaining -= 1;
        replace_all(request, name, topic.to_uppercase().as_bytes());
        Some(topic.clone())
    }

    pub(super) fn damage_if_due(&self, response: &mut [u8]) {
        if let Some(text) = &self.traffic().damaged {
            let mut damaged = text.as_bytes().to_vec();
            *damaged.last_mut().expect("a text") ^= 1;
            replace_all(response, text.as_bytes(), &damaged);
        }
    }

    pub(super) fn fail_ack_if_due(&self, response: &mut [u8]) {
        const REQUEST_TIMED_OUT: u8 = 7;
        let (topic, remaining) = &mut self.traffic().failed_acks;
        // The topic is followed by an array of one element: partition 0 and its error code.
        let result = |code| [topic.as_bytes(), &[2, 0, 0, 0, 0, 0, code]].concat();
        if *remaining > 0 && contains(response, result(0)) {
            *remaining -= 1;
            replace_all(response, &result(0), &result(REQUEST_TIMED_OUT));
        }
    }
}
