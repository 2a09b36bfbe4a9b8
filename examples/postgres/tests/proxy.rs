//! A TCP proxy for PostgreSQL that adds latency, or holds a chosen message until the test forwards or drops it.

use std::io::{Read, Write};
use std::net::{Ipv4Addr, Shutdown, TcpListener, TcpStream};
use std::sync::atomic::{AtomicU16, AtomicU64, Ordering::SeqCst};
use std::sync::mpsc::{Sender, channel};
use std::sync::{Arc, Mutex};
use std::thread;
use std::time::{Duration, Instant};

use crate::TIMEOUT;

// Messages of the wire protocol: a type, a length and a text. A client waits for the previous response before it sends
// these requests, so each of them starts a read.
pub(crate) const BEGIN_REQUEST: Message =
    &[b"Q\0\0\0\x16START TRANSACTION\0", b"Q\0\0\0\x0aBEGIN\0"];
pub(crate) const COMMIT_REQUEST: Message = &[b"Q\0\0\0\x0bCOMMIT\0"];
pub(crate) const COMMIT_RESPONSE: Message = &[b"C\0\0\0\x0bCOMMIT\0"];
const ROLLBACK_RESPONSE: Message = &[b"C\0\0\0\x0dROLLBACK\0"];

/// A message in the spelling of each driver.
type Message = &'static [&'static [u8]];

/// A message that the proxy holds. Dropping it closes its connection.
pub(crate) struct Held(Sender<()>);

impl Held {
    pub(crate) fn forward(self) {
        self.0.send(()).unwrap();
    }
}

/// It listens until the process exits.
pub(crate) struct Proxy {
    pub(crate) port: u16,
    server_port: AtomicU16,
    connections: AtomicU64,
    transactions: AtomicU64,
    /// Connections of an earlier generation are silent.
    generation: AtomicU64,
    wanted: Mutex<Option<(Message, Sender<Held>)>>,
}

impl Proxy {
    pub(crate) fn start(server_port: u16, round_trip: Duration) -> Arc<Self> {
        let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).unwrap();
        let proxy = Arc::new(Self {
            port: listener.local_addr().unwrap().port(),
            server_port: AtomicU16::new(server_port),
            connections: AtomicU64::new(0),
            transactions: AtomicU64::new(0),
            generation: AtomicU64::new(0),
            wanted: Mutex::default(),
        });
        let shared = Arc::clone(&proxy);
        thread::spawn(move || {
            for client in listener.incoming().flatten() {
                shared.connections.fetch_add(1, SeqCst);
                let server_port = shared.server_port.load(SeqCst);
                if let Ok(server) = TcpStream::connect((Ipv4Addr::LOCALHOST, server_port)) {
                    let (client, server) = (Arc::new(client), Arc::new(server));
                    shared.relay(Arc::clone(&client), Arc::clone(&server), round_trip);
                    shared.relay(server, client, Duration::ZERO);
                }
            }
        });
        proxy
    }

    /// Calls `cause`, and waits until the proxy holds the next such message.
    #[track_caller]
    pub(crate) fn hold(&self, message: Message, cause: impl FnOnce()) -> Held {
        let (sender, held) = channel();
        *self.wanted.lock().unwrap() = Some((message, sender));
        cause();
        held.recv_timeout(TIMEOUT).expect("the message is sent")
    }

    /// Discards all that the open connections send from now on, as after a failover. New connections work.
    pub(crate) fn silence(&self) {
        self.generation.fetch_add(1, SeqCst);
    }

    /// Sends new connections to another server, as a changed DNS entry does. The open ones stay.
    pub(crate) fn redirect(&self, server_port: u16) {
        self.server_port.store(server_port, SeqCst);
    }

    /// Returns the number of connections that clients have opened.
    pub(crate) fn connections(&self) -> u64 {
        self.connections.load(SeqCst)
    }

    /// Returns the number of transactions that the server has committed or rolled back.
    pub(crate) fn transactions(&self) -> u64 {
        self.transactions.load(SeqCst)
    }

    /// Reads and writes on separate threads, so that the delays of pipelined requests overlap.
    fn relay(self: &Arc<Self>, from: Arc<TcpStream>, to: Arc<TcpStream>, delay: Duration) {
        let (proxy, (queue, queued)) = (Arc::clone(self), channel());
        let generation = self.generation.load(SeqCst);
        let _ = to.set_nodelay(true);
        thread::spawn(move || {
            let mut buffer = [0; 16_384];
            while let Ok(length @ 1..) = (&*from).read(&mut buffer) {
                if proxy.generation.load(SeqCst) != generation {
                    continue;
                }
                let bytes = buffer[..length].to_vec();
                if !proxy.may_forward(&bytes) || queue.send((Instant::now(), bytes)).is_err() {
                    break;
                }
            }
        });
        thread::spawn(move || {
            let _ = queued.iter().try_for_each(|(received, bytes)| {
                thread::sleep(delay.saturating_sub(received.elapsed()));
                (&*to).write_all(&bytes)
            });
            let _ = to.shutdown(Shutdown::Both);
        });
    }

    /// Blocks while the test holds these bytes.
    fn may_forward(&self, bytes: &[u8]) -> bool {
        let is = |message: Message| message.iter().any(|it| bytes.starts_with(it));
        if is(COMMIT_RESPONSE) || is(ROLLBACK_RESPONSE) {
            self.transactions.fetch_add(1, SeqCst);
        }
        let wanted = self
            .wanted
            .lock()
            .unwrap()
            .take_if(|(message, _)| is(message));
        wanted.is_none_or(|(_, test)| {
            let (forward, decision) = channel();
            test.send(Held(forward)).is_ok() && decision.recv().is_ok()
        })
    }
}
