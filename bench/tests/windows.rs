//! Tests what is counted from outside a contender: requests, commits, and the calls around a crash.

use std::time::Duration;

use keyway_bench::committed::{Commit, after_warm_up};
use keyway_bench::contender::RequestRates;
use keyway_bench::coordinator::{Sample, rates_in_last};
use keyway_bench::crash::Outcome;

#[test]
fn request_rates_leave_out_the_start() {
    let samples = [(0, 0, 0), (1, 900, 900), (2, 920, 940), (3, 940, 980)].map(
        |(seconds, commits, polls)| Sample {
            time: Duration::from_secs(seconds),
            commits,
            polls,
        },
    );
    let per_member = RequestRates {
        commits: 10.0,
        polls: 20.0,
    };
    assert_eq!(
        rates_in_last(Duration::from_millis(2_500), &samples),
        Some(per_member)
    );
    assert_eq!(rates_in_last(Duration::from_millis(500), &samples), None);
}

#[test]
fn sustained_run_counts_whole_transactions() {
    let commits =
        [(3, 10), (7, 100), (9, 1_000), (12, 4_000), (19, 11_000)].map(|(seconds, records)| {
            Commit {
                time: Duration::from_secs(seconds),
                records,
                cpu: Duration::from_micros(records),
            }
        });
    let measured = after_warm_up(&commits).expect("three commits after the warm-up");
    assert_eq!(measured.records, 10_000);
    assert_eq!((measured.rate(), measured.cpu()), (1_000.0, 1_000.0));
    assert!(after_warm_up(&commits[..3]).is_none());
}

#[test]
fn crash_outcome_counts_repeats_and_losses() {
    let expected = Outcome {
        records: 6,
        finished: 3,
        repeated: 2,
        lost: 1,
    };
    assert_eq!(Outcome::of(6, &[0, 2, 3, 1, 2, 3, 5], 3), expected);
}
