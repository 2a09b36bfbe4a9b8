//! Accepts connections and answers one request on each, within fixed bounds.

use std::collections::VecDeque;
use std::convert::Infallible;
use std::sync::Arc;
use std::time::Duration;

use http_body_util::{BodyExt, Full, LengthLimitError, Limited};
use hyper::body::{Bytes, Incoming};
use hyper::header::{self, HeaderName, HeaderValue};
use hyper::server::conn::http1;
use hyper::service::service_fn;
use hyper::{Method, Response, StatusCode};
use hyper_util::rt::TokioIo;
use keyway::Answer;
use tokio::net::{TcpListener, TcpStream};
use tokio::task::JoinHandle;

use super::hosts::{self, Hosts};
use super::{Request, text};

/// The most connections at once. Probes, scrapers and a team's browsers need a handful.
const MOST_CONNECTIONS: usize = 64;

/// The longest life of a connection: Prometheus's default timeout of a scrape.
const LONGEST_CONNECTION: Duration = Duration::from_secs(10);

/// The most bytes of a request's line and headers. A browser sends the cookies of all ports of a host.
const MOST_HEAD_BYTES: usize = 64 * 1024;

/// The most bytes of a request's body, which holds a few short parameters.
const MOST_BODY_BYTES: usize = 4 * 1024;

/// The wait after a failed accept, as when the process has no file descriptor left.
const ACCEPTS_AGAIN_AFTER: Duration = Duration::from_millis(100);

/// The headers of every answer. The page may run its own script and ask its own server, and nothing else.
const ALWAYS: [(HeaderName, &str); 3] = [
    (header::CACHE_CONTROL, "no-store"),
    (header::X_CONTENT_TYPE_OPTIONS, "nosniff"),
    (
        header::CONTENT_SECURITY_POLICY,
        "default-src 'none'; script-src 'unsafe-inline'; style-src 'unsafe-inline'; img-src data:; connect-src 'self'; \
         base-uri 'none'; form-action 'none'; frame-ancestors 'none'",
    ),
];

pub(super) type Answerer = Box<dyn Fn(&Request) -> Answer + Send + Sync>;

/// The part of the server that all connections share.
pub(super) struct Site {
    pub(super) hosts: Hosts,
    pub(super) answer: Answerer,
}

/// Accepts connections for ever.
pub(super) async fn accept(socket: TcpListener, site: Arc<Site>) {
    let mut open: VecDeque<JoinHandle<()>> = VecDeque::new();
    loop {
        let Ok((stream, _)) = socket.accept().await else {
            tokio::time::sleep(ACCEPTS_AGAIN_AFTER).await;
            continue;
        };
        open.retain(|connection| !connection.is_finished());
        // The oldest makes room. If the newest were refused, silent clients would fail the liveness probe.
        if open.len() >= MOST_CONNECTIONS {
            open.drain(..1).for_each(|oldest| oldest.abort());
        }
        open.push_back(tokio::spawn(converse(stream, Arc::clone(&site))));
        // In a burst each connection gets its turn before it is the oldest.
        tokio::task::yield_now().await;
    }
}

async fn converse(stream: TcpStream, site: Arc<Site>) {
    let service = service_fn(|request| async {
        Ok::<_, Infallible>(response(site.answer_to(request).await))
    });
    let connection = http1::Builder::new()
        .keep_alive(false)
        .half_close(true)
        .max_buf_size(MOST_HEAD_BYTES)
        .serve_connection(TokioIo::new(stream), service);
    // A client that goes away, or speaks no HTTP, is not worth a line in the log.
    let _ = tokio::time::timeout(LONGEST_CONNECTION, connection).await;
}

impl Site {
    async fn answer_to(self: &Arc<Self>, request: hyper::Request<Incoming>) -> Answer {
        let (head, body) = request.into_parts();
        let body = match Limited::new(body, MOST_BODY_BYTES).collect().await {
            Ok(body) => body.to_bytes().into(),
            Err(error) if error.is::<LengthLimitError>() => {
                return text(413, format!("a body has at most {MOST_BODY_BYTES} bytes"));
            }
            Err(_) => return text(400, "the body can't be read"),
        };
        let is_for_known_host = self.hosts.knows(&head.headers);
        if self.hosts.is_private() && !is_for_known_host {
            return text(403, hosts::UNKNOWN);
        }
        // hyper leaves out the body of the answer.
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
        };
        if method != Method::POST {
            return (self.answer)(&request);
        }
        let site = Arc::clone(self);
        let answer = tokio::task::spawn_blocking(move || (site.answer)(&request)).await;
        answer.unwrap_or_else(|_| text(500, "the request has failed: see the log"))
    }
}

fn response(answer: Answer) -> Response<Full<Bytes>> {
    let status = StatusCode::from_u16(answer.status).unwrap_or(StatusCode::INTERNAL_SERVER_ERROR);
    let mut response = Response::new(Full::from(answer.body));
    *response.status_mut() = status;
    let challenge = (header::WWW_AUTHENTICATE, "Bearer");
    let headers = ALWAYS
        .into_iter()
        .chain([(header::CONTENT_TYPE, answer.content_type)])
        .chain((status == StatusCode::UNAUTHORIZED).then_some(challenge));
    let headers = headers.map(|(name, value)| (name, HeaderValue::from_static(value)));
    response.headers_mut().extend(headers);
    response
}
