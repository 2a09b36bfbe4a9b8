//! Parses offsets.

use keyway_offsets::{Offset, OffsetRange};

use super::number;

/// Parses `57` or `57-60`, with both ends included.
pub(crate) fn offsets(text: &str) -> Result<OffsetRange, String> {
    let offset = |text: &str| {
        // Reject commas: "5,700" could be one offset with a thousands separator, or two offsets.
        let number = if text.contains(',') {
            None
        } else {
            number(text).ok()
        };
        let offset = number.and_then(|number| i64::try_from(number).ok());
        offset
            .and_then(Offset::new)
            .ok_or_else(|| format!("not an offset: {text:?}; expected N or N-M"))
    };
    let separator = ["..=", "-", "\u{2013}", ":"];
    if text.contains("..") && !text.contains("..=") {
        return Err(
            "it is ambiguous whether the end is included: write N-M, which includes both"
                .to_owned(),
        );
    }
    let ends = separator
        .iter()
        .find_map(|separator| text.split_once(separator));
    let (first, last) = ends.unwrap_or((text, text));
    let (first, last) = (offset(first)?, offset(last)?);
    OffsetRange::new(first, last).ok_or_else(|| format!("{last} comes before {first}"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn parses_offset_or_range() {
        let range = |first, last| OffsetRange::new(Offset::new(first)?, Offset::new(last)?);
        for (text, first, last) in [
            ("57", 57, 57),
            ("0-60", 0, 60),
            ("57 - 60", 57, 60),
            ("57\u{2013}60", 57, 60),
            ("57..=60", 57, 60),
            ("1_000-2_000", 1_000, 2_000),
        ] {
            assert_eq!(offsets(text).ok(), range(first, last), "{text}");
        }
        for text in [
            "",
            "-",
            "-1",
            "5-",
            "5-4",
            "5-6-7",
            "5..7",
            "5,7",
            "5,700",
            "x",
            "99999999999999999999",
        ] {
            assert!(offsets(text).is_err(), "{text}");
        }
    }
}
