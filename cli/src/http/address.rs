//! Parses and binds the listen address.

use std::net::{Ipv4Addr, Ipv6Addr, SocketAddr, TcpListener};
use std::{fmt, io};

use socket2::{Domain, Socket, Type};

const EXPECTED: &str = "expected a port such as 9464 for loopback only, *:9464 for all interfaces, or an IP address with a port";

/// Max connections that wait to be accepted, as with [`TcpListener::bind`].
const BACKLOG: i32 = 128;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum ListenAddress {
    Ip(SocketAddr),
    /// This port on all interfaces, with IPv4 and IPv6.
    Wildcard(u16),
}

impl ListenAddress {
    pub(super) fn is_loopback(self) -> bool {
        matches!(self, Self::Ip(address) if address.ip().is_loopback())
    }

    pub(super) fn listen(self) -> io::Result<TcpListener> {
        match self {
            Self::Ip(address) => TcpListener::bind(address),
            Self::Wildcard(port) => {
                let socket = bind_wildcard(port)?;
                socket.listen(BACKLOG)?;
                Ok(socket.into())
            }
        }
    }
}

impl fmt::Display for ListenAddress {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Ip(address) => write!(f, "{address}"),
            Self::Wildcard(port) => write!(f, "*:{port}"),
        }
    }
}

/// Binds a dual-stack socket, or else one for IPv4. Hosts without IPv6 differ in the step that fails, and in its error.
fn bind_wildcard(port: u16) -> io::Result<Socket> {
    let bind = |address: SocketAddr| -> io::Result<Socket> {
        let socket = Socket::new(Domain::for_address(address), Type::STREAM, None)?;
        if address.is_ipv6() {
            // The default depends on net.ipv6.bindv6only.
            socket.set_only_v6(false)?;
        }
        socket.set_reuse_address(true)?;
        socket.bind(&address.into())?;
        Ok(socket)
    };
    bind((Ipv6Addr::UNSPECIFIED, port).into())
        .or_else(|_| bind((Ipv4Addr::UNSPECIFIED, port).into()))
}

/// Parses `9464`, `localhost:9464`, `*:9464`, or a [`SocketAddr`].
pub(crate) fn address(text: &str) -> Result<ListenAddress, String> {
    let text = text.trim();
    let loopback = |port| ListenAddress::Ip((Ipv4Addr::LOCALHOST, port).into());
    let address = match text.split_once(':').unwrap_or(("localhost", text)) {
        ("localhost", port) => port.parse().ok().map(loopback),
        ("*", port) => port.parse().ok().map(ListenAddress::Wildcard),
        _ => text.parse().ok().map(ListenAddress::Ip),
    };
    address.ok_or_else(|| EXPECTED.to_owned())
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The wildcard sockets never listen, so the test opens no port to the network.
    #[test]
    fn wildcard_is_dual_stack_or_ipv4() -> io::Result<()> {
        let socket = bind_wildcard(0)?;
        let Ok(ipv6) = TcpListener::bind((Ipv6Addr::LOCALHOST, 0)) else {
            assert!(socket.local_addr()?.is_ipv4() || !socket.only_v6()?);
            return Ok(());
        };
        assert!(socket.local_addr()?.is_ipv6() && !socket.only_v6()?);
        // IPv6 is unavailable on this port. Another process may have it for IPv4.
        let port = ipv6.local_addr()?.port();
        match bind_wildcard(port) {
            Ok(socket) => assert!(socket.local_addr()?.is_ipv4()),
            Err(_) => assert!(TcpListener::bind((Ipv4Addr::LOCALHOST, port)).is_err()),
        }
        Ok(())
    }

    #[test]
    fn defaults_to_loopback() {
        for (text, read) in [
            ("9464", "127.0.0.1:9464"),
            (" localhost:9464 ", "127.0.0.1:9464"),
            ("[::1]:0", "[::1]:0"),
            ("0.0.0.0:1", "0.0.0.0:1"),
            ("*:1", "*:1"),
        ] {
            assert_eq!(address(text).expect(text).to_string(), read);
        }
        for text in ["", ":9464", "0.0.0.0", "65536", "::1", "http://localhost:1"] {
            assert!(address(text).is_err(), "{text}");
        }
    }
}
