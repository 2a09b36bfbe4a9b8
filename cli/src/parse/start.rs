//! `--start`: the start position of partitions without a commit, as a keyword or a time.
//!
//! A time without a zone is UTC, so that the option means the same on every machine.

use jiff::Timestamp;
use jiff::civil::DateTime;
use jiff::tz::TimeZone;
use keyway::StartAt;

use crate::parse;

const EXPECTED: &str = "expected earliest, latest, or a time: 2026-12-01T00:00:00Z, 2026-12-01T01:00+01:00, 2026-12-01 (UTC), -2h, \
    2h ago, or seconds or milliseconds since 1970 (10 or 13 digits)";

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
        let digits = text.bytes().take_while(u8::is_ascii_digit).count();
        let is_basic_format = digits == 8 && matches!(text.as_bytes().get(8), None | Some(b'T'));
        let time = if is_basic_format || text.get(4..5) == Some("-") {
            calendar_time(text)?
        } else if text.starts_with('+') || text.contains(':') {
            // jiff would read a time of day, such as 08:00:00, as a duration.
            return Err(EXPECTED.to_owned());
        } else if let Ok(number @ 0..) = text.parse() {
            unix_time(number, text.len())?
        } else {
            relative_time(text, now).ok_or(EXPECTED)?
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

/// From 2001 to 2286, the number of digits determines the unit.
fn unix_time(number: i64, digits: usize) -> Result<Timestamp, String> {
    let time = match digits {
        10 => Timestamp::from_second(number),
        13 => Timestamp::from_millisecond(number),
        _ => {
            return Err(format!(
                "a time can't have {digits} digits: seconds since 1970 have 10, milliseconds 13"
            ));
        }
    };
    time.map_err(|error| error.to_string())
}

/// Parses a date in ISO 8601, with an optional time and UTC offset.
fn calendar_time(text: &str) -> Result<Timestamp, String> {
    const FORM: &str = "write a time like 2026-12-01T17:30:00Z, and a time zone as an offset, like 2026-12-01T17:30:00+05:30";
    if let Ok(time) = text.parse() {
        return Ok(time);
    }
    // `DateTime` would ignore a zone in brackets.
    if text.contains('[') {
        return Err(FORM.to_owned());
    }
    text.parse::<DateTime>()
        .and_then(|time| time.to_zoned_datetime(TimeZone::UTC))
        .map(|time| time.timestamp())
        .map_err(|error| format!("{error}; {FORM}"))
}

/// Parses `-2h`, `2h ago` and `-PT2H`. Without a sign it means "ago" as well, as in `kubectl logs --since 2h`.
fn relative_time(text: &str, now: Timestamp) -> Option<Timestamp> {
    let span = parse::span(text).ok()?;
    let time = now.to_zoned_datetime(TimeZone::UTC).checked_sub(span.abs());
    time.ok().map(|time| time.timestamp())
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
    fn parses_documented_times() {
        for (texts, time) in [
            (
                &[
                    "2026-12-01T00:00:00Z",
                    "2026-12-01 00:00:00Z",
                    "2026-12-01T05:30:00+05:30",
                    "2026-11-30T19:00:00-0500",
                    "2026-12-01T05:30:00+05:30[Asia/Kolkata]",
                    "2026-12-01T00:00:00.000",
                    "2026-12-01 00:00",
                    " 2026-12-01 ",
                    "20261201",
                    "20261201T000000Z",
                    "1796083200",
                    "1796083200000",
                ][..],
                "2026-12-01T00:00:00Z",
            ),
            (
                &[
                    "-2h",
                    "2h ago",
                    "2h",
                    "2 hours ago",
                    "-7200s",
                    "-PT2H",
                    "by_duration:PT2H",
                ],
                "2026-12-23T10:00:00Z",
            ),
            (&["-1d", "1 day ago"], "2026-12-22T12:00:00Z"),
            (&["now"], NOW),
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
    fn invalid_time_names_the_cause() {
        for (text, cause) in [
            ("2026-12-01T17:30:00[Asia/Kolkata]", "as an offset"),
            ("2026-12-01[Europe/Berlin]", "as an offset"),
            ("2026-12-01T17:30:00[+05:30]", "as an offset"),
            ("2026-12-01T17:30:00+05:30 UTC", "as an offset"),
            ("2026-12-01 13:00 CET", "as an offset"),
            ("2026-12-01 01:00 +01:00", "as an offset"),
            ("2026-12-01+05:30", "as an offset"),
            ("2026-12-01 12:00 -10 minutes", "as an offset"),
            ("2026-13-01", "month"),
            ("2026-02-30T00:00:00Z", "day"),
            ("1969-12-31", "before 1970"),
            ("0", "digits:"),
            ("17960832", "day"),
            ("08:00:00", EXPECTED),
            ("17960832000", "11 digits"),
            ("", EXPECTED),
            ("Tue, 01 Dec 2026 17:30:00 IST", EXPECTED),
            ("01/12/2026", EXPECTED),
            ("1796083200.25", EXPECTED),
            ("+2h", EXPECTED),
            ("-2", EXPECTED),
            ("-1,000s", EXPECTED),
            ("earliest ago", EXPECTED),
        ] {
            let error = read(text).expect_err(text);
            assert!(error.contains(cause), "{text}: {error}");
        }
    }
}
