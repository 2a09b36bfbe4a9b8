//! The connection pool of `http:URL`. Unlike hyper-util's, it limits a connection's age, and knows whether a failed
//! request was on a reused connection.

use std::error::Error;
use std::ops::Range;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use http_body_util::Full;
use hyper::body::{Bytes, Incoming};
use hyper::client::conn::http1::{SendRequest, handshake};
use hyper::header::{CONTENT_LENGTH, HOST, HeaderValue};
use hyper::{HeaderMap, Method, Request, Response, Uri};
use hyper_util::rt::TokioIo;
use keyway::{Failure, Reason};
use tokio::time::{Instant, timeout, timeout_at};
use tokio_util::io::InspectReader;
use tower::ServiceExt;

use crate::handlers::exhaustion::{Exhaustion, errno};
use crate::handlers::timeout_error;
use crate::http::client::{Connector, format_error_chain, is_https};

/// A connection takes requests for a random time in this range. A TCP load balancer picks a replica for each connection,
/// so new replicas get nothing until connections are replaced.
const MAX_AGE_MILLIS: Range<u64> = 30_000..60_000;

/// How long a connection may take to become idle after its response. It doesn't if the server has not read the request.
const RELEASE_TIMEOUT: Duration = Duration::from_millis(100);

#[derive(Debug)]
pub(super) struct Pool {
    connector: Connector,
    url: Uri,
    /// The URL's path and query.
    target: Uri,
    host: HeaderValue,
    request_timeout: Duration,
    /// The most recently used one is last.
    idle: Mutex<Vec<Connection>>,
}

#[derive(Debug)]
pub(super) struct Connection {
    sender: SendRequest<Full<Bytes>>,
    /// True once a byte of the current response has arrived.
    has_response: Arc<AtomicBool>,
    expires_at: Instant,
}

/// Why a request got no response, with the error message.
#[derive(Debug)]
pub(super) enum PostError {
    Exhausted(Exhaustion, String),
    /// Connecting failed without an error code. The resolver reports none when it lacks a descriptor, and it hangs when
    /// it lacks a thread.
    NotConnected(Reason),
    Failed(Reason),
}

impl PostError {
    fn of(error: &(dyn Error + 'static)) -> Self {
        let message = format_error_chain(error);
        match Exhaustion::of(error) {
            Some(cause) => Self::Exhausted(cause, message),
            None => Self::Failed(message.into()),
        }
    }

    fn of_connect(error: &(dyn Error + 'static)) -> Self {
        match errno(error) {
            Some(_) => Self::of(error),
            None => Self::NotConnected(format_error_chain(error).into()),
        }
    }

    /// See [`Failure::connection`].
    fn of_connection(self, is_refused: bool) -> Self {
        let mark = |reason| Failure::connection(is_refused, reason).reason().clone();
        match self {
            Self::Exhausted(..) => self,
            Self::NotConnected(reason) => Self::NotConnected(mark(reason)),
            Self::Failed(reason) => Self::Failed(mark(reason)),
        }
    }
}

impl Pool {
    pub(super) fn new(
        url: Uri,
        connector: Connector,
        request_timeout: Duration,
    ) -> Result<Self, String> {
        let host = url.host().unwrap_or_default();
        let default_port = if is_https(&url) { 443 } else { 80 };
        let host = match url.port_u16().filter(|port| *port != default_port) {
            Some(port) => format!("{host}:{port}"),
            None => host.to_owned(),
        };
        let query = url.query().map(|query| format!("?{query}"));
        let target = format!("{}{}", url.path(), query.unwrap_or_default());
        Ok(Self {
            connector,
            target: target.parse().map_err(|_| "the URL's path is not valid")?,
            host: host.parse().map_err(|_| "the URL's host is not valid")?,
            url,
            request_timeout,
            idle: Mutex::default(),
        })
    }

    /// Posts on an idle connection if there is one. If that fails before any byte of a response, the server has closed it
    /// or was replaced, and the other idle ones are no better. They are dropped, and the request is resent on a new one.
    pub(super) async fn post(
        &self,
        headers: HeaderMap,
        body: Bytes,
        deadline: Instant,
    ) -> Result<(Response<Incoming>, Connection), PostError> {
        let mut was_sent = false;
        if let Some(mut connection) = self.take_idle() {
            // The first request may have crashed the server.
            was_sent = true;
            let request = self.request(headers.clone(), body.clone());
            let sent = timeout_at(deadline, connection.send(request)).await;
            match sent.map_err(|_| PostError::Failed(self.timeout_error()))? {
                Ok(response) => return Ok((response, connection)),
                Err(error) if connection.has_response.load(Ordering::Relaxed) => return Err(error),
                Err(_) => self.idle().clear(),
            }
        }
        self.post_on_new(headers, body, deadline, was_sent).await
    }

    /// Posts on a new connection, and never resends.
    pub(super) async fn post_once(
        &self,
        headers: HeaderMap,
        body: Bytes,
        deadline: Instant,
    ) -> Result<(Response<Incoming>, Connection), PostError> {
        self.post_on_new(headers, body, deadline, false).await
    }

    async fn post_on_new(
        &self,
        headers: HeaderMap,
        body: Bytes,
        deadline: Instant,
        was_sent: bool,
    ) -> Result<(Response<Incoming>, Connection), PostError> {
        // The new one replaces an idle one, so that there are never more connections than concurrent calls.
        drop(self.take_idle());
        let connected = timeout_at(deadline, self.connect()).await;
        let mut connection = connected
            .unwrap_or_else(|_| Err(PostError::NotConnected(self.timeout_error())))
            .map_err(|error| error.of_connection(!was_sent))?;
        let sent = timeout_at(deadline, connection.send(self.request(headers, body))).await;
        let response = sent.map_err(|_| PostError::Failed(self.timeout_error()))??;
        Ok((response, connection))
    }

    fn timeout_error(&self) -> Reason {
        timeout_error(self.request_timeout, "")
    }

    /// Returns a connection to the pool, after its response has been read.
    pub(super) async fn release(&self, mut connection: Connection) {
        if let Ok(Ok(())) = timeout(RELEASE_TIMEOUT, connection.sender.ready()).await {
            self.idle().push(connection);
        }
    }

    /// Closes the least recently used idle connections beyond `max`.
    pub(super) fn shrink_to(&self, max: usize) {
        let mut idle = self.idle();
        let extra = idle.len().saturating_sub(max);
        idle.drain(..extra);
    }

    fn idle(&self) -> MutexGuard<'_, Vec<Connection>> {
        self.idle.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn take_idle(&self) -> Option<Connection> {
        let (mut idle, now) = (self.idle(), Instant::now());
        std::iter::from_fn(|| idle.pop())
            .find(|connection| now < connection.expires_at && !connection.sender.is_closed())
    }

    fn request(&self, mut headers: HeaderMap, body: Bytes) -> Request<Full<Bytes>> {
        headers.entry(HOST).or_insert_with(|| self.host.clone());
        // hyper omits the length of an empty body, and some servers respond 411 to such a POST.
        headers.insert(CONTENT_LENGTH, body.len().into());
        let mut request = Request::new(Full::new(body));
        *request.method_mut() = Method::POST;
        *request.uri_mut() = self.target.clone();
        *request.headers_mut() = headers;
        request
    }

    async fn connect(&self) -> Result<Connection, PostError> {
        let stream = self.connector.clone().oneshot(self.url.clone()).await;
        let stream = stream.map_err(|error| PostError::of_connect(&*error))?;
        let has_response = Arc::new(AtomicBool::new(false));
        let flag = Arc::clone(&has_response);
        let stream = InspectReader::new(TokioIo::new(stream), move |bytes| {
            flag.fetch_or(!bytes.is_empty(), Ordering::Relaxed);
        });
        let (sender, driver) = handshake(TokioIo::new(stream))
            .await
            .map_err(|error| PostError::of(&error))?;
        let max_age = Duration::from_millis(fastrand::u64(MAX_AGE_MILLIS));
        let expires_at = Instant::now() + max_age;
        // This closes a connection that stays idle, once its last possible request has timed out.
        tokio::spawn(timeout(
            max_age.saturating_add(self.request_timeout),
            driver,
        ));
        Ok(Connection {
            sender,
            has_response,
            expires_at,
        })
    }
}

impl Connection {
    async fn send(
        &mut self,
        request: Request<Full<Bytes>>,
    ) -> Result<Response<Incoming>, PostError> {
        // Relaxed is enough: hyper's channels order this with the connection's task.
        self.has_response.store(false, Ordering::Relaxed);
        let response = self.sender.send_request(request).await;
        response.map_err(|error| match self.has_response.load(Ordering::Relaxed) {
            true => PostError::of(&error),
            false => PostError::of(&error).of_connection(false),
        })
    }
}

#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;
    use crate::http::client::{TlsFiles, connector};

    fn pool(url: &str) -> Pool {
        let url = url.parse().unwrap();
        let connector = connector(
            &Uri::from_static("http://h/"),
            &TlsFiles::default(),
            [""; 3],
        )
        .unwrap();
        Pool::new(url, connector, Duration::from_secs(30)).unwrap()
    }

    #[test]
    fn request_has_origin_form_and_host() {
        for (url, target, host) in [
            ("http://h", "/", "h"),
            ("http://h?a=b", "/?a=b", "h"),
            ("http://h:80//a", "//a", "h"),
            ("https://h:443/a?b", "/a?b", "h"),
            ("https://[::1]:80/", "/", "[::1]:80"),
        ] {
            let request = pool(url).request(HeaderMap::new(), Bytes::new());
            assert_eq!(
                (
                    request.uri().to_string().as_str(),
                    request.headers()[HOST].to_str().unwrap()
                ),
                (target, host)
            );
        }
    }

    #[tokio::test]
    async fn connections_expire_at_different_times() {
        let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
        let pool = pool(&format!("http://{}", listener.local_addr().unwrap()));
        let (start, mut seconds) = (Instant::now(), BTreeSet::new());
        for _ in 0..50 {
            let mut connection = pool.connect().await.unwrap();
            assert!(connection.expires_at >= start + Duration::from_secs(30));
            assert!(connection.expires_at <= Instant::now() + Duration::from_secs(60));
            seconds.insert((connection.expires_at - start).as_secs());
            pool.idle().push(connection);
            connection = pool.take_idle().unwrap();
            connection.expires_at = start;
            pool.idle().push(connection);
            assert!(pool.take_idle().is_none());
        }
        assert!(seconds.len() > 5, "{seconds:?}");
    }
}
