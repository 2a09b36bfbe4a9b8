//! "Waiting for records".

use std::error::Error;
use std::time::{Duration, Instant};

use keyway::group::{Group, GroupError, OpenTransactions};
use keyway::{ClientConfig, Failure, Keyway, Outcome, Record, Report};
use keyway_tests::wait;

use super::Fixture;
use crate::TIMEOUT;

include!("snippets/run_to_end.rs");

fn handle(record: &Record) -> Outcome {
    match record.value() {
        Some(b"stop") => Outcome::Failed(Failure::stop("on purpose")),
        _ => Outcome::Done,
    }
}

/// Returns the number of records, or the error.
fn run(fixture: &Fixture, topic: &str) -> Result<u64, String> {
    let (client, topic) = (fixture.client(), topic.to_owned());
    wait::until_returned("the job", TIMEOUT, move || {
        run_to_end(&client, &topic)
            .map(|report| report.records)
            .map_err(|error| error.to_string())
    })
}

#[test]
fn new_group_handles_all_records() {
    let fixture = Fixture::new();
    fixture.produce(&["a", "b", "c"]);
    assert_eq!(run(&fixture, &fixture.name), Ok(3));
    assert_eq!(run(&fixture, &fixture.name), Ok(0));
}

#[test]
fn stopped_engine_ends_the_job() {
    let fixture = Fixture::new();
    fixture.produce(&["a", "stop", "c"]);
    let error = run(&fixture, &fixture.name).expect_err("a stop");
    assert!(error.contains("on purpose"), "{error}");
}

#[test]
fn misspelt_topic_is_an_error() {
    let fixture = Fixture::new();
    let error = run(&fixture, &format!("{}s", fixture.name)).expect_err("no such topic");
    assert!(error.contains("does not exist"), "{error}");
}
