//! The `Retry-After` header (RFC 9110, 10.2.3): a number of seconds, or a date.

use std::time::{Duration, SystemTime};

use httpdate::parse_http_date;
use hyper::HeaderMap;
use hyper::header::{DATE, RETRY_AFTER};

/// Returns the delay that a response requests, or `None` to use the retry policy.
pub(super) fn delay(headers: &HeaderMap, now: SystemTime) -> Option<Duration> {
    let header = |name| Some(headers.get(name)?.to_str().ok()?.trim());
    let text = header(RETRY_AFTER).filter(|text| !text.is_empty())?;
    if text.bytes().all(|byte| byte.is_ascii_digit()) {
        // Parsing only fails on overflow.
        return Some(text.parse().map_or(Duration::MAX, Duration::from_secs));
    }
    // The date is on the server's clock, which may differ from ours.
    let sent = header(DATE).and_then(|date| parse_http_date(date).ok());
    parse_http_date(text)
        .ok()?
        .duration_since(sent.unwrap_or(now))
        .ok()
}

#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests {
    use keyway::{Failure, FailureAction};

    use super::*;

    const NOW: &str = "Wed, 21 Oct 2026 07:28:00 GMT";

    fn seconds(retry_after: &str, date: Option<&str>) -> Option<u64> {
        let mut headers = HeaderMap::new();
        headers.insert(RETRY_AFTER, retry_after.parse().unwrap());
        headers.extend(date.map(|date| (DATE, date.parse().unwrap())));
        let delay = delay(&headers, parse_http_date(NOW).unwrap());
        match Failure::http_status(429, delay, "").action() {
            FailureAction::Overloaded(delay) => delay.map(|delay| delay.as_secs()),
            other => panic!("{other:?}"),
        }
    }

    #[test]
    fn seconds_are_capped() {
        assert_eq!(seconds("7", None), Some(7));
        assert_eq!(seconds("3600", None), Some(300));
        assert_eq!(seconds("99999999999999999999", None), Some(300));
    }

    #[test]
    fn dates_are_relative_to_server_clock() {
        for date in [
            "Wed, 21 Oct 2026 07:28:40 GMT",
            "Wednesday, 21-Oct-26 07:28:40 GMT",
            "Wed Oct 21 07:28:40 2026",
        ] {
            assert_eq!(seconds(date, None), Some(40), "{date}");
            let sent = Some("Wed, 21 Oct 2026 07:28:30 GMT");
            assert_eq!(seconds(date, sent), Some(10), "{date}");
        }
        assert_eq!(seconds("Thu, 22 Oct 2026 07:28:00 GMT", None), Some(300));
    }

    #[test]
    fn other_values_fall_back_to_retry_policy() {
        for text in [
            "0",
            "",
            "-1",
            "1.5",
            "soon",
            NOW,
            "Tue, 20 Oct 2026 07:28:00 GMT",
        ] {
            assert_eq!(seconds(text, None), None, "{text}");
        }
    }
}
