//! The connection pool of `http:URL`. Unlike hyper-util's, it limits a connection's age, and knows whether a failed
//! request was on a reused connection.
//!
//! Behind a TCP load balancer, a connection stays with its replica. One to a replica that fails fast is always idle, and would get
//! most calls. So a connection is closed, at a limited rate, if it keeps failing while another succeeds. Without that success it
//! stays: after a database restart, the next replica would also have stale connections to fail on.

use std::collections::VecDeque;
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
use crate::handlers::token_bucket::TokenBucket;
use crate::handlers::{Concurrency, timeout_error};
use crate::http::client::{Connector, format_error_chain, is_https};

/// A connection takes requests for a random time in this range. A TCP load balancer picks a replica for each connection,
/// so new replicas get nothing until connections are replaced.
const MAX_AGE_MILLIS: Range<u64> = 30_000..60_000;

/// In this period, failures may close one connection for each concurrent call. That is about as many as their age closes.
const CLOSE_PERIOD: Duration = Duration::from_millis(MAX_AGE_MILLIS.start);

/// With a low concurrency it is one a second, since it can take several new connections to reach a good replica.
const MIN_CLOSES_PER_PERIOD: u32 = 30;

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
    concurrency: Arc<Concurrency>,
    closes: Mutex<TokenBucket>,
    /// When a call last got a response that was no failure.
    succeeded_at: Mutex<Option<Instant>>,
    /// Calls take the last one, which is the most recently used. Those that keep failing are at the front.
    idle: Mutex<VecDeque<Connection>>,
}

/// Whether a request is sent again after a reused connection has failed. If not, it gets a new connection.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Resend {
    Once,
    Never,
}

#[derive(Debug)]
pub(super) struct Connection {
    sender: SendRequest<Full<Bytes>>,
    /// True once a byte of the current response has arrived.
    has_response: Arc<AtomicBool>,
    expires_at: Instant,
    /// The first failure since its last success.
    failing_since: Option<Instant>,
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
        concurrency: Arc<Concurrency>,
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
            concurrency,
            closes: Mutex::default(),
            succeeded_at: Mutex::default(),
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
        resend: Resend,
    ) -> Result<(Response<Incoming>, Connection), PostError> {
        let mut was_sent = false;
        // Without a resend, a stale connection would fail the attempt, so a new one takes its place.
        // That has no rate limit, or the record would use up its attempts on one bad replica.
        if let Some(mut connection) = self.take_idle().filter(|_| resend == Resend::Once) {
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
    pub(super) async fn release(&self, mut connection: Connection, has_failed: bool) {
        let is_outlier = self.record_result(&mut connection, has_failed, Instant::now());
        if let Ok(Ok(())) = timeout(RELEASE_TIMEOUT, connection.sender.ready()).await {
            self.put_idle(connection, is_outlier, Instant::now());
        }
    }

    /// Returns true if another connection has succeeded since this one began to fail.
    fn record_result(&self, connection: &mut Connection, has_failed: bool, now: Instant) -> bool {
        let mut succeeded_at = self
            .succeeded_at
            .lock()
            .unwrap_or_else(PoisonError::into_inner);
        if !has_failed {
            (connection.failing_since, *succeeded_at) = (None, Some(now));
            return false;
        }
        *succeeded_at > Some(*connection.failing_since.get_or_insert(now))
    }

    fn put_idle(&self, connection: Connection, is_outlier: bool, now: Instant) {
        if !is_outlier {
            self.idle().push_back(connection);
        } else if !self.may_close(now) {
            self.idle().push_front(connection);
        }
    }

    /// Returns true if a usable connection may be closed because of a failure, and counts that.
    fn may_close(&self, now: Instant) -> bool {
        let max = self.concurrency.configured().max(MIN_CLOSES_PER_PERIOD);
        let mut closes = self.closes.lock().unwrap_or_else(PoisonError::into_inner);
        closes.take(max, CLOSE_PERIOD, now.into_std())
    }

    /// Closes the least recently used idle connections beyond `max`.
    pub(super) fn shrink_to(&self, max: usize) {
        let mut idle = self.idle();
        let extra = idle.len().saturating_sub(max);
        idle.drain(..extra);
    }

    fn idle(&self) -> MutexGuard<'_, VecDeque<Connection>> {
        self.idle.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn take_idle(&self) -> Option<Connection> {
        let (mut idle, now) = (self.idle(), Instant::now());
        std::iter::from_fn(|| idle.pop_back())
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
            failing_since: None,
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
        response.map_err(|error| {
            if self.has_response.load(Ordering::Relaxed) {
                PostError::of(&error)
            } else {
                PostError::of(&error).of_connection(false)
            }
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
        Pool::new(
            url,
            connector,
            Duration::from_secs(30),
            Arc::new(Concurrency::new(1)),
        )
        .unwrap()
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

    #[test]
    fn outage_closes_few_connections() {
        for (concurrency, expected) in [(1, 330), (16, 330), (1_000, 11_000)] {
            let (mut pool, start) = (pool("http://h"), Instant::now());
            pool.concurrency = Arc::new(Concurrency::new(concurrency));
            // A failure each millisecond for five minutes. The healthy day between two outages saves nothing up.
            for start in [start, start + Duration::from_secs(86_400)] {
                let failures = (0..=300_000).map(|millis| start + Duration::from_millis(millis));
                assert_eq!(
                    failures.filter(|now| pool.may_close(*now)).count(),
                    expected
                );
            }
        }
    }

    #[tokio::test]
    async fn only_a_success_elsewhere_makes_an_outlier() {
        let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
        let (pool, start) = (
            pool(&format!("http://{}", listener.local_addr().unwrap())),
            Instant::now(),
        );
        let mut connections = [pool.connect().await.unwrap(), pool.connect().await.unwrap()];
        let calls = [
            (1, false),
            (0, true),
            (0, true),
            (1, false),
            (0, true),
            (0, false),
            (0, true),
        ];
        let outliers = (0..).zip(calls).filter(|&(second, (index, has_failed))| {
            pool.record_result(
                &mut connections[index],
                has_failed,
                start + Duration::from_secs(second),
            )
        });
        assert_eq!(Vec::from_iter(outliers.map(|(second, _)| second)), [4]);
    }

    #[tokio::test]
    async fn failed_connection_that_stays_open_is_used_last() {
        let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
        let pool = pool(&format!("http://{}", listener.local_addr().unwrap()));
        let now = Instant::now();
        assert!((0..MIN_CLOSES_PER_PERIOD).all(|_| pool.may_close(now)));
        let (good, bad) = (pool.connect().await.unwrap(), pool.connect().await.unwrap());
        let expected = [good.expires_at, bad.expires_at];
        pool.put_idle(good, false, now);
        pool.put_idle(bad, true, now);
        assert_eq!(
            [(); 2].map(|()| pool.take_idle().unwrap().expires_at),
            expected
        );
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
            pool.idle().push_back(connection);
            connection = pool.take_idle().unwrap();
            connection.expires_at = start;
            pool.idle().push_back(connection);
            assert!(pool.take_idle().is_none());
        }
        assert!(seconds.len() > 5, "{seconds:?}");
    }
}
