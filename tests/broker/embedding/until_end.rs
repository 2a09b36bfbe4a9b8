//! `keyway run --until-end`.

use std::time::Duration;

use keyway_tests::command::Running;
use keyway_tests::wait;

use super::{Fixture, WAIT_TIMEOUT};

impl Fixture {
    fn job(&self, options: &str) -> String {
        let protocol = match self.client().get("group.protocol") {
            Some("consumer") => "-X group.protocol=consumer",
            _ => "-X session.timeout.ms=10000 -X heartbeat.interval.ms=1000",
        };
        format!("run --topic {} --until-end {protocol} {options}", self.name)
    }
}

#[test]
fn ends_beside_live_traffic() {
    for (members, kills) in [(1, false), (3, false), (3, true)] {
        let fixture = Fixture::new(3);
        (0..3).for_each(|partition| fixture.fill(partition, 200, &["a", "b"]));
        let run = |handler| Running::start(&fixture.arguments(&fixture.job(handler)));
        // The victim completes nothing, so the others must outlast its session.
        let victim = kills.then(|| {
            let victim = run("--handler fail:1 --retry 1h,1,1h,0");
            fixture.until_committed(&[0, 0, 0]);
            victim
        });
        let mut jobs =
            Vec::from_iter((usize::from(kills)..members).map(|_| run("--handler sleep:10ms")));
        if let Some(victim) = victim {
            wait::until("a finished partition", WAIT_TIMEOUT, || {
                fixture.offsets().contains(&200).then_some(())
            });
            victim.kill();
        }
        let exits = wait::try_until_every(Duration::from_millis(100), WAIT_TIMEOUT, || {
            (0..3).for_each(|partition| fixture.fill(partition, 1, &["live"]));
            jobs.iter_mut()
                .map(Running::ended)
                .collect::<Option<Vec<_>>>()
        });
        assert!(
            exits
                .expect("all jobs end")
                .iter()
                .all(std::process::ExitStatus::success)
        );
        assert_eq!(
            fixture
                .offsets()
                .iter()
                .filter(|offset| **offset >= 200)
                .count(),
            3
        );
    }
}

#[test]
fn passes_markers_and_empty_partitions() {
    let fixture = Fixture::new(3);
    assert_eq!(
        fixture
            .command(&fixture.job("--handler sleep:1ms --start latest"))
            .code,
        0
    );
    assert_eq!(fixture.offsets(), [0, 0, 0]);
    for (partition, commits) in [(0, true), (1, false)] {
        fixture.cluster.produce_transaction(
            &fixture.name,
            [(Some(partition), Some("k"), "v")],
            commits,
        );
    }
    wait::until("the markers", WAIT_TIMEOUT, || {
        (fixture.cluster.end_offsets(&fixture.name) == [2, 2, 0]).then_some(())
    });
    assert_eq!(
        fixture
            .command(&fixture.job("--handler sleep:1ms --start latest"))
            .code,
        0
    );
    assert_eq!(fixture.offsets(), [2, 2, 0]);
}

#[test]
fn held_record_ends_the_job_with_an_error() {
    let fixture = Fixture::new(2);
    fixture.fill(1, 1, &["k"]);
    let output = fixture.command(
        &fixture.job("--handler fail:1 --retry 1 --stall-timeout 10s --commit-interval 20s"),
    );
    assert!(
        output.code == 1
            && output
                .stderr
                .contains(&format!("the end of {}-1.", fixture.name)),
        "{}",
        output.stderr
    );
    assert!(
        output.stderr.contains("gave up after 30s"),
        "{}",
        output.stderr
    );
}
