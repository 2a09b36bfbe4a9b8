//! Parsers for option values. If a value is ambiguous, the error says what to write.

mod offsets;
pub(crate) mod start;
pub(crate) mod text_file;

pub(crate) use keyway::__private::{
    boolean as switch, count, duration, is_off, number, rate, record, span, timeout,
};
use keyway::{Exhausted, Retry};
use keyway_rider::RiderBytes;

pub(crate) use self::offsets::offsets;

/// Parses a rider from hex.
pub(crate) fn rider(digits: &str) -> Result<RiderBytes, String> {
    let digits = digits.trim();
    let digits = digits.strip_prefix("0x").unwrap_or(digits);
    let digits = digits.replace([' ', ':'], "");
    let bytes = hex::decode(digits).map_err(|error| error.to_string())?;
    RiderBytes::new(bytes).map_err(|error| error.to_string())
}

/// The values of `--retry`.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Retries {
    pub(crate) policy: Retry,
    /// Max attempts; 0 for no limit.
    pub(crate) attempts: u32,
}

impl Retries {
    /// Limits a policy to this many attempts; 0 for no limit.
    fn of(retry: Retry, attempts: u32) -> Self {
        let policy = match attempts {
            0 => retry,
            max => retry.attempts(max, Exhausted::Hold),
        };
        Self { policy, attempts }
    }

    /// Returns the default retry policy with a dead-letter topic. Five attempts take 15 s: long enough for most
    /// transient errors, such as a restart of a downstream service, and short enough that a record that always fails
    /// doesn't block its key for long.
    pub(crate) fn with_dead_letter_default() -> Self {
        Self::of(Retry::default(), 5)
    }

    /// Formats a `--retry` value from its four parts, with defaults for the missing ones.
    pub(crate) fn text(
        [first, factor, max_delay, attempts]: [Option<String>; 4],
        has_dead_letters: bool,
    ) -> String {
        const DEFAULT_MAX_DELAY: &str = "1m";
        let first = first.as_deref().unwrap_or("1s");
        let is_long = duration(first).ok() > duration(DEFAULT_MAX_DELAY).ok();
        let max_delay =
            max_delay
                .as_deref()
                .unwrap_or(if is_long { first } else { DEFAULT_MAX_DELAY });
        let max = if has_dead_letters {
            Self::with_dead_letter_default().attempts
        } else {
            0
        };
        let attempts = attempts.unwrap_or_else(|| max.to_string());
        [
            first,
            factor.as_deref().unwrap_or("2"),
            max_delay,
            &attempts,
        ]
        .join(",")
    }
}

/// Parses `1s,2,1m,10` (initial delay, multiplier, max delay, max attempts), or only the max attempts.
pub(crate) fn retry(text: &str) -> Result<Retries, String> {
    let is_number = |text: &str| !text.is_empty() && text.bytes().all(|byte| byte.is_ascii_digit());
    if is_number(text.trim()) {
        return Ok(Retries::of(Retry::default(), parse_attempts(text.trim())?));
    }
    let parts: Vec<&str> = text.split(',').map(str::trim).collect();
    let &[initial, factor, max_delay, attempts] = parts.as_slice() else {
        return Err("not of the form INITIAL,FACTOR,MAX,ATTEMPTS, like 1s,2,1m,10, or a number of attempts, like 3".to_owned());
    };
    let factor: f64 = factor
        .trim_matches('x')
        .parse()
        .map_err(|_| format!("the factor is not a number: {factor}"))?;
    let attempts = parse_attempts(attempts)?;
    let (initial, max_delay) = (duration(initial)?, duration(max_delay)?);
    if !factor.is_finite() || factor < 1.0 {
        return Err(format!("the factor is below 1: {factor}"));
    }
    if max_delay < initial {
        return Err("the max delay is shorter than the initial delay".to_owned());
    }
    let retry = Retry::exponential(initial).factor(factor).up_to(max_delay);
    Ok(Retries::of(retry, attempts))
}

/// Parses the max attempts; 0 for no limit.
fn parse_attempts(text: &str) -> Result<u32, String> {
    if text == "unlimited" {
        return Ok(0);
    }
    let attempts = number(text).ok();
    attempts
        .and_then(|attempts| u32::try_from(attempts).ok())
        .ok_or_else(|| format!("the number of attempts is not a number: {text}; 0 means no limit"))
}

/// Parses `property=value`. The value may contain more equals signs.
///
/// The name's characters are restricted because errors quote it: in `sasl.password: secret=` it would contain a
/// password.
pub(crate) fn property(text: &str) -> Result<(String, String), String> {
    match text.split_once('=') {
        Some((name, value)) if is_property_name(name.trim()) => {
            Ok((name.trim().to_owned(), value.trim().to_owned()))
        }
        _ => Err("not of the form property=value".to_owned()),
    }
}

/// Returns true if this is a valid property name.
pub(crate) fn is_property_name(name: &str) -> bool {
    let fits = |byte: u8| byte.is_ascii_alphanumeric() || matches!(byte, b'.' | b'_' | b'-');
    !name.is_empty() && name.bytes().all(fits)
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    #[test]
    fn parses_retry_policy() {
        for text in ["1s,2,1m,10", "1s, 2, 1m, 10", "1s,2x,PT1M,10"] {
            let retries = retry(text).expect(text);
            let policy = Retry::exponential(Duration::from_secs(1)).factor(2.0);
            let policy = policy.up_to(Duration::from_secs(60));
            assert_eq!(retries.attempts, 10);
            assert_eq!(
                retries.policy,
                policy.attempts(10, Exhausted::Hold),
                "{text}"
            );
        }
        let three = retry("3").expect("attempts");
        let written = retry("1s,2,1m,3").expect("all four");
        assert_eq!((three.attempts, three.policy), (3, written.policy));
        let filled = retry(&Retries::text(Default::default(), false));
        assert_eq!(filled.expect("defaults").policy, Retry::default());
        let default = Retries::with_dead_letter_default();
        assert_eq!(default.policy, retry("5").expect("attempts").policy);
        for text in ["1s,2,1m,0", "1s,2,1m,unlimited", "0"] {
            assert_eq!(retry(text).expect(text).attempts, 0);
        }
        for text in [
            "",
            "1s",
            "1s,2,1m",
            "1,2,3,4",
            "1s,0.5,1m,1",
            "1m,2,1s,1",
            "1s,x,1m,1",
            "1s,2,1m,-1",
        ] {
            assert!(retry(text).is_err(), "{text}");
        }
    }

    #[test]
    fn parses_rider_hex() {
        for text in [
            "68656c6c6f",
            "0x68656C6C6F",
            "68 65 6c 6c 6f",
            "68:65:6c:6c:6f",
        ] {
            assert_eq!(rider(text).expect(text).as_slice(), b"hello");
        }
        assert!(rider("xyz").is_err() && rider("").is_err());
    }

    #[test]
    fn property_value_keeps_equals_signs() {
        let pair = |name: &str, value: &str| Ok((name.to_owned(), value.to_owned()));
        assert_eq!(property("a=b=c"), pair("a", "b=c"));
        assert_eq!(property("a="), pair("a", ""));
        assert!(property("a").is_err());
        assert!(property("=a").is_err());
    }
}
