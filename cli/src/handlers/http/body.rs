//! Reads response bodies. A server that streams sends its 200 before it does the work, so only the end of the body shows that
//! the work is done.

use std::time::Duration;

use http_body_util::BodyExt;
use hyper::HeaderMap;
use hyper::body::{Body, Incoming};
use hyper::header::TRANSFER_ENCODING;
use hyper::http::response::Parts;
use keyway::__private::timed_out;
use keyway::{Failure, Reason};
use tokio::time::{Instant, timeout_at};

use crate::http::client::format_error_chain;

/// Max bytes that are read only so that the connection can be reused.
const MAX_DRAINED_BYTES: usize = 64 * 1024;

const HINT: &str = "if the status alone means that the record is done, set --allow-incomplete-body";

/// Reads and discards a body. Fails if it is truncated, or at the `deadline` that follows from the request's `timeout`.
pub(super) async fn read_to_end(
    head: &Parts,
    mut body: Incoming,
    deadline: Instant,
    timeout: Duration,
) -> Result<(), Reason> {
    let ends_by_close = body.size_hint().exact().is_none() && !is_chunked(&head.headers);
    let read = async {
        while body.frame().await.transpose()?.is_some() {}
        Ok::<_, hyper::Error>(())
    };
    let status = head.status;
    match timeout_at(deadline, read).await {
        Ok(Ok(())) => Ok(()),
        Ok(Err(error)) if !ends_by_close => {
            let error = format_error_chain(&error);
            let text = format!("{status}, but its body is truncated ({error}); {HINT}");
            Err(Failure::connection_lost(text).reason().clone())
        }
        // Many servers close with a reset, or without TLS's close_notify. After the deadline, the pool may have closed it.
        Ok(Err(_)) if Instant::now() < deadline => Ok(()),
        _ => Err(timed_out(format!(
            "{status}, but its body did not end within {timeout:?} (--handler-timeout); {HINT}"
        ))),
    }
}

/// Only the last transfer coding frames the body (RFC 9112, 6.3).
fn is_chunked(headers: &HeaderMap) -> bool {
    let codings = headers.get_all(TRANSFER_ENCODING).iter().next_back();
    codings
        .and_then(|codings| codings.to_str().ok()?.rsplit(',').next())
        .is_some_and(|last| last.trim().eq_ignore_ascii_case("chunked"))
}

/// Drains a body that has no effect on the outcome, so that the connection can be reused. Returns its first `max` bytes.
pub(super) async fn drain(mut body: Incoming, deadline: Instant, max: usize) -> String {
    let (mut shown, mut read) = (Vec::new(), 0);
    while read < MAX_DRAINED_BYTES {
        let Ok(Some(Ok(frame))) = timeout_at(deadline, body.frame()).await else {
            break;
        };
        let data = frame.into_data().unwrap_or_default();
        read += data.len();
        let capacity = max - shown.len();
        shown.extend_from_slice(&data[..data.len().min(capacity)]);
    }
    match shown.trim_ascii() {
        b"" => String::new(),
        shown => format!(": {:?}", String::from_utf8_lossy(shown)),
    }
}
