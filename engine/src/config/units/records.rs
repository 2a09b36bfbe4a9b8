//! Parses the position of a record.

use crate::api::context::RecordId;

/// Parses `orders-3@57`, `orders:3:57`, `orders/3/57`, `orders[3]@57`.
pub fn record(text: &str) -> Result<RecordId, String> {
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
        (Some(partition), Some(offset)) if !topic.is_empty() && is_topic(topic) => Ok(RecordId {
            topic: topic.to_owned(),
            partition,
            offset,
        }),
        _ => Err(EXPECTED.to_owned()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn parses_record_notations_of_other_tools() {
        let named = |topic: &str, partition, offset| {
            Ok(RecordId {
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
