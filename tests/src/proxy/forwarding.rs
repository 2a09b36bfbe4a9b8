//! Forwards the frames of one connection, and passes each to the faults.

use std::collections::HashMap;
use std::io::{self, Write};
use std::net::{Shutdown, TcpStream};
use std::sync::atomic::Ordering;
use std::sync::{Arc, Mutex, mpsc};
use std::thread;
use std::time::{Duration, Instant};

use super::faults::Traffic;
use super::frames::{read_frame, replace_all, set_controller_if_listed, without_metadata};
use super::{
    CONSUMER_GROUP_HEARTBEAT, Direction, FETCH, HOST, METADATA, OFFSET_FETCH, PRODUCE, ProxyState,
};

/// The max number of frames on their way in one direction of a connection.
const MAX_FRAMES_IN_FLIGHT: usize = 64;

/// A larger Fetch response is one with records, which is not worth searching for addresses.
const MAX_SEARCHED_FETCH_BYTES: usize = 16 << 10;

impl ProxyState {
    pub(super) fn connect(self: &Arc<Self>, node: usize, client: TcpStream) -> io::Result<()> {
        let broker = TcpStream::connect((HOST, self.ports[node].1))?;
        self.traffic().connections += 1;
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
    pub(super) fn forward(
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
                let length = (frame.len() as u32).to_be_bytes();
                link.traffic().forwarded_bytes += (length.len() + frame.len()) as u64;
                to.write_all(&length)?;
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
