//! Parts of a pipeline that embeds Keyway: a table that is written in flushes, and a job that copies a topic to another cluster.

use std::collections::BTreeMap;
use std::time::Duration;

use keyway::group::{Group, GroupError};
use keyway::{
    Ack, Builder, ClientConfig, DeadLetters, Exhausted, Failure, Keyway, Outcome, Output, Record,
    Retry, TopicId,
};

pub const SOURCE: &str = "orders";
pub const COPY: &str = "orders.copy";

/// Returns a builder that lacks its handler. A failed record runs once more, a second later.
pub fn member(brokers: &str) -> Builder {
    Keyway::connect(brokers)
        .group("pipeline")
        .topics([SOURCE])
        .retry(Retry::every(Duration::from_secs(1)).attempts(2, Exhausted::DeadLetter))
        .dead_letters(DeadLetters::headers("dead"))
}

/// Each key's newest value.
#[derive(Debug, Default)]
pub struct Table(pub BTreeMap<String, String>);

impl Table {
    /// Writes what was gathered from an `ordered_stream`, apart from the rows that the store rejects.
    pub fn flush(&mut self, rows: Vec<(Record, Ack)>, is_rejected: impl Fn(&Record) -> bool) {
        let text = |bytes: Option<&[u8]>| String::from_utf8_lossy(bytes.unwrap_or_default()).into();
        for (record, ack) in rows {
            if is_rejected(&record) {
                ack.finish(Err::<(), _>(Failure::unavailable("the store is busy")));
            } else {
                self.0.insert(text(record.key()), text(record.value()));
                ack.done();
            }
        }
    }
}

/// Starts each partition at a checkpoint: the topic's id, and the next offset. That of another topic counts as missing.
pub fn from_checkpoint(builder: Builder, (topic, offset): (TopicId, i64)) -> Builder {
    builder.external_offsets().prepare(move |_, preparation| {
        preparation.spawn(move |preparation| {
            let is_same_topic = preparation.topic_id() == Some(topic);
            preparation.seek(if is_same_topic { offset } else { 0 })
        });
    })
}

/// Fails for records with the value `invalid`.
pub fn copy(record: &Record) -> Outcome {
    match record.value().unwrap_or_default() {
        b"invalid" => Outcome::GiveUp("not an order".into()),
        value => Output::to(COPY).value(value).into(),
    }
}

/// Copies to the cluster with these brokers.
pub fn mirror(builder: Builder, brokers: &str) -> Builder {
    let mut cluster = ClientConfig::new();
    cluster.set("bootstrap.servers", brokers);
    builder.write_to(cluster).handler(copy)
}

/// Waits until the group has completed all records that the source has now.
pub fn wait_for_end(group: &Group, within: Duration) -> Result<(), Box<dyn std::error::Error>> {
    let mut ends = Vec::new();
    for (partition, end) in group.log_ends(&group.partitions_of(SOURCE)?)? {
        ends.push((partition, end?.offset));
    }
    Ok(group.wait_for_offsets(&ends, within)?)
}

/// Returns the partitions that a wait has found incomplete.
pub fn behind(error: &GroupError) -> Vec<i32> {
    match error {
        GroupError::Behind { partitions, .. } => partitions.iter().map(|it| it.partition).collect(),
        _ => Vec::new(),
    }
}
