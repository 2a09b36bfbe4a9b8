//! The HTTP server of `keyway run --http` and `keyway group serve`.
//!
//! A command only supplies a function from a [`Request`] to an [`Answer`]. The server runs on its own thread, so a
//! client can't take a worker away from record processing.
//!
//! - `address` parses and binds the listen address
//! - `client` is the HTTP client, for the commands that call a server
//! - `connections` accepts connections, and limits their number, request size and lifetime
//! - `hosts` lists this server's names
//! - `token` reads the admin token

mod address;
pub(crate) mod client;
mod connections;
mod hosts;
mod token;

use std::borrow::Cow;
use std::net::{IpAddr, TcpListener};
use std::sync::{Arc, Weak};
use std::time::{Duration, Instant};
use std::{io, thread};

use hyper::HeaderMap;
use hyper::header::HeaderName;
use keyway::__private::{AdminRequest, Hosts};
pub(crate) use keyway::__private::{Token, host_name};
use keyway::Answer;

pub(crate) use self::address::{ListenAddress, address};
pub(crate) use self::hosts::local_host_name;
pub(crate) use self::token::read_token;
use crate::output::error::CliError;

/// Max concurrent `POST` requests. Operators send them one at a time.
const MAX_CONCURRENT_POSTS: usize = 4;

/// How long to wait for open connections at shutdown. A response takes milliseconds, but browsers open spare
/// connections.
const SHUTDOWN_TIMEOUT: Duration = Duration::from_millis(250);

/// A fully read request.
pub(crate) struct Request {
    /// The method. `HEAD` arrives as `GET`.
    pub(crate) method: String,
    /// The path with its query.
    pub(crate) target: String,
    body: Vec<u8>,
    headers: HeaderMap,
    /// True if `Host` is an address, or a name of this server.
    is_for_known_host: bool,
    /// The address of the connection's other end.
    peer: IpAddr,
}

impl Request {
    pub(crate) fn for_admin_api(&self) -> AdminRequest<'_> {
        AdminRequest {
            method: &self.method,
            target: &self.target,
            headers: Cow::Borrowed(&self.headers),
            body: &self.body,
            is_local: self.is_local(),
        }
    }

    /// Returns true if the client is on this host. A sidecar or another local proxy connects from loopback too, for
    /// anyone, and so does a browser for a page that uses DNS rebinding.
    fn is_local(&self) -> bool {
        let mut names = self.headers.keys().map(HeaderName::as_str);
        let is_proxied = names.any(|name| {
            matches!(name, "forwarded" | "via" | "x-real-ip") || name.starts_with("x-forwarded-")
        });
        self.peer.to_canonical().is_loopback() && self.is_for_known_host && !is_proxied
    }
}

/// Returns a one-line plain-text response.
fn text(status: u16, line: impl std::fmt::Display) -> Answer {
    Answer::text(status, line.to_string())
}

/// A bound socket that is not being served yet.
pub(crate) struct Listener {
    socket: TcpListener,
    hosts: Hosts,
    is_loopback_only: bool,
}

impl Listener {
    /// Binds the socket. `names` are the values of `--http-host`.
    pub(crate) fn bind(address: ListenAddress, names: &[String]) -> Result<Self, CliError> {
        let socket = address.listen().map_err(|error| {
            CliError::Failed(format!(
                "--http {address}: {error}. Name a free port on an address of this machine, or port 0 for any free one"
            ))
        })?;
        Ok(Self {
            socket,
            hosts: hosts::known(names),
            is_loopback_only: address.is_loopback(),
        })
    }

    pub(crate) fn hosts(&self) -> Hosts {
        self.hosts.clone()
    }

    /// Logs the address, and serves until the process exits.
    ///
    /// All connections share one thread, so `handler` must not block, except for a `POST`.
    pub(crate) fn serve(
        self,
        handler: impl Fn(&Request) -> Answer + Send + Sync + 'static,
    ) -> Result<Server, CliError> {
        self.spawn(Box::new(handler))
            .map_err(|error| CliError::Failed(format!("the HTTP server can't start: {error}")))
    }

    fn spawn(self, handler: connections::Handler) -> io::Result<Server> {
        let Self {
            socket,
            hosts,
            is_loopback_only,
        } = self;
        let address = socket.local_addr()?;
        socket.set_nonblocking(true)?;
        let runtime = tokio::runtime::Builder::new_current_thread()
            .enable_all()
            .max_blocking_threads(MAX_CONCURRENT_POSTS)
            .build()?;
        let socket = {
            let _guard = runtime.enter();
            tokio::net::TcpListener::from_std(socket)?
        };
        let state = Arc::new(connections::ServerState {
            hosts,
            is_loopback_only,
            handler,
        });
        let server = Server(Arc::downgrade(&state));
        thread::Builder::new()
            .name("keyway-http".to_owned())
            .spawn(move || runtime.block_on(connections::accept(socket, state)))?;
        tracing::info!("the status page is at http://{address}/");
        Ok(server)
    }
}

/// A handle to the running server. Dropping it does not stop the server.
pub(crate) struct Server(Weak<connections::ServerState>);

impl Server {
    /// Waits for in-flight responses, such as the one to `POST /stop`.
    pub(crate) fn finish(self) {
        let started = Instant::now();
        // The accept loop holds one reference, and each connection another.
        while self.0.strong_count() > 1 && started.elapsed() < SHUTDOWN_TIMEOUT {
            thread::sleep(Duration::from_millis(1));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// This is a unit test because integration tests listen on loopback.
    #[test]
    fn only_a_loopback_peer_is_local() {
        for (peer, is_for_known_host, is_local) in [
            ("127.0.0.1", true, true),
            ("::1", true, true),
            ("::ffff:127.0.0.1", true, true),
            ("127.0.0.1", false, false),
            ("192.0.2.7", true, false),
            ("::ffff:192.0.2.7", true, false),
            ("2001:db8::7", true, false),
        ] {
            let request = Request {
                method: "GET".to_owned(),
                target: "/status".to_owned(),
                body: Vec::new(),
                headers: HeaderMap::new(),
                is_for_known_host,
                peer: peer.parse().expect(peer),
            };
            assert_eq!(request.is_local(), is_local, "{peer}");
        }
    }
}
