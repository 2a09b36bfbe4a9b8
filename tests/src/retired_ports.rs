//! Keeps the ports of a mock cluster that has stopped from being used again.
//!
//! A client can outlive its test, and keeps trying to send its last commit or outputs. If the kernel gave its broker's port to
//! another test's mock broker, they would arrive there.

use std::collections::VecDeque;
use std::io;
use std::net::SocketAddr;
use std::os::fd::OwnedFd;
use std::sync::{Mutex, PoisonError};

use rustix::net::{AddressFamily, SocketFlags, SocketType, bind, socket_with, sockopt};

/// Each takes a file descriptor, of which a process often has only 1,024.
const MAX_RETIRED_PORTS: usize = 256;

static RETIRED: Mutex<VecDeque<OwnedFd>> = Mutex::new(VecDeque::new());

/// Binds these addresses on drop, without listening. Drop it right after their cluster.
pub struct RetireOnDrop(Vec<SocketAddr>);

impl RetireOnDrop {
    /// Takes the value of `bootstrap.servers`.
    pub fn new(bootstrap: &str) -> Self {
        let parse = |address: &str| address.parse().expect("an IP address and a port");
        Self(bootstrap.split(',').map(parse).collect())
    }
}

impl Drop for RetireOnDrop {
    fn drop(&mut self) {
        let mut retired = RETIRED.lock().unwrap_or_else(PoisonError::into_inner);
        // This fails while a child process has a copy of the listener.
        retired.extend(self.0.iter().filter_map(|address| reserve(address).ok()));
        let excess = retired.len().saturating_sub(MAX_RETIRED_PORTS);
        retired.drain(..excess);
    }
}

fn reserve(address: &SocketAddr) -> io::Result<OwnedFd> {
    let socket = socket_with(
        AddressFamily::INET,
        SocketType::STREAM,
        SocketFlags::CLOEXEC,
        None,
    )?;
    // The cluster's connections are still in TIME_WAIT.
    sockopt::set_socket_reuseaddr(&socket, true)?;
    bind(&socket, address)?;
    sockopt::set_socket_reuseaddr(&socket, false)?;
    Ok(socket)
}

#[cfg(test)]
mod tests {
    use std::net::{TcpListener, TcpStream};

    use keyway::testing::MockBroker;

    use super::*;

    #[test]
    fn retired_port_refuses_clients_and_listeners() {
        let broker = MockBroker::start(1).expect("a broker");
        broker.create_topic("t", 1).expect("a topic");
        broker.produce("t", 0, b"k", b"v").expect("a record");
        let address = broker.bootstrap();
        drop((broker, RetireOnDrop::new(&address)));
        assert!(TcpStream::connect(&address).is_err());
        assert!(TcpListener::bind(&address).is_err());
    }
}
