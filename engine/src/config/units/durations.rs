//! Parses durations.

use std::time::Duration;

use jiff::{Span, SpanRelativeTo};

const EXPECTED: &str = "expected a number with a unit, such as 500ms, 1.5s, 2m or 1h30m";

/// Maximum duration. A longer one is most likely a typo.
const MAX_DURATION: Duration = Duration::from_secs(366 * 24 * 3_600);

/// Parses `2ms`, `1.5s`, `1m30s`, `5 sec`, `PT5S`.
pub fn duration(text: &str) -> Result<Duration, String> {
    let span = span(text)?;
    let long = "must not be more than a year";
    let length = span
        .to_duration(SpanRelativeTo::days_are_24_hours())
        .map_err(|_| long)?;
    let length = Duration::try_from(length).map_err(|_| "must not be negative")?;
    if length <= MAX_DURATION {
        Ok(length)
    } else {
        Err(long.to_owned())
    }
}

/// Parses a duration that may be negative and may have months.
pub fn span(text: &str) -> Result<Span, String> {
    let normalized = normalized(text.trim())?;
    normalized.parse().map_err(|_| EXPECTED.to_owned())
}

/// Normalises the text for the parser, and rejects ambiguous input.
fn normalized(text: &str) -> Result<String, String> {
    let is_digit = |c: char| c.is_ascii_digit();
    if !text.is_empty() && text.chars().all(|c| is_digit(c) || ".,_".contains(c)) {
        return match text.parse() {
            Ok(0.0) => Ok("0s".to_owned()),
            _ => Err(format!("the unit is missing: {text}ms or {text}s?")),
        };
    }
    let letters: Vec<char> = text.chars().filter(|&c| c != '_').collect();
    let is_iso = matches!(letters.first(), Some('p' | 'P'));
    let mut normalized = String::with_capacity(text.len() + 2);
    for (at, &letter) in letters.iter().enumerate() {
        let (before, after) = (at.checked_sub(1).map(|at| letters[at]), letters.get(at + 1));
        let follows_digit = before.is_some_and(is_digit);
        let digits_after = letters[at + 1..]
            .iter()
            .take_while(|c| is_digit(**c))
            .count();
        match letter {
            'M' if !is_iso && !after.is_some_and(|c| c.is_alphabetic()) => {
                return Err("M may be minutes or months: write m for minutes".to_owned());
            }
            ',' if follows_digit && digits_after == 3 => {
                return Err("a comma before three digits may be a decimal or a thousands separator: remove it, or use a point".to_owned());
            }
            // Add the missing zero in `.5s` and `5.s`.
            '.' if digits_after == 0 => normalized.push_str(".0"),
            '.' if !follows_digit => normalized.push_str("0."),
            letter if is_iso => normalized.push(letter),
            letter => normalized.extend(letter.to_lowercase()),
        }
    }
    Ok(normalized)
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
    fn parses_common_duration_spellings() {
        for (text, millis) in [
            ("2ms", 2.0),
            ("50us", 0.05),
            ("50µs", 0.05),
            ("7ns", 0.000_007),
            ("1.5s", 1_500.0),
            ("1,5s", 1_500.0),
            (".5s", 500.0),
            ("5.s", 5_000.0),
            ("0s", 0.0),
            ("0", 0.0),
            ("5 s", 5_000.0),
            (" 5s ", 5_000.0),
            ("5S", 5_000.0),
            ("5sec", 5_000.0),
            ("5 Seconds", 5_000.0),
            ("500MS", 500.0),
            ("1_000ms", 1_000.0),
            ("3m", 180_000.0),
            ("3 Min", 180_000.0),
            ("1m30s", 90_000.0),
            ("1m 30s", 90_000.0),
            ("PT5S", 5_000.0),
            ("PT1M30S", 90_000.0),
            ("pt5s", 5_000.0),
            ("00:01:30", 90_000.0),
            ("1h", 3_600_000.0),
            ("2d", 172_800_000.0),
            ("1w", 604_800_000.0),
        ] {
            let read = duration(text).map(|read| read.as_secs_f64() * 1e3);
            assert!(
                read.as_ref().is_ok_and(|read| (read - millis).abs() < 1e-9),
                "{text}: {read:?}"
            );
        }
    }

    #[test]
    fn rejects_ambiguous_durations_with_a_hint() {
        for (text, expected) in [
            ("500", "500ms or 500s"),
            ("5M", "write m"),
            ("1,000ms", "comma"),
            ("", EXPECTED),
            ("s", EXPECTED),
            ("1x", EXPECTED),
            ("-1s", "must not be negative"),
            ("5s ago", "must not be negative"),
            ("infs", EXPECTED),
            ("1e3s", EXPECTED),
            ("1..2s", EXPECTED),
            ("99999h", "a year"),
            ("1y", "a year"),
        ] {
            let error = duration(text).expect_err(text);
            assert!(error.contains(expected), "{text}: {error}");
        }
    }
}
