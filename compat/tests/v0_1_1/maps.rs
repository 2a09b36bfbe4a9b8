//! Compact maps of each version, alone and beside a rider. `cli/tests/released.rs` reads them with the command.

use std::process::Command;

use keyway_offsets::{DEFAULT_MAX_WINDOW, Offset, Partition};
use keyway_rider::{Rider, read_for};
use serde_json::{Value, json};

use super::{store, stored, unhex};

const TOPIC_ID: &str = "00112233445566778899aabbccddeeff";

pub fn partition(number: i32) -> Partition<'static> {
    let id = unhex(&json!(TOPIC_ID)).expect("hex");
    Partition {
        topic: "orders",
        topic_id: id.try_into().ok(),
        number,
    }
}

#[test]
fn compact_maps_decode_and_stay_bound() {
    let lines = stored("compact.jsonl");
    assert_eq!(lines.len(), 18);
    for line in lines {
        let (text, answer) = (
            line["line"]["text"].as_str().expect("text"),
            &line["answer"],
        );
        let read = |number, offset| {
            let base = Offset::new(offset).expect("an offset");
            read_for(
                &partition(number),
                base,
                text.as_bytes(),
                DEFAULT_MAX_WINDOW,
            )
        };
        let metadata = read(3, 100);
        let rider = unhex(&answer["rider"]["hex"]).map_or(Rider::None, Rider::Present);
        assert_eq!(metadata.rider, rider, "{line}");
        let map = metadata.map.expect("a map").map;
        let holes = map.holes().iter();
        let holes: Vec<_> = holes
            .map(|hole| [hole.first.get(), hole.last.get()])
            .collect();
        assert_eq!(json!(holes), answer["incomplete"], "{line}");

        assert!(read(3, 101).map.is_err(), "another offset: {line}");
        let is_portable = line["version"] == "C0";
        assert_eq!(read(4, 100).map.is_ok(), is_portable, "{line}");
    }
}

fn answer(arguments: &str) -> Value {
    let command = std::env::var("KEYWAY_COMMAND").expect("the command of the release");
    let output = Command::new(command)
        .args(arguments.split_whitespace())
        .output();
    serde_json::from_slice(&output.expect("it runs").stdout).expect("JSON")
}

#[test]
#[ignore = "it was run once: see README.md"]
fn write_compact_maps() {
    let scattered = (0..60).map(|n: i64| (100 + n * n + n).to_string());
    let scattered = scattered.collect::<Vec<_>>().join(",");
    let maps = [
        ("100,103-104", 109),
        ("100-60000", 70_000),
        (&scattered, 5_000),
    ];
    let by_id = format!("--topic orders --topic-id {TOPIC_ID} --partition 3");
    let versions = [
        ("C0", ""),
        ("C1", "--topic orders --partition 3"),
        ("C2", &by_id),
    ];
    let mut lines = Vec::new();
    for (version, place) in versions {
        for (incomplete, highest) in maps {
            for rider in ["", "--rider-hex 68656c6c6f"] {
                let map = format!("--committed 100 --highest {highest} --incomplete {incomplete}");
                let encoded = answer(&format!(
                    "metadata encode --format compact {map} {place} {rider}"
                ));
                let text = encoded["text"].as_str().expect("a text");
                lines.push(json!({
                    "version": version,
                    "command": "metadata decode",
                    "line": {"committed": 100, "text": text, "topic": "orders", "topic_id": TOPIC_ID, "partition": 3},
                    "answer": answer(&format!("metadata decode --committed 100 {by_id} {text}")),
                }));
            }
        }
    }
    store("compact.jsonl", lines);
}
