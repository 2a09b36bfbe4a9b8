//! Parses offsets and record positions.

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

/// A record's topic, partition and offset.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct RecordPosition {
    pub(crate) topic: String,
    pub(crate) partition: i32,
    pub(crate) offset: i64,
}

/// Parses `orders-3@57`, `orders:3:57`, `orders/3/57`, `orders[3]@57`.
pub(crate) fn record(text: &str) -> Result<RecordPosition, String> {
    const EXPECTED: &str = "a record as TOPIC-PARTITION@OFFSET, like orders-3@57";
    // These characters can't be in a topic's name. A hyphen can, so it is only a separator if one of these follows.
    let is_separator = |c: char| "@:/,".contains(c) || c.is_whitespace();
    let (topic_partition, offset) = text.trim().rsplit_once(is_separator).ok_or(EXPECTED)?;
    let topic_partition = topic_partition
        .trim_end_matches(is_separator)
        .trim_end_matches(']');
    let (topic, partition) = topic_partition
        .rsplit_once(|c| is_separator(c) || c == '[')
        .or_else(|| topic_partition.rsplit_once('-'))
        .ok_or(EXPECTED)?;
    let is_topic = |name: &str| {
        name.chars()
            .all(|c| c.is_ascii_alphanumeric() || "._-".contains(c))
    };
    let partition = partition.parse().ok().filter(|partition| *partition >= 0);
    let offset = offset.parse().ok().filter(|offset| *offset >= 0);
    match (partition, offset) {
        (Some(partition), Some(offset)) if !topic.is_empty() && is_topic(topic) => {
            Ok(RecordPosition {
                topic: topic.to_owned(),
                partition,
                offset,
            })
        }
        _ => Err(EXPECTED.to_owned()),
    }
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

    #[test]
    fn parses_record_notations_of_other_tools() {
        let named = |topic: &str, partition, offset| {
            Ok(RecordPosition {
                topic: topic.to_owned(),
                partition,
                offset,
            })
        };
        for text in [
            "orders-3@57",
            "orders:3:57",
            "orders/3/57",
            "orders-3:57",
            "orders[3]@57",
            "orders-3 @ 57",
            "orders 3 57",
            "orders,3,57",
        ] {
            assert_eq!(record(text), named("orders", 3, 57), "{text}");
        }
        assert_eq!(record("eu-orders.v-2-0@0"), named("eu-orders.v-2", 0, 0));
        for text in [
            "",
            "orders",
            "orders-3",
            "orders-3-57",
            "orders@57",
            "-3@57",
            "orders-3@-1",
            "a b-3@5",
        ] {
            assert!(record(text).is_err(), "{text}");
        }
    }
}
