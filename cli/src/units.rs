//! Reads the values of options as people write them. If a value could mean two things, the error says what to write.

mod places;

pub(crate) use keyway::for_command::{count, duration, number, rate, span, timeout};
use keyway::{Exhausted, Retry};
use keyway_rider::RiderBytes;

pub(crate) use self::places::{RecordName, offsets, record};

/// Reads a rider from hexadecimal digits.
pub(crate) fn rider(digits: &str) -> Result<RiderBytes, String> {
    let digits = digits.trim();
    let digits = digits.strip_prefix("0x").unwrap_or(digits);
    let digits = digits.replace([' ', ':'], "");
    let bytes = hex::decode(digits).map_err(|fault| fault.to_string())?;
    RiderBytes::new(bytes).map_err(|fault| fault.to_string())
}

/// The values of `--retry`.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Retries {
    pub(crate) policy: Retry,
    /// The most attempts; 0 for no limit.
    pub(crate) attempts: u32,
}

impl Retries {
    /// Limits a policy to this many attempts; 0 for no limit.
    fn of(retry: Retry, attempts: u32) -> Self {
        let policy = match attempts {
            0 => retry,
            most => retry.attempts(most, Exhausted::Hold),
        };
        Self { policy, attempts }
    }

    /// Returns the retries for a dead-letter topic without a limit of attempts. Five attempts take 15 s. By then, most
    /// passing faults are over, such as a restart of a service that the handler calls. And no key waits long behind a record
    /// that always fails.
    pub(crate) fn before_dead_letter() -> Self {
        Self::of(Retry::default(), 5)
    }

    /// Returns the text of `--retry` with these four parts. Those that are missing get their defaults.
    pub(crate) fn text(
        [first, factor, longest, attempts]: [Option<String>; 4],
        has_dead_letters: bool,
    ) -> String {
        const LONGEST: &str = "1m";
        let first = first.as_deref().unwrap_or("1s");
        let is_long = duration(first).ok() > duration(LONGEST).ok();
        let longest = longest
            .as_deref()
            .unwrap_or(if is_long { first } else { LONGEST });
        let most = if has_dead_letters {
            Self::before_dead_letter().attempts
        } else {
            0
        };
        let attempts = attempts.unwrap_or_else(|| most.to_string());
        [first, factor.as_deref().unwrap_or("2"), longest, &attempts].join(",")
    }
}

/// Reads `1s,2,1m,10`: the first delay, the factor, the longest delay, the most attempts; or the last one alone.
pub(crate) fn retry(text: &str) -> Result<Retries, String> {
    let is_number = |text: &str| !text.is_empty() && text.bytes().all(|byte| byte.is_ascii_digit());
    if is_number(text.trim()) {
        return Ok(Retries::of(Retry::default(), attempts_of(text.trim())?));
    }
    let parts: Vec<&str> = text.split(',').map(str::trim).collect();
    let &[initial, factor, longest, attempts] = parts.as_slice() else {
        return Err("not of the form INITIAL,FACTOR,MAX,ATTEMPTS, like 1s,2,1m,10, or a number of attempts, like 3".to_owned());
    };
    let factor: f64 = factor
        .trim_matches('x')
        .parse()
        .map_err(|_| format!("the factor is not a number: {factor}"))?;
    let attempts = attempts_of(attempts)?;
    let (initial, longest) = (duration(initial)?, duration(longest)?);
    if !factor.is_finite() || factor < 1.0 {
        return Err(format!("the factor is below 1: {factor}"));
    }
    if longest < initial {
        return Err("the longest delay is shorter than the first".to_owned());
    }
    let retry = Retry::exponential(initial).factor(factor).up_to(longest);
    Ok(Retries::of(retry, attempts))
}

/// Reads the most attempts; 0 for no limit.
fn attempts_of(text: &str) -> Result<u32, String> {
    if text == "unlimited" {
        return Ok(0);
    }
    let attempts = number(text).ok();
    attempts
        .and_then(|attempts| u32::try_from(attempts).ok())
        .ok_or_else(|| format!("the number of attempts is not a number: {text}; 0 means no limit"))
}

/// Reads `property=value`. The value may contain more equals signs.
///
/// The name may only have a name's characters, since errors quote it: in `sasl.password: secret=` it would be a
/// password.
pub(crate) fn property(text: &str) -> Result<(String, String), String> {
    match text.split_once('=') {
        Some((name, value)) if is_property_name(name.trim()) => {
            Ok((name.trim().to_owned(), value.trim().to_owned()))
        }
        _ => Err("not of the form property=value".to_owned()),
    }
}

/// Returns true if a property can have this name.
pub(crate) fn is_property_name(name: &str) -> bool {
    let fits = |byte: u8| byte.is_ascii_alphanumeric() || matches!(byte, b'.' | b'_' | b'-');
    !name.is_empty() && name.bytes().all(fits)
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    #[test]
    fn a_retry_has_four_parts() {
        for text in ["1s,2,1m,10", "1s, 2, 1m, 10", "1S,2x,PT1M,10"] {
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
        let default = Retries::before_dead_letter();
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
    fn a_rider_is_hexadecimal() {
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
    fn a_property_keeps_the_equals_signs_of_its_value() {
        let pair = |name: &str, value: &str| Ok((name.to_owned(), value.to_owned()));
        assert_eq!(property("a=b=c"), pair("a", "b=c"));
        assert_eq!(property("a="), pair("a", ""));
        assert!(property("a").is_err());
        assert!(property("=a").is_err());
    }
}
