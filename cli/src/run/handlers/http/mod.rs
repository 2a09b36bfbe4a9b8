//! `http:URL`: posts each record. The status of the answer decides about the record.
//!
//! ```text
//!   record --> POST, value as body, all else as headers --> 2xx            done
//!                                                           429, 5xx       failed: again, after Retry-After or --retry
//!                                                           anything else  given up: no further attempt fares better
//! ```

mod headers;

use std::time::Duration;

use http_body_util::{BodyExt, Full};
use hyper::body::{Bytes, Incoming};
use hyper::header::RETRY_AFTER;
use hyper::{HeaderMap, Method, Request, Response, StatusCode, Uri};
use keyway::{Outcome, Record};
use rustix::process::{Resource, getrlimit, setrlimit};
use tokio::time::{Instant, timeout_at};

use super::Finish;
use crate::http::client::{Client, client, with_causes};
pub(super) use crate::http::client::{WHOLE_URL, url};

/// The longest wait that a server can ask for.
const LONGEST_RETRY_AFTER: Duration = Duration::from_secs(300);

/// The most bytes that are read of an answer's body, so that the connection can be used again.
const LONGEST_BODY_BYTES: usize = 64 * 1024;

/// The most bytes of an answer that are quoted when it is no success. Only for users who asked for it, since a server
/// may send back the record that it refuses.
const SHOWN_BYTES: usize = 200;

/// Files that the process has open besides connections: those of librdkafka, logs, and threads' queues.
const OTHER_FILES: u64 = 512;

/// Posts records to a server.
#[derive(Debug)]
pub(super) struct Post {
    client: Client,
    url: Uri,
    timeout: Duration,
    finish: Finish,
    shown_bytes: usize,
}

impl Post {
    pub(super) fn new(
        url: Uri,
        timeout: Duration,
        finish: Finish,
        quotes: bool,
    ) -> Result<Self, String> {
        Ok(Self {
            client: client(&url)?,
            url,
            timeout,
            finish,
            shown_bytes: if quotes { SHOWN_BYTES } else { 0 },
        })
    }

    /// Lets the server handle a record.
    pub(super) async fn handle(&self, record: &Record) -> Outcome {
        let request = match self.request(record) {
            Ok(request) => request,
            // Another attempt could not read it either.
            Err(unreadable) => return Outcome::GiveUp(format!("http: {unreadable}").into()),
        };
        let deadline = Instant::now() + self.timeout;
        let reason = match timeout_at(deadline, self.client.request(request)).await {
            Ok(Ok(answer)) => return self.outcome(answer, record, deadline).await,
            Ok(Err(error)) => with_causes(&error),
            Err(_) => format!("no answer within {:?} (--handler-timeout)", self.timeout),
        };
        Outcome::Failed(format!("http: {reason}").into())
    }

    fn request(&self, record: &Record) -> Result<Request<Full<Bytes>>, String> {
        let value = Bytes::copy_from_slice(record.value().unwrap_or_default());
        let mut request = Request::new(Full::new(value));
        *request.method_mut() = Method::POST;
        *request.uri_mut() = self.url.clone();
        *request.headers_mut() = headers::of(record)?;
        Ok(request)
    }

    async fn outcome(
        &self,
        answer: Response<Incoming>,
        record: &Record,
        deadline: Instant,
    ) -> Outcome {
        let (head, body) = answer.into_parts();
        // The status has decided, so an error in the body does not matter.
        let begins = beginning(body, deadline, self.shown_bytes).await;
        let reason = || format!("http: {}{begins}", head.status).into();
        match verdict(head.status, &head.headers) {
            Verdict::Done => self.finish.of(record),
            Verdict::Again(None) => Outcome::Failed(reason()),
            Verdict::Again(Some(delay)) => Outcome::RetryAfter(delay, reason()),
            Verdict::GivenUp => Outcome::GiveUp(reason()),
        }
    }
}

/// The meaning of a status for the record.
#[derive(Debug, PartialEq)]
enum Verdict {
    Done,
    /// Repeat the attempt after this time, or as the retry policy says.
    Again(Option<Duration>),
    GivenUp,
}

fn verdict(status: StatusCode, headers: &HeaderMap) -> Verdict {
    if status.is_success() {
        return Verdict::Done;
    }
    if status != StatusCode::TOO_MANY_REQUESTS && !status.is_server_error() {
        return Verdict::GivenUp;
    }
    let seconds = headers.get(RETRY_AFTER).and_then(|value| {
        let digits = value.to_str().ok()?.trim();
        let is_number = !digits.is_empty() && digits.bytes().all(|byte| byte.is_ascii_digit());
        // A number too high for the type is treated as the longest wait.
        is_number.then(|| digits.parse().unwrap_or(u64::MAX))
    });
    Verdict::Again(
        seconds
            // A server that gets too many requests can't mean "at once".
            .filter(|&seconds| seconds > 0)
            .map(|seconds| Duration::from_secs(seconds).min(LONGEST_RETRY_AFTER)),
    )
}

/// Reads a body to its end, so that the connection is free again. Returns its first `most` bytes.
async fn beginning(mut body: Incoming, deadline: Instant, most: usize) -> String {
    let (mut shown, mut read) = (Vec::new(), 0);
    while read < LONGEST_BODY_BYTES {
        let Ok(Some(Ok(frame))) = timeout_at(deadline, body.frame()).await else {
            break;
        };
        let data = frame.into_data().unwrap_or_default();
        read += data.len();
        let room = most - shown.len();
        shown.extend_from_slice(&data[..data.len().min(room)]);
    }
    match shown.trim_ascii() {
        b"" => String::new(),
        shown => format!(": {:?}", String::from_utf8_lossy(shown)),
    }
}

/// Raises the limit of open files as far as the process may do that itself. Many systems begin with 1,024.
pub(super) fn allow_files(calls: u32) {
    let needed = u64::from(calls) + OTHER_FILES;
    let mut limit = getrlimit(Resource::Nofile);
    if limit.current.is_none_or(|current| current >= needed) {
        return;
    }
    limit.current = Some(limit.maximum.map_or(needed, |most| most.min(needed)));
    let is_enough = limit.current == Some(needed);
    if setrlimit(Resource::Nofile, limit).is_err() || !is_enough {
        tracing::warn!(
            runbook = crate::log::SETTINGS,
            "http: this many calls at once may need {needed} open files, and the system allows fewer (ulimit -n)"
        );
    }
}

#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests {
    use super::*;

    #[test]
    fn a_url_has_a_scheme_and_a_host_and_no_password() {
        for text in ["http://h", "https://h:8443/a?b=c", "http://[::1]:80/"] {
            assert!(url(text).is_ok(), "{text}");
        }
        for text in [
            "",
            "h",
            "/a",
            "h:80",
            "ftp://h/",
            "http://",
            "http:///a",
            "http://u:p@h/",
            "http://h /",
        ] {
            assert!(url(text).is_err(), "{text}");
        }
    }

    #[test]
    fn a_status_decides_and_retry_after_says_when() {
        let after = |text: &str| {
            let mut headers = HeaderMap::new();
            headers.insert(RETRY_AFTER, text.parse().unwrap());
            verdict(StatusCode::SERVICE_UNAVAILABLE, &headers)
        };
        let seconds = |seconds| Verdict::Again(Some(Duration::from_secs(seconds)));
        assert_eq!(after("7"), seconds(7));
        assert_eq!(after("3600"), seconds(300));
        assert_eq!(after("99999999999999999999"), seconds(300));
        for text in ["0", "", "-1", "1.5", "Wed, 21 Oct 2026 07:28:00 GMT"] {
            assert_eq!(after(text), Verdict::Again(None), "{text}");
        }
        for (status, expected) in [
            (200, Verdict::Done),
            (204, Verdict::Done),
            (301, Verdict::GivenUp),
            (400, Verdict::GivenUp),
            (404, Verdict::GivenUp),
            (429, Verdict::Again(None)),
            (500, Verdict::Again(None)),
            (599, Verdict::Again(None)),
        ] {
            let status = StatusCode::from_u16(status).unwrap();
            assert_eq!(verdict(status, &HeaderMap::new()), expected, "{status}");
        }
    }
}
