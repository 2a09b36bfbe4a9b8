//! Parses byte sizes and fractions.

use bytesize::ByteSize;

use super::numbers::number;

/// Parses `256MiB`, `256Mi`, `1.5 GB`, or a number of bytes. Units with an `i` are binary, in either case.
pub(crate) fn bytes(text: &str) -> Result<usize, String> {
    let text = text.trim();
    let bytes = if text.ends_with(|last: char| last.is_ascii_digit()) {
        number(text)?
    } else {
        let size = text.parse::<ByteSize>();
        size.map_err(|_| "expected a size, such as 256MiB or 1.5GB")?
            .as_u64()
    };
    usize::try_from(bytes).map_err(|_| "the size is too large".to_owned())
}

/// Parses a size per second: `16MiB/s`, or just `16MiB`.
pub fn bytes_per_second(text: &str) -> Result<u64, String> {
    let (size, per) = text.split_once('/').unwrap_or((text, "s"));
    let is_per_second = ["s", "sec", "second"].contains(&&*per.trim().to_ascii_lowercase());
    let size = bytes(size).ok().filter(|_| is_per_second);
    size.map(|bytes| bytes as u64)
        .ok_or_else(|| "expected a size per second, such as 16MiB/s".to_owned())
}

/// Parses `50%` or `0.5`.
pub(crate) fn share(text: &str) -> Result<f64, String> {
    let (digits, whole) = match text.trim().strip_suffix('%') {
        Some(digits) => (digits, 100.0),
        None => (text, 1.0),
    };
    match digits.trim().parse::<f64>() {
        Ok(part) if (0.0..=whole).contains(&part) => Ok(part / whole),
        _ => Err("expected a fraction, such as 50% or 0.5".to_owned()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn parses_documented_sizes() {
        for (texts, size) in [
            (
                &["1 kB", "1KB", "1k", "1K", "1000B", "1000", "1_000", "1,000"][..],
                1_000,
            ),
            (&["4 KiB", "4kib", "4Ki"], 4_096),
            (&["1MiB", "1 MiB"], 1_048_576),
            (&["100 MB", "100M", "100m", "100mb"], 100_000_000),
            (&["256MiB", "256Mi", "256 mi", "0.25GiB"], 268_435_456),
            (&["1.5 GB", "1.5G"], 1_500_000_000),
        ] {
            for text in texts {
                assert_eq!(bytes(text), Ok(size), "{text}");
            }
        }
    }

    #[test]
    fn rejects_ambiguous_sizes() {
        for text in ["64.000", "1.5", "1,5GB", "1,000MB", "1 000 kB"] {
            assert!(bytes(text).is_err(), "{text}");
        }
    }

    #[test]
    fn parses_byte_rates_and_fractions() {
        for text in ["16MiB/s", "16 mib / S", "16Mi"] {
            assert_eq!(bytes_per_second(text), Ok(16 << 20), "{text}");
        }
        assert!(bytes_per_second("16MiB/min").is_err());
        assert_eq!((share("50 %"), share("0.5")), (Ok(0.5), Ok(0.5)));
        for text in ["", "MiB", "-1", "5 cows", "101%", "NaN"] {
            assert!(bytes(text).is_err() && share(text).is_err(), "{text}");
        }
    }
}
