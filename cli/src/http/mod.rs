//! The HTTP server of `keyway run --http` and `keyway group serve`.
//!
//! The one idea: a function from a [`Request`] to an [`Answer`] is all that a command supplies. The server runs on one
//! thread of its own, so a client can't take a worker from the records.
//!
//! - `address` reads where to listen
//! - `client` is the other side, for the commands that ask a server
//! - `connections` accepts connections, and bounds their number, sizes and times
//! - `hosts` keeps web pages of other sites out
//! - `token` checks who may change something

mod address;
pub(crate) mod client;
mod connections;
mod hosts;
mod token;

use std::net::{SocketAddr, TcpListener};
use std::sync::{Arc, Weak};
use std::time::{Duration, Instant};
use std::{io, thread};

use hyper::HeaderMap;
use keyway::Answer;

pub(crate) use self::address::address;
pub(crate) use self::hosts::{host_name, own_name};
pub(crate) use self::token::Token;
use crate::refusal::Refusal;

/// The most `POST` requests that are answered at once. People send them, one after another.
const CHANGES_AT_ONCE: usize = 4;

/// The longest wait for open connections at the end. An answer takes milliseconds, but browsers open spare connections.
const FINISH_WITHIN: Duration = Duration::from_millis(250);

/// A request, read to its end.
pub(crate) struct Request {
    /// The method. `HEAD` arrives as `GET`.
    pub(crate) method: String,
    /// The path with its query.
    pub(crate) target: String,
    pub(crate) body: Vec<u8>,
    headers: HeaderMap,
    /// True if `Host` is an address, or a name of this server.
    is_for_known_host: bool,
}

/// Returns an answer of one line of text.
pub(crate) fn text(status: u16, line: impl std::fmt::Display) -> Answer {
    Answer::text(status, line.to_string())
}

/// A port that is open, and not served yet.
pub(crate) struct Listener {
    socket: TcpListener,
    hosts: hosts::Hosts,
}

impl Listener {
    /// Opens the port. `names` are the values of `--http-host`.
    pub(crate) fn bind(address: SocketAddr, names: &[String]) -> Result<Self, Refusal> {
        let socket = TcpListener::bind(address).map_err(|error| {
            Refusal::Failed(format!(
                "--http {address}: {error}. Name a free port on an address of this machine, or port 0 for any free one"
            ))
        })?;
        let hosts = hosts::Hosts::new(address.ip(), names);
        Ok(Self { socket, hosts })
    }

    /// Serves until the process ends. Logs the address.
    ///
    /// All connections share one thread, so `answer` must not wait for anything. Only for a `POST` it may.
    pub(crate) fn serve(
        self,
        answer: impl Fn(&Request) -> Answer + Send + Sync + 'static,
    ) -> Result<Server, Refusal> {
        self.spawn(Box::new(answer))
            .map_err(|error| Refusal::Failed(format!("the HTTP server can't start: {error}")))
    }

    fn spawn(self, answer: connections::Answerer) -> io::Result<Server> {
        let Self { socket, hosts } = self;
        let address = socket.local_addr()?;
        socket.set_nonblocking(true)?;
        let runtime = tokio::runtime::Builder::new_current_thread()
            .enable_all()
            .max_blocking_threads(CHANGES_AT_ONCE)
            .build()?;
        let socket = {
            let _inside = runtime.enter();
            tokio::net::TcpListener::from_std(socket)?
        };
        let site = Arc::new(connections::Site { hosts, answer });
        let server = Server(Arc::downgrade(&site));
        thread::Builder::new()
            .name("keyway-http".to_owned())
            .spawn(move || runtime.block_on(connections::accept(socket, site)))?;
        tracing::info!("the status page is at http://{address}/");
        Ok(server)
    }
}

/// A running server. It goes on when this is dropped.
pub(crate) struct Server(Weak<connections::Site>);

impl Server {
    /// Waits for answers that are under way, such as the one to the request that ends the process.
    pub(crate) fn finish(self) {
        let begun = Instant::now();
        // The accepting loop has the site once, and so has each connection.
        while self.0.strong_count() > 1 && begun.elapsed() < FINISH_WITHIN {
            thread::sleep(Duration::from_millis(1));
        }
    }
}
