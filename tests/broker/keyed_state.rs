//! Per-key state. A real broker rejects an output while later records of the same key are already running.

use std::time::Duration;

use keyway::{CommitMode, DeadLetters, Exhausted, Output, Record, Retry};
use keyway_tests::cluster::Cluster;

use crate::transactions::{Pipeline, drain_and_wait, start, until_complete};

const RECORDS: i64 = 1_000;
const KEYS: i64 = 5;
const LIMIT_BYTES: usize = 100_000;
const INTERVAL: Duration = Duration::from_millis(10);

fn has_output(offset: i64) -> bool {
    offset % 3 != 0
}

/// Returns true if this attempt's output is too large. Each record gets two attempts.
fn is_rejected(offset: i64, attempt: u32) -> bool {
    has_output(offset) && (offset % 199 == 7 || (offset % 151 == 8 && attempt == 1))
}

fn assert_sums_match_replay(mode: CommitMode) {
    let cluster = Cluster::start();
    let pipeline = Pipeline::on(cluster, 1);
    let sums = format!("{}.sums", pipeline.topic);
    cluster.create_topic(&sums, 1, &[("max.message.bytes", &LIMIT_BYTES.to_string())]);
    pipeline.produce_range(KEYS as usize, 0..RECORDS as usize);
    let to = sums.clone();
    let add = move |sum: &mut i64, record: &Record| {
        let offset = record.offset();
        *sum += offset;
        std::thread::sleep(Duration::from_millis(1));
        let value = if is_rejected(offset, record.attempt()) {
            "x".repeat(LIMIT_BYTES)
        } else {
            format!("{offset:04}: {sum}")
        };
        has_output(offset).then(|| Output::to(&*to).key_of(record).value(value))
    };
    let builder = pipeline
        .builder()
        .commit_mode(mode)
        .property("compression.type", "none")
        .retry(Retry::every(INTERVAL).attempts(2, Exhausted::DeadLetter))
        .dead_letters(DeadLetters::headers(&pipeline.out));
    let engine = start(builder.keyed(|_| Ok(0), add));
    until_complete(&engine, RECORDS as u64);
    drain_and_wait(&engine);

    let (mut totals, mut expected) = ([0; KEYS as usize], Vec::new());
    for offset in (0..RECORDS).filter(|offset| !is_rejected(*offset, 2)) {
        let sum = &mut totals[(offset % KEYS) as usize];
        *sum += offset;
        expected.extend(has_output(offset).then(|| format!("{offset:04}: {sum}")));
    }
    let values = cluster.read(&sums).into_iter().filter_map(|sum| sum.value);
    let mut found: Vec<_> = values.flat_map(String::from_utf8).collect();
    found.sort();
    assert_eq!(found, expected);
}

#[test]
fn rejected_outputs_roll_back_state() {
    assert_sums_match_replay(CommitMode::Periodic(INTERVAL));
}

#[test]
fn rejected_outputs_roll_back_in_transactions() {
    assert_sums_match_replay(CommitMode::Transactional(INTERVAL));
}
