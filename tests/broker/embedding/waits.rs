//! Waits for a record, or for offsets.

use std::time::Duration;

use keyway::group::GroupError;
use keyway::{StartAt, TopicPartition};

use super::{BAD, Fixture, WAIT_TIMEOUT, start};

#[test]
fn record_is_done_beside_a_stuck_key() {
    for (buffer, defers) in [(5_000, false), (50, true)] {
        let fixture = Fixture::new(2);
        let group = fixture.group();
        let is_behind = |offset| {
            matches!(
                group.wait_for_record(&fixture.record(offset), Duration::ZERO),
                Err(GroupError::Behind {
                    last_error: None,
                    ..
                })
            )
        };
        fixture.fill(0, 1_000, &[BAD, "k"]);
        assert!(is_behind(999));
        let _engine = start(
            fixture
                .builder()
                .start_at(StartAt::Earliest)
                .partition_buffer(buffer)
                .defer_keys(defers),
        );
        fixture.until_done(999);
        assert!([0, 500, 998, 1_000].into_iter().all(is_behind));

        let wait = |offset| {
            fixture.command(&format!(
                "group wait {}/0/{offset} --within 0s --timeout 60s",
                fixture.name
            ))
        };
        let (done, stuck) = (wait(501), wait(500));
        assert_eq!((done.code, stuck.code), (0, 1));
        assert!(done.json["done"] == true && stuck.json["error"]["name"] == "behind");

        let ends = [(0, 1_000), (1, 0)]
            .map(|(number, end)| (TopicPartition::new(fixture.name.as_str(), number), end));
        let result = group.wait_for_offsets(&ends, Duration::ZERO);
        assert!(
            matches!(&result, Err(GroupError::Behind { partitions, .. }) if *partitions == [ends[0].0.clone()]),
            "{result:?}"
        );
        fixture.cluster.delete_records(&fixture.name, 0, 1_000);
        assert_eq!(group.wait_for_offsets(&ends, WAIT_TIMEOUT), Ok(()));
    }
}

#[test]
fn topic_is_done_at_its_log_ends() {
    let fixture = Fixture::new(2);
    let wait =
        |options: &str| fixture.command(&format!("group wait --topic {}{options}", fixture.name));
    fixture.fill(0, 100, &["k"]);
    assert_eq!(wait(" --within 0s").json["error"]["name"], "behind");
    assert_eq!(wait("-typo").json["error"]["name"], "no_such_topic");
    let _engine = start(fixture.builder().start_at(StartAt::Earliest));
    let done = wait("");
    assert_eq!((done.code, &done.json["done"]), (0, &true.into()));
    assert_eq!(fixture.offsets()[0], 100);
}

#[test]
fn bad_positions_are_errors() {
    let fixture = Fixture::new(1);
    assert_eq!(
        fixture
            .group()
            .wait_for_record(&fixture.record(-1), WAIT_TIMEOUT),
        Err(GroupError::NegativeOffset(-1))
    );
    for suffix in ["/1/0", "-typo/0/0"] {
        let output = fixture.command(&format!("group wait {}{suffix}", fixture.name));
        assert_eq!(output.json["error"]["name"], "no_such_partition");
    }
}
