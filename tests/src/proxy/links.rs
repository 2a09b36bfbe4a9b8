//! The proxy between the nodes of a cluster, which can isolate one node from the others.
//!
//! ```text
//!   node 1 --.    advertised port      real port
//!   node 2 --+--> proxy -------------> node 3, as a broker or as a controller
//!   node 3 --'
//! ```
//! All nodes connect from the same host to the same advertised port. So the proxy takes a connection's source from its
//! client id, such as `broker-1-fetcher-0` or `raft-client-1`.

use std::io;
use std::net::TcpStream;
use std::sync::Arc;
use std::thread;
use std::time::Duration;

use super::{Direction, HOST, Proxy, ProxyState};

/// The bytes before a request's client id: the frame's length, the API key and version, and the correlation id.
const CLIENT_ID_AT: usize = 12;

/// The links between all nodes. Node ids count from 1.
pub(crate) struct Links {
    proxy: Proxy,
    nodes: usize,
}

impl Links {
    /// Starts a proxy for each node's broker port and controller port. The nodes may start later.
    pub(crate) fn start(broker_ports: &[u16], controller_ports: &[u16]) -> Links {
        let nodes = broker_ports.len();
        let ports = [broker_ports, controller_ports].concat();
        let proxy = Proxy::listen(ports, Duration::ZERO, move |state, index, source| {
            let state = Arc::clone(state);
            // Waiting for the first request must not block the listener.
            thread::spawn(move || connect(&state, nodes, index, source));
        });
        Links { proxy, nodes }
    }

    /// Returns the port that a node has to advertise in place of this one.
    pub(crate) fn advertised_port(&self, real_port: u16) -> u16 {
        let mut ports = self.proxy.0.ports.iter();
        let found = ports.find(|(_, real)| *real == real_port);
        found.expect("a port between nodes").0
    }

    /// Forwards nothing between this node and the others, and closes no connection. `None` reconnects all nodes.
    ///
    /// The node's broker still reaches its own controller.
    pub(crate) fn isolate(&self, node: Option<usize>) {
        let links = node.into_iter().flat_map(|node| {
            let others = (1..=self.nodes).filter(move |other| *other != node);
            others.map(move |other| link(self.nodes, node, other))
        });
        self.proxy.disconnect_only(links);
    }
}

/// Returns the index by which the proxy disconnects two nodes, in both directions.
fn link(nodes: usize, one: usize, other: usize) -> usize {
    one.min(other) * nodes + one.max(other)
}

/// Forwards a connection to the port with this index.
fn connect(
    state: &Arc<ProxyState>,
    nodes: usize,
    index: usize,
    source: TcpStream,
) -> io::Result<()> {
    let client_id = peek_client_id(&source)?;
    let source_node = node_of(&client_id).filter(|node| (1..=nodes).contains(node));
    let source_node =
        source_node.unwrap_or_else(|| panic!("the client id {client_id:?} names no node"));
    let link = link(nodes, source_node, index % nodes + 1);
    let target = TcpStream::connect((HOST, state.ports[index].1))?;
    let (from, to) = (source.try_clone()?, target.try_clone()?);
    state.forward(link, from, to, Direction::Requests, |_| true);
    state.forward(link, target, source, Direction::Responses, |_| true);
    Ok(())
}

/// Returns the client id of the first request, and leaves the request unread.
fn peek_client_id(source: &TcpStream) -> io::Result<String> {
    let mut buffer = [0; 256];
    // A node sends its first request in one write. After an error it connects again.
    let received = source.peek(&mut buffer)?;
    let client_id = buffer[..received].get(CLIENT_ID_AT..).and_then(|field| {
        let (length, rest) = field.split_first_chunk()?;
        rest.get(..usize::from(u16::from_be_bytes(*length)))
    });
    let client_id = client_id.ok_or(io::ErrorKind::UnexpectedEof)?;
    Ok(String::from_utf8_lossy(client_id).into_owned())
}

/// Returns the first number in a client id.
fn node_of(client_id: &str) -> Option<usize> {
    client_id.split('-').find_map(|part| part.parse().ok())
}
