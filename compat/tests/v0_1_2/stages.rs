//! Changelogs whose records have the source's partition count in a header.

use keyway_compat::v0_1_1::site::{self, OPEN};
use serde_json::json;

use super::{store, stored};
use crate::v0_1_1::hex;
use crate::v0_1_1::stages::{
    assert_stages_resume_from, assert_stages_write, recorded_run, records,
};

#[test]
fn stages_resume_from_changelogs_with_headers() {
    let stored = stored("stages.jsonl");
    let entry = stored.iter().find(|record| record["topic"] == OPEN.name());
    let header = json!([["keyway.partitions", hex(b"1")]]);
    assert_eq!(entry.expect("an entry")["headers"], header);
    assert_stages_resume_from(stored);
}

#[test]
fn stages_write_the_same_records() {
    assert_stages_write(stored("stages.jsonl"));
}

#[test]
#[ignore = "it was run once: see README.md"]
fn write_stages() {
    store(
        "stages.jsonl",
        records(&mut recorded_run(site::application())),
    );
}
