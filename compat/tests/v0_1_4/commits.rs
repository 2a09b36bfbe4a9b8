//! The commits of a member that follows lineages: an effect is complete before its whole stamp is, so a shard stores
//! offsets of a consumed topic. `cli/tests/released.rs` reads them with the command.

use keyway::Rider;
use keyway::causality::{Channel, Position, Shard, sections_of};
use keyway::testing::topic_id;
use keyway_compat::v0_1_4::saga::{self, stream_time};
use keyway_offsets::{DEFAULT_MAX_WINDOW, Offset};
use serde_json::{Value, json};

use super::{BROKERS, FIRST_TIMESTAMP, follower, store, stored};
use crate::v0_1_2::key_offsets::decoded_by_the_command;

const TOPICS: [&str; 2] = ["orders", "payments"];

fn rider(offset: i64, text: &str) -> Rider {
    let offset = Offset::new(offset).expect("an offset");
    keyway_rider::read(offset, text.as_bytes(), DEFAULT_MAX_WINDOW).rider
}

fn stored_rider(line: &Value) -> Rider {
    let offset = line["line"]["committed"].as_i64().expect("an offset");
    rider(offset, line["line"]["text"].as_str().expect("a text"))
}

#[test]
fn shards_keep_causes_that_were_not_awaited() {
    let lines = stored("commits.jsonl");
    assert_eq!(lines.len(), 4);
    let orders = Channel::from_kafka(topic_id("orders"), 0).expect("a partition");
    for group in lines.chunks(TOPICS.len()) {
        let shard = |line| Shard::of(&stored_rider(line)).expect("a shard");
        let causes = group
            .iter()
            .filter_map(|line| shard(line).learned.get(orders));
        assert_eq!(causes.max(), Position::new(41), "{group:?}");
    }
}

#[test]
fn supplier_stores_the_same_stream_time() {
    let engine = follower(saga::history(BROKERS).rider(stream_time));
    let commit = engine.committed("orders", 0).expect("a commit");
    let line = &stored("commits.jsonl")[TOPICS.len()];
    let expected = Rider::Present((FIRST_TIMESTAMP + 1).to_be_bytes().into());
    for rider in [stored_rider(line), rider(commit.offset, &commit.metadata)] {
        assert_eq!(sections_of(&rider).application, expected);
    }
}

#[test]
#[ignore = "it was run once: see README.md"]
fn write_commits() {
    let plain = || saga::history(BROKERS);
    let builders = [
        ("shard", plain()),
        (
            "stream time, shard and ledger",
            plain().rider(stream_time).remember_failures(),
        ),
    ];
    let lines = builders.into_iter().flat_map(|(name, builder)| {
        let engine = follower(builder);
        TOPICS.map(|topic| {
            let commit = engine.committed(topic, 0).expect("a commit");
            let line = json!({"committed": commit.offset, "text": commit.metadata});
            json!({
                "name": format!("{topic}: {name}"),
                "command": "metadata decode",
                "answer": decoded_by_the_command(&line),
                "line": line,
            })
        })
    });
    store("commits.jsonl", lines);
}
