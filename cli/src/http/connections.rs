//! Accepts connections and serves one request on each, within fixed limits.

use std::collections::VecDeque;
use std::convert::Infallible;
use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use http_body_util::{BodyExt, LengthLimitError, Limited};
use hyper::body::Incoming;
use hyper::server::conn::http1;
use hyper::service::service_fn;
use hyper::{Method, Response};
use hyper_util::rt::TokioIo;
use keyway::__private::Hosts;
use keyway::Answer;
use tokio::net::{TcpListener, TcpStream};
use tokio::task::JoinHandle;

use super::{Request, text};

/// Max concurrent connections. Probes, scrapers and a team's browsers need a handful.
const MAX_CONNECTIONS: usize = 64;

/// Max lifetime of a connection: Prometheus's default scrape timeout.
const CONNECTION_TIMEOUT: Duration = Duration::from_secs(10);

/// Max size of a request's line and headers. A browser sends the cookies of all ports of a host.
const MAX_HEAD_BYTES: usize = 64 * 1024;

/// Max size of a request body, which holds a few short parameters.
const MAX_BODY_BYTES: usize = 4 * 1024;

/// The backoff after a failed accept, for example when file descriptors run out.
const ACCEPT_BACKOFF: Duration = Duration::from_millis(100);

pub(super) type Handler = Box<dyn Fn(&Request) -> Answer + Send + Sync>;

/// The part of the server that all connections share.
pub(super) struct ServerState {
    pub(super) hosts: Hosts,
    /// True if the server listens on loopback only. Otherwise scrapers may use host names that we don't know.
    pub(super) is_loopback_only: bool,
    pub(super) handler: Handler,
}

/// Accepts connections forever.
pub(super) async fn accept(socket: TcpListener, state: Arc<ServerState>) {
    let mut open: VecDeque<JoinHandle<()>> = VecDeque::new();
    loop {
        let Ok((stream, peer)) = socket.accept().await else {
            tokio::time::sleep(ACCEPT_BACKOFF).await;
            continue;
        };
        open.retain(|connection| !connection.is_finished());
        // Evict the oldest connection. If new ones were rejected instead, idle clients could fail the liveness probe.
        if open.len() >= MAX_CONNECTIONS {
            open.drain(..1).for_each(|oldest| oldest.abort());
        }
        open.push_back(tokio::spawn(serve_connection(
            stream,
            peer.ip(),
            Arc::clone(&state),
        )));
        // Yield, so that in a burst each connection is polled before it can be evicted.
        tokio::task::yield_now().await;
    }
}

async fn serve_connection(stream: TcpStream, peer: IpAddr, state: Arc<ServerState>) {
    let service = service_fn(|request| async {
        Ok::<_, Infallible>(Response::<String>::from(state.respond(request, peer).await))
    });
    let connection = http1::Builder::new()
        .keep_alive(false)
        .half_close(true)
        .max_buf_size(MAX_HEAD_BYTES)
        .serve_connection(TokioIo::new(stream), service);
    // A client that disconnects or doesn't speak HTTP is not worth logging.
    let _ = tokio::time::timeout(CONNECTION_TIMEOUT, connection).await;
}

impl ServerState {
    async fn respond(self: &Arc<Self>, request: hyper::Request<Incoming>, peer: IpAddr) -> Answer {
        let (head, body) = request.into_parts();
        let body = match Limited::new(body, MAX_BODY_BYTES).collect().await {
            Ok(body) => body.to_bytes().into(),
            Err(error) if error.is::<LengthLimitError>() => {
                return text(413, format!("the body exceeds {MAX_BODY_BYTES} bytes"));
            }
            Err(_) => return text(400, "the body can't be read"),
        };
        let is_for_known_host = match self.hosts.check(&head.headers) {
            Err(rejection) if self.is_loopback_only => return rejection,
            checked => checked.is_ok(),
        };
        // hyper omits the response body for HEAD.
        let method = match head.method {
            Method::HEAD => Method::GET,
            method => method,
        };
        let target = head.uri.path_and_query();
        let request = Request {
            method: method.to_string(),
            target: target.map_or("/", |target| target.as_str()).to_owned(),
            body,
            headers: head.headers,
            is_for_known_host,
            peer,
        };
        if method != Method::POST {
            return (self.handler)(&request);
        }
        let state = Arc::clone(self);
        let answer = tokio::task::spawn_blocking(move || (state.handler)(&request)).await;
        answer.unwrap_or_else(|_| text(500, "the request has failed: see the log"))
    }
}
