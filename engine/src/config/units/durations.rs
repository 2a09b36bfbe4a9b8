//! Parses durations, in jiff's "friendly" format or ISO 8601.

use std::time::Duration;

use jiff::{Span, SpanRelativeTo};

const EXPECTED: &str = "expected a number with a lower-case unit, such as 500ms, 1.5s, 2m or 1h30m";

/// Maximum duration. A longer one is most likely a typo.
const MAX_DURATION: Duration = Duration::from_secs(366 * 24 * 3_600);

/// Parses `2ms`, `1.5s`, `1m30s`, `5 sec`, `PT5S`.
pub fn duration(text: &str) -> Result<Duration, String> {
    let length = span(text)?
        .to_duration(SpanRelativeTo::days_are_24_hours())
        .map_err(|_| "months and years vary in length: write days, such as 30d")?;
    match Duration::try_from(length) {
        Ok(length) if length <= MAX_DURATION => Ok(length),
        Ok(_) => Err("must not be more than a year".to_owned()),
        Err(_) => Err("must not be negative".to_owned()),
    }
}

/// Parses a duration that may be negative and may have months.
pub fn span(text: &str) -> Result<Span, String> {
    let text = text.trim();
    // jiff reads `1,000ms` as 1 ms.
    if text.contains(',') {
        return Err(
            "a comma may be a decimal or a thousands separator: remove it, or use a point"
                .to_owned(),
        );
    }
    match text.parse() {
        Ok(0.0) => Ok(Span::new()),
        Ok(0.0..f64::INFINITY) => Err(format!("the unit is missing: {text}ms or {text}s?")),
        _ => text.parse().map_err(|_| EXPECTED.to_owned()),
    }
}

/// Parses a request timeout, from 100 ms to 1 h.
pub fn timeout(text: &str) -> Result<Duration, String> {
    const MIN_TIMEOUT: Duration = Duration::from_millis(100);
    const MAX_TIMEOUT: Duration = Duration::from_secs(3_600);
    match duration(text)? {
        timeout if (MIN_TIMEOUT..=MAX_TIMEOUT).contains(&timeout) => Ok(timeout),
        _ => Err("must be between 100ms and 1h".to_owned()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn parses_documented_durations() {
        for (text, micros) in [
            ("0", 0),
            ("0s", 0),
            ("50us", 50),
            ("2ms", 2_000),
            ("500ms", 500_000),
            ("1.5s", 1_500_000),
            (" 5s ", 5_000_000),
            ("5 sec", 5_000_000),
            ("PT5S", 5_000_000),
            ("75s", 75_000_000),
            ("1m30s", 90_000_000),
            ("10m", 600_000_000),
            ("1h", 3_600_000_000),
            ("1h30m", 5_400_000_000),
            ("1d", 86_400_000_000),
        ] {
            assert_eq!(duration(text), Ok(Duration::from_micros(micros)), "{text}");
        }
    }

    #[test]
    fn rejects_ambiguous_durations_with_a_hint() {
        for (text, expected) in [
            ("500", "500ms or 500s"),
            ("5M", "lower-case"),
            ("1,000ms", "comma"),
            ("PT1,000S", "comma"),
            ("1_000ms", EXPECTED),
            ("", EXPECTED),
            ("s", EXPECTED),
            ("1x", EXPECTED),
            ("-1s", "must not be negative"),
            ("5s ago", "must not be negative"),
            ("infs", EXPECTED),
            ("1e3s", EXPECTED),
            ("1..2s", EXPECTED),
            ("99999h", "a year"),
            ("1mo", "write days"),
        ] {
            let error = duration(text).expect_err(text);
            assert!(error.contains(expected), "{text}: {error}");
        }
    }
}
