//! Records that a real broker may delete, or has deleted, before the group has completed them are reported.

mod copies;

use std::time::{Duration, SystemTime, UNIX_EPOCH};

use keyway::{Status, Trouble};
use keyway_tests::cluster::Record;
use keyway_tests::world::{Member, WAIT_TIMEOUT, World};
use keyway_tests::{count, wait};

/// Waits for the status event and the counter that report these deleted offsets.
#[track_caller]
fn assert_reports(member: &Member, offsets: u64, range: &str) {
    let event = format!("{offsets} unprocessed offsets {range} were deleted");
    let status = wait::until("the records_deleted event", WAIT_TIMEOUT, || {
        Some(member.answer("GET", "/status").body).filter(|it| it.contains("records_deleted"))
    });
    assert!(status.contains(&event), "{status}");
    let metrics = || member.answer("GET", "/metrics").body;
    let counter = format!("keyway_offsets_deleted_total {offsets}\n");
    let counted = wait::try_until(WAIT_TIMEOUT, || metrics().contains(&counter).then_some(()));
    assert!(counted.is_some(), "{}", metrics());
    assert!(until_trouble(member, "records_deleted").is_bad());
}

fn trouble(status: &Status, kind: &str) -> Option<Trouble> {
    let mut troubles = status.troubles.iter();
    troubles.find(|it| it.kind.name() == kind).cloned()
}

#[track_caller]
pub(crate) fn until_trouble(member: &Member, kind: &str) -> Trouble {
    wait::until(kind, WAIT_TIMEOUT, || trouble(&member.status(), kind))
}

#[test]
fn deletion_is_reported_at_startup() {
    let world = World::new(1);
    world.fill(100, 100);
    world.fail(|_, offset| offset == 30 || offset == 40);
    let first = world.member("first").start();
    first.until_completed(98);
    first.end();
    world.fill(100, 100);
    world.cluster.delete_records(&world.topic, 0, 150);

    let second = world.member("second").start();
    assert_reports(&second, 52, "from 30 to 149");
    second.until_completed(50);
    second.end();
}

#[test]
fn deletion_is_reported_while_running() {
    let world = World::new(1);
    world.fill(100, 100);
    let member = world.member("only").start();
    member.until_completed(100);
    member.pause_all();
    member.until("the partition is paused", |status| {
        status.partitions.iter().any(|part| part.paused_by_user)
    });
    world.fill(100, 100);
    world.cluster.delete_records(&world.topic, 0, 180);
    member.resume_all();
    assert_reports(&member, 80, "from 100 to 179");
    member.until_completed(120);
    member.end();
}

#[test]
fn record_below_the_log_start_is_at_risk() {
    let world = World::new(1);
    world.fill(100, 100);
    world.fail(|_, offset| offset == 30);
    let member = world.member("only").start();
    member.until_completed(99);
    world.cluster.delete_records(&world.topic, 0, 100);
    let trouble = until_trouble(&member, "retention_at_risk");
    assert_eq!(trouble.offset, Some(30));
    assert!(trouble.error.is_some_and(|it| it.contains("a restart")));
    world.heal();
    member.until("no problem", |status| status.troubles.is_empty());
    member.end();
}

/// Returns a world whose slow records of one key have these ages in seconds, in a topic that keeps them for 200 s.
fn with_backlog(ages: impl Iterator<Item = f64>) -> World<'static> {
    let world = World::with_topic(1, &[("retention.ms", "200000")]);
    let now = SystemTime::now().duration_since(UNIX_EPOCH);
    let now = now.expect("after 1970").as_secs_f64();
    world.produce(ages.map(|age| Record {
        timestamp: Some(((now - age) * 1e3) as i64),
        ..(Some(0), Some("key"), "").into()
    }));
    world.work(Duration::from_millis(100));
    world
}

#[test]
fn lag_is_a_risk_only_while_it_rises() {
    let falling_behind = with_backlog((0..2_000).map(|n| 110.0 - f64::from(n) / 100.0));
    let replaying = with_backlog((0..200).map(|n| 190.0 - f64::from(n) * 0.9));
    let members = [&falling_behind, &replaying].map(|world| world.member("only").start());
    wait::until("a risk, and the end of the replay", WAIT_TIMEOUT, || {
        let [behind, replay] = members.each_ref().map(|member| member.status());
        assert_eq!(trouble(&replay, "retention_at_risk"), None);
        trouble(&behind, "retention_at_risk").filter(|_| count::exactly(replay.completed, 200))
    });
}
