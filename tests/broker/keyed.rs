//! A state for each key on a real broker, whose refusals come while later records of the key are running.

use std::time::Duration;

use keyway::{CommitMode, DeadLetters, Exhausted, Output, Record, Retry};
use keyway_tests::cluster::Cluster;

use crate::transactions::{Pipeline, end, read_settled, start, until_complete};

const RECORDS: i64 = 1_000;
const KEYS: i64 = 5;
const LIMIT_BYTES: usize = 100_000;
const INTERVAL: Duration = Duration::from_millis(10);

fn sends(offset: i64) -> bool {
    offset % 3 != 0
}

/// Returns true if this attempt's output is too large. A record has two attempts.
fn is_refused(offset: i64, attempt: u32) -> bool {
    sends(offset) && (offset % 199 == 7 || (offset % 151 == 8 && attempt == 1))
}

fn sums_are_those_of_a_plain_replay(mode: CommitMode) {
    let cluster = Cluster::start();
    let pipeline = Pipeline::on(cluster, 1);
    let sums = format!("{}.sums", pipeline.topic);
    cluster.create_topic(&sums, 1, &[("max.message.bytes", &LIMIT_BYTES.to_string())]);
    pipeline.add(KEYS as usize, 0..RECORDS as usize);
    let to = sums.clone();
    let add = move |sum: &mut i64, record: &Record| {
        let offset = record.offset();
        *sum += offset;
        std::thread::sleep(Duration::from_millis(1));
        let value = match is_refused(offset, record.attempt()) {
            true => "x".repeat(LIMIT_BYTES),
            false => format!("{offset:04}: {sum}"),
        };
        sends(offset).then(|| Output::to(&*to).key_of(record).value(value))
    };
    let builder = pipeline
        .builder()
        .commit_mode(mode)
        .retry(Retry::every(INTERVAL).attempts(2, Exhausted::DeadLetter))
        .dead_letters(DeadLetters::headers(&pipeline.out));
    let engine = start(builder.keyed(|_| Ok(0), add));
    until_complete(&engine, RECORDS as u64);
    end(&engine);

    let (mut of_key, mut expected) = ([0; KEYS as usize], Vec::new());
    for offset in (0..RECORDS).filter(|offset| !is_refused(*offset, 2)) {
        let sum = &mut of_key[(offset % KEYS) as usize];
        *sum += offset;
        expected.extend(sends(offset).then(|| format!("{offset:04}: {sum}")));
    }
    let values = read_settled(cluster, &sums)
        .into_iter()
        .filter_map(|sum| sum.value);
    let mut found: Vec<_> = values.flat_map(String::from_utf8).collect();
    found.sort();
    assert_eq!(found, expected);
}

#[test]
fn refused_outputs_change_no_sum() {
    sums_are_those_of_a_plain_replay(CommitMode::Periodic(INTERVAL));
}

#[test]
fn refused_outputs_change_no_sum_in_transactions() {
    sums_are_those_of_a_plain_replay(CommitMode::Transactional(INTERVAL));
}
