//! The position of a record.

use std::fmt;

/// The position of a record, the same for every attempt on every member. For idempotent writes, see
/// [`Record::origin`](crate::Record::origin).
///
/// Displayed as `topic/partition/offset`.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct RecordId {
    /// The record's topic.
    pub topic: String,
    /// The record's partition.
    pub partition: i32,
    /// The record's offset.
    pub offset: i64,
}

impl fmt::Display for RecordId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}/{}/{}", self.topic, self.partition, self.offset)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn record_id_displays_as_a_path() {
        let id = RecordId {
            topic: "orders".into(),
            partition: 3,
            offset: 42,
        };
        assert_eq!(id.to_string(), "orders/3/42");
    }
}
