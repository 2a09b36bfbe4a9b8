//! Rolling restarts of ten members, half of them of the last release, are no gap in the group's assignment.

use std::thread;
use std::time::Duration;

use keyway_tests::http_process::HttpProcess;
use keyway_tests::world::{WAIT_TIMEOUT, World};
use keyway_tests::{cluster, command, count, released, wait};

const MEMBERS: usize = 10;
const PARTITIONS: i32 = 10;

/// Forty members that serve their status without a pause would slow the broker down.
const POLL_INTERVAL: Duration = Duration::from_millis(500);

struct Group<'w> {
    world: &'w World<'w>,
    /// The topic that only every third member subscribes to.
    second_topic: String,
    property: &'static str,
    is_static: bool,
}

impl Group<'_> {
    fn start(&self, number: usize) -> HttpProcess {
        let (brokers, World { group, topic, .. }) = (self.world.cluster.bootstrap(), self.world);
        let mut arguments = format!(
            "run -b {brokers} -G {group} -t {topic} --handler noop -X {}",
            self.property
        );
        // With unequal subscriptions, librdkafka's sticky assignor can abort the process: see `docs/known-limits.md`.
        if number.is_multiple_of(3) || self.property.contains("sticky") {
            arguments += &format!(" -t {}", self.second_topic);
        }
        if self.is_static {
            arguments += &format!(" -X group.instance.id=member-{number}");
        }
        let program = match number % 2 {
            0 => command::keyway(),
            _ => released::LAST.keyway(),
        };
        HttpProcess::program(program, &Vec::from_iter(arguments.split(' ')))
    }
}

/// Waits until all partitions are assigned, and a member has audited that.
fn until_audited(members: &mut [HttpProcess]) {
    let logs =
        |members: &[HttpProcess]| Vec::from_iter(members.iter().map(HttpProcess::log)).join("\n");
    let audited = wait::try_until_every(POLL_INTERVAL, 2 * WAIT_TIMEOUT, || {
        for member in &mut *members {
            assert_eq!(member.process.ended(), None, "{}", member.log());
        }
        let statuses = Vec::from_iter(members.iter().map(HttpProcess::status));
        let assigned = statuses
            .iter()
            .map(|it| it["partitions"].as_array().map_or(0, Vec::len));
        let is_audited = statuses
            .iter()
            .any(|it| it["ownership"]["state"] == "complete");
        let is_ready = statuses.iter().all(|it| it["ready"] == true);
        (is_ready && is_audited && count::exactly(assigned.sum::<usize>(), 2 * PARTITIONS as usize))
            .then_some(())
    });
    assert!(
        audited.is_some(),
        "the assignment is not complete: {}",
        logs(members)
    );
}

/// Only a confirmed gap makes a member start a rebalance, and both are logged.
fn assert_no_trouble(member: &HttpProcess) {
    let log = member.log();
    assert!(
        !log.contains("no owner") && !log.contains("ongoing problem"),
        "{log}"
    );
}

fn restart_all(property: &'static str, is_static: bool) {
    let world = &World::new(PARTITIONS);
    cluster::use_default_group_timeouts(&world.client(), &world.group);
    let second_topic = world.cluster.unique("second");
    world.cluster.create_topic(&second_topic, PARTITIONS, &[]);
    let group = Group {
        world,
        second_topic,
        property,
        is_static,
    };
    let mut members = Vec::from_iter((0..MEMBERS).map(|number| group.start(number)));
    until_audited(&mut members);
    for number in 0..MEMBERS {
        world.fill(100, 100);
        let old = members.remove(number);
        assert_no_trouble(&old);
        old.process.signal("TERM");
        assert!(old.process.join(WAIT_TIMEOUT).success());
        members.insert(number, group.start(number));
        until_audited(&mut members);
    }
    members.iter().for_each(assert_no_trouble);
}

#[test]
#[ignore = "upgrade, large"]
fn rolling_restarts_cause_no_repair() {
    let cooperative = "partition.assignment.strategy=cooperative-sticky -X group.protocol=classic";
    thread::scope(|scope| {
        scope.spawn(|| restart_all(cooperative, false));
        scope.spawn(|| restart_all(cooperative, true));
        scope.spawn(|| {
            restart_all(
                "partition.assignment.strategy=range -X group.protocol=classic",
                true,
            );
        });
        // A member that has missed a revocation keeps its partitions for this long: see `docs/brokers.md`.
        scope.spawn(|| {
            restart_all(
                "group.protocol=consumer -X max.poll.interval.ms=60000",
                false,
            );
        });
    });
}
