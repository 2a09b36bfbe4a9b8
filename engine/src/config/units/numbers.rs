//! Parses integers and rates.

use crate::config::limits::Rate;

const EXPECTED: &str = "expected a whole number, such as 10000 or 10k";

/// Parses `10000`, `10_000`, `10,000`, `10 000`, `10k`, `1.5M`, `1e4`.
pub fn number(text: &str) -> Result<u64, String> {
    let text = text.trim();
    if let Ok(number) = text.parse() {
        return Ok(number);
    }
    let (digits, factor) = match text.char_indices().last() {
        Some((at, 'k' | 'K')) => (&text[..at], 1e3),
        Some((at, 'm' | 'M')) => (&text[..at], 1e6),
        _ => (text, 1.0),
    };
    let digits = digits.trim_end();
    let starts_with_digit = digits.starts_with(|c: char| c.is_ascii_digit());
    let number = match parse_grouped_digits(digits) {
        Some(number) => number,
        None if factor == 1.0 && has_three_decimals(digits) => {
            return Err(
                "a point before three digits may stand for thousands: leave it out".to_owned(),
            );
        }
        None if starts_with_digit => digits.parse().map_err(|_| EXPECTED)?,
        None => return Err(EXPECTED.to_owned()),
    };
    let number: f64 = number * factor;
    // 2^53: a float represents every integer up to this exactly.
    const MAX_EXACT_INTEGER: f64 = 9_007_199_254_740_992.0;
    if number.fract() == 0.0 && (0.0..=MAX_EXACT_INTEGER).contains(&number) {
        Ok(number as u64)
    } else {
        Err(EXPECTED.to_owned())
    }
}

/// Parses digits in groups of three with a consistent thousands separator.
fn parse_grouped_digits(digits: &str) -> Option<f64> {
    let separator = digits.chars().find(|c| "_, '\u{a0}\u{202f}".contains(*c))?;
    let mut groups = digits.split(separator);
    let first = groups.next()?;
    let are_digits = |group: &str| group.bytes().all(|byte| byte.is_ascii_digit());
    let fit = (1..=3).contains(&first.len())
        && are_digits(first)
        && groups.all(|group| group.len() == 3 && are_digits(group));
    let plain = || digits.replace(separator, "").parse().ok();
    // Underscores may appear anywhere, as in source code.
    let is_literal = separator == '_'
        && digits
            .bytes()
            .all(|byte| byte.is_ascii_digit() || byte == b'_');
    (fit || is_literal).then(plain)?
}

fn has_three_decimals(digits: &str) -> bool {
    let decimals = digits.rsplit_once('.').map(|(_, decimals)| decimals);
    decimals.is_some_and(|decimals| {
        decimals.len() == 3 && decimals.bytes().all(|byte| byte.is_ascii_digit())
    })
}

/// Parses an integer of at least one.
pub fn count<N: TryFrom<u64>>(text: &str) -> Result<N, String> {
    match number(text)? {
        0 => Err("must be at least 1".to_owned()),
        count => N::try_from(count).map_err(|_| "the number is too large".to_owned()),
    }
}

/// Parses `500/s`, `500`, `1k/sec`, `30/min`, `500 per second`.
pub fn rate(text: &str) -> Result<Rate, String> {
    const EXPECTED: &str =
        "expected a number of records a second or a minute, such as 500/s or 30/min";
    let lower = text.trim().to_ascii_lowercase();
    let (records, time) = match lower.split_once('/').or_else(|| lower.split_once(" per ")) {
        Some((records, time)) => (records, time.trim()),
        None => (lower.strip_suffix("rps").unwrap_or(&lower), "s"),
    };
    let records = u32::try_from(number(records)?).map_err(|_| "the rate is too high")?;
    match time {
        "s" | "sec" | "secs" | "second" | "1s" => Ok(Rate::per_second(records)),
        "m" | "min" | "minute" | "1m" => Ok(Rate::per_minute(records)),
        "h" | "hour" => match records % 60 {
            0 => Ok(Rate::per_minute(records / 60)),
            _ => Err(EXPECTED.to_owned()),
        },
        _ => Err(EXPECTED.to_owned()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn parses_common_number_spellings() {
        for (text, read) in [
            ("0", 0),
            ("10000", 10_000),
            (" 10000 ", 10_000),
            ("10_000", 10_000),
            ("1_0000", 10_000),
            ("10,000", 10_000),
            ("10 000", 10_000),
            ("10'000", 10_000),
            ("1,000,000", 1_000_000),
            ("10k", 10_000),
            ("10 K", 10_000),
            ("1.5k", 1_500),
            ("1.125k", 1_125),
            ("2M", 2_000_000),
            ("1e4", 10_000),
            ("1E4", 10_000),
            ("18446744073709551615", u64::MAX),
        ] {
            assert_eq!(number(text), Ok(read), "{text}");
        }
        for text in [
            "", "-1", "x", "k", "1.5", "10.000", "10,00", "1,2", "1,0000", "0x10", "inf", "1e99",
            "1 2",
        ] {
            assert!(number(text).is_err(), "{text}");
        }
        assert_eq!(count::<u32>("5"), Ok(5));
        assert!(count::<u32>("0").is_err());
        assert!(count::<u32>("5e9").is_err());
    }

    #[test]
    fn parses_rates_per_second_or_minute() {
        for (text, rate) in [
            ("500/s", Rate::per_second(500)),
            ("500", Rate::per_second(500)),
            ("500/sec", Rate::per_second(500)),
            ("500 / S", Rate::per_second(500)),
            ("500 per second", Rate::per_second(500)),
            ("500rps", Rate::per_second(500)),
            ("1k/s", Rate::per_second(1_000)),
            ("30/min", Rate::per_minute(30)),
            ("60/minute", Rate::per_second(1)),
            ("120/h", Rate::per_minute(2)),
        ] {
            assert_eq!(super::rate(text), Ok(rate), "{text}");
        }
        for text in ["", "/s", "0.5/s", "-1/s", "500/x", "5 00/s", "50/h", "s"] {
            assert!(super::rate(text).is_err(), "{text}");
        }
    }
}
