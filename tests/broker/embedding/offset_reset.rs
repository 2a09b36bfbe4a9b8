//! `auto.offset.reset=error`.

use keyway::{Builder, Engine, StartAt, StopReason, TopicPartition};
use keyway_tests::wait;

use super::{BAD, Fixture, WAIT_TIMEOUT, start, stop};

impl Fixture {
    fn strict(&self) -> Builder {
        self.builder()
            .property("auto.offset.reset", "error")
            .property("topic.metadata.refresh.interval.ms", "1000")
    }

    fn commit(&self, offset: i64) {
        self.cluster
            .commit_as_other_program(&self.name, &self.name, 0, offset, b"")
            .expect("a commit");
    }

    /// Asserts that each start stops, and that no commit changes. Then follows the error's advice.
    #[track_caller]
    fn assert_stops(&self, builder: impl Fn() -> Builder, is_expected: fn(&StopReason) -> bool) {
        let before = self.commits();
        let errors = [(); 2].map(|()| error_of(&start(builder())));
        assert!(errors.iter().all(is_expected), "{errors:?}");
        assert_eq!(self.commits(), before);
        let error = errors[1].to_string();
        let advice = error
            .split('`')
            .find_map(|text| text.strip_prefix("keyway "))
            .expect("a command");
        let choice = if is_deletion(&errors[1]) {
            ""
        } else {
            "--to-earliest"
        };
        let reset = self.command(&format!("{advice} {choice} --yes --timeout 60s"));
        assert_eq!(reset.code, 0, "{}", reset.stderr);
    }

    /// Returns the number of records that a member completes on its way to these offsets.
    #[track_caller]
    fn run_to(&self, builder: Builder, offsets: &[i64]) -> u64 {
        let engine = start(builder);
        self.until_committed(offsets);
        stop(&engine)
    }
}

fn error_of(engine: &Engine) -> StopReason {
    wait::until_ended(engine, WAIT_TIMEOUT).expect_err("a stop")
}

fn is_deletion(reason: &StopReason) -> bool {
    matches!(reason, StopReason::PositionsDiscardedUnread { .. })
}

fn is_missing(reason: &StopReason) -> bool {
    matches!(
        reason,
        StopReason::NoOffset {
            committed: None,
            ..
        }
    )
}

#[test]
fn new_group_stops() {
    let fixture = Fixture::new(1);
    fixture.fill(0, 10, &["k"]);
    let run = fixture.command(&format!(
        "run --topic {} --handler sleep:1ms --until-end -X auto.offset.reset=error",
        fixture.name
    ));
    assert!(
        run.code == 1 && run.stderr.contains("--start"),
        "{}",
        run.stderr
    );
    fixture.assert_stops(|| fixture.strict(), is_missing);
    assert_eq!(fixture.run_to(fixture.strict(), &[10]), 10);
}

#[test]
fn expired_commit_of_one_partition_stops_all() {
    let fixture = Fixture::new(2);
    (0..2).for_each(|partition| fixture.fill(partition, 10, &["k"]));
    fixture.commit(3);
    fixture.assert_stops(|| fixture.strict(), is_missing);
    assert_eq!(fixture.run_to(fixture.strict(), &[10, 10]), 17);
}

#[test]
fn start_at_covers_only_a_missing_commit() {
    let fixture = Fixture::new(1);
    let latest = || fixture.strict().start_at(StartAt::Latest);
    fixture.fill(0, 10, &["k"]);
    assert_eq!(fixture.run_to(latest(), &[10]), 0);
    fixture.commit(11);
    fixture.assert_stops(latest, |reason| {
        matches!(
            reason,
            StopReason::NoOffset {
                committed: Some(11),
                ..
            }
        )
    });
    fixture.cluster.delete_records(&fixture.name, 0, 1);
    fixture.assert_stops(latest, is_deletion);
    assert_eq!(fixture.run_to(latest(), &[10]), 9);
}

#[test]
fn added_partition_and_recreated_topic_are_read() {
    let fixture = Fixture::new(1);
    fixture.fill(0, 10, &["k"]);
    fixture.commit(0);
    let engine = start(fixture.strict());
    fixture.until_committed(&[10]);
    fixture.cluster.add_partitions(&fixture.name, 2);
    fixture.fill(1, 5, &["k"]);
    fixture.until_committed(&[10, 5]);
    fixture.cluster.delete_topic(&fixture.name);
    fixture.cluster.create_topic(&fixture.name, 2, &[]);
    (0..2).for_each(|partition| fixture.fill(partition, 3, &["k"]));
    fixture.until_committed(&[3, 3]);
    assert!(stop(&engine) >= 21);
}

#[test]
fn deletion_stops_a_running_member() {
    let fixture = Fixture::new(1);
    let partition = [TopicPartition::new(fixture.name.as_str(), 0)];
    fixture.fill(0, 10, &["k"]);
    let engine = start(fixture.strict().start_at(StartAt::Earliest));
    fixture.until_committed(&[10]);
    engine.pause(&partition);
    wait::until("the pause", WAIT_TIMEOUT, || {
        engine
            .status()
            .partitions
            .first()?
            .paused_by_user
            .then_some(())
    });
    fixture.fill(0, 90, &["k"]);
    fixture.cluster.delete_records(&fixture.name, 0, 60);
    engine.resume(&partition);
    assert!(is_deletion(&error_of(&engine)));
    assert_eq!(fixture.offsets(), [10]);
    fixture.assert_stops(|| fixture.strict(), is_deletion);
}

#[test]
fn deletion_under_a_deferred_key_stops() {
    let fixture = Fixture::new(1);
    fixture.fill(0, 1_000, &[BAD, "k"]);
    let engine = start(
        fixture
            .strict()
            .start_at(StartAt::Earliest)
            .partition_buffer(50)
            .defer_keys(true)
            // The key's first record succeeds during the stop, so that a final commit would move the offset.
            .async_handler(|record: keyway::Record| async move {
                if record.key() == Some(BAD.as_bytes()) {
                    record.until_cancelled().await;
                }
            }),
    );
    fixture.until_done(999);
    fixture.cluster.delete_records(&fixture.name, 0, 600);
    assert!(is_deletion(&error_of(&engine)));
    assert_eq!(fixture.offsets(), [0]);
    fixture.assert_stops(|| fixture.strict(), is_deletion);
    let healed = fixture.strict().handler(|_: &keyway::Record| ());
    assert_eq!(
        fixture.run_to(healed, &[1_000]),
        200,
        "only the key's remaining records run"
    );
}

#[test]
fn every_partition_with_a_deletion_is_named() {
    let fixture = Fixture::new(3);
    fixture.run_to(fixture.builder(), &[0, 0, 0]);
    for partition in 0..3 {
        fixture.fill(partition, 10, &["k"]);
        fixture.cluster.delete_records(&fixture.name, partition, 5);
    }
    let run = fixture.command(&format!(
        "run --topic {} --handler sleep:1ms --until-end -X auto.offset.reset=error",
        fixture.name
    ));
    let is_named = |partition| {
        run.stderr
            .contains(&format!("--partition {partition} --offset 0-4`"))
    };
    assert!((0..3).all(is_named), "{}", run.stderr);
}
