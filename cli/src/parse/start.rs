//! `--start`: the start position of partitions without a commit, as a keyword or a time.
//!
//! A time without a zone is UTC, so that the option means the same on every machine.

use jiff::Timestamp;
use jiff::civil::DateTime;
use jiff::fmt::rfc2822;
use jiff::fmt::temporal::{Pieces, TimeZoneAnnotationKind};
use jiff::tz::TimeZone;
use keyway::StartAt;

use crate::parse;

const EXPECTED: &str = "earliest, latest, or a time: 2026-12-01T00:00:00Z, 2026-12-01 01:00 +01:00, 2026-12-01 (UTC), -2h, 2h ago, \
    or seconds or milliseconds since 1970 (10 or 13 digits)";

const NEEDS_OFFSET: &str =
    "time zone names are not supported: write the UTC offset, as in 2026-12-01T17:30:00+05:30";

const UTC_NAMES: [&str; 6] = ["UTC", "UT", "GMT", "Z", "Etc/UTC", "Etc/GMT"];

/// The other names to which RFC 2822 gives an offset. Its parser reads all the rest as UTC.
const RFC_2822_ZONES: [&str; 8] = ["EST", "EDT", "CST", "CDT", "MST", "MDT", "PST", "PDT"];

/// The value of `--start`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Start {
    /// At the first record of the log.
    Earliest,
    /// After the last record.
    Latest,
    /// At the first record of this time or later.
    At(Timestamp),
}

impl Start {
    /// Parses the option. Relative times are relative to now.
    pub(crate) fn parse(text: &str) -> Result<Self, String> {
        Self::parse_at(text, Timestamp::now())
    }

    fn parse_at(text: &str, now: Timestamp) -> Result<Self, String> {
        let text = text.trim();
        // Strip the prefix that Java's consumer uses for durations in auto.offset.reset.
        let text = text.strip_prefix("by_duration:").unwrap_or(text);
        match text.to_ascii_lowercase().as_str() {
            // The spellings of auto.offset.reset are accepted too.
            "earliest" | "beginning" | "smallest" | "oldest" => return Ok(Self::Earliest),
            "latest" | "end" | "largest" | "newest" => return Ok(Self::Latest),
            "now" => return Ok(Self::At(now)),
            _ => {}
        }
        let time = match unix_timestamp(text).or_else(|| calendar_time(text)) {
            Some(time) => time?,
            None => relative_time(text, now).ok_or(EXPECTED)?,
        };
        match time {
            time if time < Timestamp::UNIX_EPOCH => {
                Err("the time is before 1970: use earliest to start at the first record".to_owned())
            }
            time => Ok(Self::At(time)),
        }
    }

    /// Converts to the engine's type, and logs the resolved time, since some spellings are ambiguous.
    pub(crate) fn resolve_and_log(self) -> StartAt {
        let Self::At(time) = self else {
            return match self {
                Self::Latest => StartAt::Latest,
                _ => StartAt::Earliest,
            };
        };
        if time > Timestamp::now() {
            tracing::warn!(
                runbook = crate::output::log::SETTINGS,
                "--start is in the future ({time}): partitions without a commit start after their last record, unless \
                 records have later timestamps"
            );
        } else {
            tracing::info!(
                "partitions without a commit start at their first record from {time} on"
            );
        }
        StartAt::Timestamp(time.as_millisecond())
    }
}

/// Parses a time like `--start`, for other options. Returns Unix milliseconds.
pub(crate) fn millis(text: &str) -> Result<i64, String> {
    Ok(match Start::parse(text)? {
        Start::Earliest => 0,
        Start::Latest => Timestamp::MAX.as_millisecond(),
        Start::At(time) => time.as_millisecond(),
    })
}

/// Parses a Unix timestamp in seconds, milliseconds, microseconds or nanoseconds. From 2001 to 2286, the number of
/// digits determines the unit. Seconds may have a fraction, and a leading `@` as for date(1).
fn unix_timestamp(text: &str) -> Option<Result<Timestamp, String>> {
    let digits = text.strip_prefix('@').unwrap_or(text);
    let (whole, fraction) = digits.split_once('.').unwrap_or((digits, ""));
    let is_number = |part: &str| part.bytes().all(|byte| byte.is_ascii_digit());
    if whole.is_empty() || !is_number(whole) || !is_number(fraction) {
        return None;
    }
    let nanos_each: i128 = match (whole.len(), fraction.len()) {
        (10, _) => 1_000_000_000,
        (13, 0) => 1_000_000,
        (16, 0) => 1_000,
        (19, 0) => 1,
        // Eight digits, such as 20261201, are a date and not a Unix timestamp.
        (8, 0) if digits == text => return None,
        _ => {
            return Some(Err(format!(
                "a time can't have {} digits: seconds since 1970 have 10, milliseconds 13",
                whole.len()
            )));
        }
    };
    let part: i128 = format!("{fraction:0<9.9}").parse().unwrap_or(0);
    let nanos = whole.parse::<i128>().ok()? * nanos_each + part;
    Some(Timestamp::from_nanosecond(nanos).map_err(|error| error.to_string()))
}

/// Parses a date, with an optional time and zone. A zone without a known offset is an error.
fn calendar_time(text: &str) -> Option<Result<Timestamp, String>> {
    if let Ok(time) = text.parse::<Timestamp>() {
        return Some(Ok(time));
    }
    let is_in =
        |names: &[&str], zone: &str| names.iter().any(|name| name.eq_ignore_ascii_case(zone));
    if let Ok(time) = rfc2822::DateTimeParser::new().parse_timestamp(text) {
        // A comment in parentheses may follow the zone.
        let zone = text.split('(').next()?.split_whitespace().next_back()?;
        let is_known =
            zone.starts_with(['+', '-']) || is_in(&UTC_NAMES, zone) || is_in(&RFC_2822_ZONES, zone);
        return Some(
            is_known
                .then_some(time)
                .ok_or_else(|| NEEDS_OFFSET.to_owned()),
        );
    }
    let (text, name) = match text.rsplit_once(' ') {
        Some((rest, name)) if is_in(&UTC_NAMES, name) || is_zone_abbreviation(rest, name) => {
            (rest.trim_end(), Some(name))
        }
        _ => (text, None),
    };
    // Git, Go and Ruby write a blank before the offset, and Go the zone's name after it.
    let text = &text.replace(" +", "+").replace(" -", "-");
    let is_named_utc = name.is_some_and(|name| is_in(&UTC_NAMES, name));
    if let Ok(time) = text.parse::<Timestamp>() {
        let offset = Pieces::parse(text).ok()?.to_numeric_offset()?;
        let is_consistent = offset.seconds() == 0 || !is_named_utc;
        return Some(
            is_consistent
                .then_some(time)
                .ok_or_else(|| NEEDS_OFFSET.to_owned()),
        );
    }
    // `Z` and `UTC` may follow a date without a time.
    let local = text
        .strip_suffix("UTC")
        .or_else(|| text.strip_suffix(['Z', 'z']))
        .unwrap_or(text)
        .trim_end();
    let pieces = Pieces::parse(local).ok()?;
    let is_utc = pieces
        .time_zone_annotation()
        .is_none_or(|zone| match zone.kind() {
            TimeZoneAnnotationKind::Named(name) => is_in(&UTC_NAMES, name.as_str()),
            TimeZoneAnnotationKind::Offset(offset) => offset.seconds() == 0,
            _ => false,
        });
    if !is_utc
        || (name.is_some() && !is_named_utc)
        || pieces
            .to_numeric_offset()
            .is_some_and(|offset| offset.seconds() != 0)
    {
        return Some(Err(NEEDS_OFFSET.to_owned()));
    }
    let local: DateTime = local.parse().ok()?;
    Some(Ok(local.to_zoned_datetime(TimeZone::UTC).ok()?.timestamp()))
}

/// Returns true for the `IST` of `17:30 +0530 IST`, but not for the unit of `12:00 -10 MIN`.
fn is_zone_abbreviation(before: &str, name: &str) -> bool {
    let last_word = before.split_whitespace().next_back().unwrap_or_default();
    let offset = last_word.rsplit(['+', '-']).next().unwrap_or_default();
    (2..=5).contains(&name.len())
        && name.bytes().all(|it| it.is_ascii_uppercase())
        && offset.len() >= 4
}

/// Parses `-2h`, `2h ago`, `1 day 2 hours ago` and `-PT2H`. Without a sign it means "ago" as well, as in `kubectl logs
/// --since 2h`.
fn relative_time(text: &str, now: Timestamp) -> Option<Timestamp> {
    if text.starts_with('+') {
        return None;
    }
    let span = parse::span(text.strip_prefix('-').unwrap_or(text)).ok()?;
    let now = now.to_zoned_datetime(TimeZone::UTC);
    now.checked_sub(span.abs())
        .ok()
        .map(|time| time.timestamp())
}

#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests {
    use super::*;

    const NOW: &str = "2026-12-23T12:00:00Z";

    fn read(text: &str) -> Result<Start, String> {
        Start::parse_at(text, NOW.parse().unwrap())
    }

    #[test]
    fn parses_common_time_formats() {
        for (texts, time) in [
            (
                &[
                    "2026-12-01T00:00:00Z",
                    "2026-12-01t00:00:00z",
                    "2026-12-01 00:00:00Z",
                    "2026-12-01 00:00:00 UTC",
                    "2026-12-01T01:00:00+01:00",
                    "2026-12-01T01:00:00+0100",
                    "2026-12-01 01:00+01",
                    "2026-12-01 01:00 +01:00",
                    "2026-11-30 19:00:00 -0500",
                    "2026-12-01 00:00:00 +0000 UTC",
                    "2026-12-01 05:30:00 +0530 IST",
                    "2026-12-01 00:00 GMT",
                    "2026-12-01 00:00 utc",
                    "2026-12-01 00:00 Z",
                    "2026-12-01 UTC",
                    "2026-12-01T00:00:00.000Z",
                    "2026-12-01T00:00:00",
                    "2026-12-01T00:00",
                    "2026-12-01 00:00",
                    "2026-12-01",
                    "2026-12-01Z",
                    "20261201",
                    " 2026-12-01 ",
                    "Tue, 1 Dec 2026 01:00:00 +0100",
                    "Tue, 01 Dec 2026 00:00:00 GMT",
                    "Tue, 01 Dec 2026 00:00:00 utc",
                    "Tue, 01 Dec 2026 01:00:00 +0100 (CET)",
                    "Mon, 30 Nov 2026 19:00:00 EST",
                    "2026-12-01T05:30:00+05:30[Asia/Kolkata]",
                    "2026-12-01T00:00:00[UTC]",
                    "1796083200",
                    "@1796083200",
                    "1796083200.0",
                    "1796083200000",
                    "1796083200000000000",
                ][..],
                "2026-12-01T00:00:00Z",
            ),
            (
                &[
                    "-2h",
                    "2h ago",
                    "2h",
                    "-120m",
                    "-1h60m",
                    "2 hours ago",
                    "-PT2H",
                    "by_duration:PT2H",
                    "-7200s",
                    "-2H",
                    "2 Hours AGO",
                    "2hrs",
                ],
                "2026-12-23T10:00:00Z",
            ),
            (&["-1d", "1 day ago", "24h ago"], "2026-12-22T12:00:00Z"),
            (&["now"], NOW),
            (&["1796083200.25"], "2026-12-01T00:00:00.25Z"),
        ] {
            let time = Ok(Start::At(time.parse().unwrap()));
            for text in texts {
                assert_eq!(read(text), time, "{text}");
            }
        }
        for text in ["earliest", "Earliest", "beginning", "oldest"] {
            assert_eq!(read(text), Ok(Start::Earliest), "{text}");
        }
        for text in ["latest", "LATEST", "end", "newest"] {
            assert_eq!(read(text), Ok(Start::Latest), "{text}");
        }
    }

    #[test]
    fn zone_name_needs_an_offset() {
        for text in [
            "2026-12-01T17:30:00[Asia/Kolkata]",
            "2026-12-01[Europe/Berlin]",
            "2026-12-01T17:30:00[+05:30]",
            "2026-12-01T17:30:00+05:30 UTC",
            "2026-12-01 13:00 CET",
            "Tue, 01 Dec 2026 17:30:00 IST",
            "1 Dec 2026 13:00 cet (not GMT)",
            "Tue, 01 Dec 2026 13:00:00 A",
        ] {
            assert_eq!(read(text), Err(NEEDS_OFFSET.to_owned()), "{text}");
        }
    }

    #[test]
    fn invalid_time_lists_expected_formats() {
        for text in [
            "",
            "-",
            "yesterday-ish",
            "2026-13-01",
            "2026-02-30T00:00:00Z",
            "01/12/2026",
            "+2h",
            "-2",
            "2x ago",
            "earliest ago",
            "2026-12-01 12:00 -10 minutes",
            "2026-12-01 12:00 -10 MIN",
            "2026-12-01 12:00 +12 hours",
        ] {
            assert_eq!(read(text), Err(EXPECTED.to_owned()), "{text}");
        }
        for text in ["0", "12345", "17960832000", "99999999999999999999999"] {
            assert!(read(text).unwrap_err().contains("digits"), "{text}");
        }
        assert!(read("1969-12-31").unwrap_err().contains("1970"));
    }
}
