//! The statistics of the scheduling rows.

use keyway_bench::scheduling::results::{Call, Latency, Sent, share_of_limit};

/// Returns a record for each letter, which is its key.
fn sent(keys: &str) -> Vec<Sent> {
    let record = |key: char| Sent {
        key: key.into(),
        at: 0.0,
    };
    keys.chars().map(record).collect()
}

/// Returns a call of one second for each of the first records.
fn calls(starts: &[f64]) -> Vec<Call> {
    let call = |(number, &start): (usize, &f64)| Call {
        records: vec![number],
        start,
        end: start + 1.0,
    };
    starts.iter().enumerate().map(call).collect()
}

#[test]
fn starved_records_count_as_waiting() {
    for (starts, expected) in [
        (&[1.0, 2.0, 3.0][..], (2.0, 3.0, false)),
        (&[1.0], (9.0, 9.0, true)),
    ] {
        let latency = Latency::of(sent("abc").iter().enumerate(), &calls(starts), 9.0);
        assert_eq!((latency.p99, latency.max, latency.is_lower_bound), expected);
    }
}

#[test]
fn workers_or_longest_key_set_the_limit() {
    let serial = calls(&[0.0, 1.0, 2.0, 3.0]);
    assert_eq!(share_of_limit(&sent("abcd"), &serial, 2), 0.5);
    assert_eq!(share_of_limit(&sent("aaab"), &serial, 2), 0.75);
}
