//! Two services of a saga: one writes lineages and pipelines its outputs, the other follows lineages.

use std::time::Duration;

use keyway::{Builder, Causal, Keyway, Outcome, Output, Record, RiderContext};

fn member(brokers: &str, group: &str) -> Builder {
    let builder = Keyway::connect(brokers).group(group);
    builder.retry_delay(Duration::from_secs(1))
}

/// Returns a builder that lacks its handler, so that it can get [`pay`] for single records or for batches.
pub fn payments(brokers: &str) -> Builder {
    member(brokers, "payments")
        .topics(["orders"])
        .causal(Causal::default().write_lineage().dead_letters_settle())
        .pipeline_outputs()
}

pub fn pay(order: &Record) -> Outcome {
    match order.value() {
        Some(b"invalid") => Outcome::DeadLetter("no amount".into()),
        _ => Output::to("payments").value("paid").into(),
    }
}

/// Fails for records with the value `stuck`.
pub fn history(brokers: &str) -> Builder {
    member(brokers, "history")
        .topics(["orders", "payments"])
        .causal(Causal::default().follow_lineage())
        .handler(|record: &Record| match record.value() {
            Some(b"stuck") => Outcome::Failed("not yet".into()),
            _ => Outcome::Done,
        })
}

/// A rider supplier that stores the highest timestamp that the committed offset has had.
pub fn stream_time(commit: &RiderContext) -> Option<Vec<u8>> {
    let stored = commit.rider.bytes().and_then(|bytes| bytes.try_into().ok());
    let time = commit.timestamp.max(stored.map(i64::from_be_bytes))?;
    Some(time.to_be_bytes().to_vec())
}
