//! Tenants on a real broker: the command and the group tools.

use std::sync::atomic::{AtomicBool, Ordering::Relaxed};

use keyway::{KeySelector, Tenants};
use keyway_tests::cluster::Record;
use keyway_tests::http_process::HttpProcess;
use keyway_tests::world::{CLEAN, MemberBuilder, WAIT_TIMEOUT, World, progress};
use keyway_tests::{count, http_service, wait};

use crate::group::group;
use crate::park::{plain_consumer, retry_topic};

const RECORDS: usize = 3_000;
const LANES: usize = 4;

fn is_bad(offset: i64) -> bool {
    offset % 3 == 0
}

/// Returns the record for offset `n`. A third are the bad tenant's, with unique keys or none.
fn record(n: usize) -> Record {
    let key = (!n.is_multiple_of(5)).then(|| format!("key-{n}"));
    let tenant = if is_bad(n as i64) { "bad" } else { "good" };
    Record::from((Some(0), key, n.to_string())).header("tenant", Some(tenant.as_bytes()))
}

fn member(world: &World<'_>, name: &str) -> MemberBuilder {
    let tenants = Tenants::by(KeySelector::Header("tenant".into())).lanes(LANES as u32);
    let member = world.member(name);
    member.with(|builder| builder.tenants(tenants).partition_buffer(200))
}

/// Returns a stopped group in which only the bad tenant's records are incomplete.
fn stopped_with_deferred_tenant() -> World<'static> {
    let world = World::new(1);
    world.produce((0..RECORDS).map(record));
    world.fail(|_, offset| is_bad(offset));
    let member = member(&world, "first").start();
    wait::until("a commit with the bad tenant's lanes", WAIT_TIMEOUT, || {
        let progress = progress(&world.committed().pop()?);
        let is_read = count::exactly(progress.map().base().get(), RECORDS);
        (is_read && count::exactly(progress.key_offsets().len(), LANES)).then_some(())
    });
    member.end();
    world
}

#[test]
fn command_isolates_a_failing_tenant() {
    static IS_HEALED: AtomicBool = AtomicBool::new(false);
    let world = World::new(3);
    // The bad tenant has 90 % of the records, which are more than the buffer holds.
    world.produce((0..4_000).map(|n| {
        let tenant = if n % 10 == 0 { "good" } else { "bad" };
        (None, Some(format!("{tenant}/{n}")), tenant.repeat(2_000))
    }));
    let url = http_service::start(|request| {
        if request.body.contains("bad") && !IS_HEALED.load(Relaxed) {
            "500 Down"
        } else {
            "200 OK"
        }
    });
    let dead = retry_topic(&world, &[]);
    let member = HttpProcess::command(&[
        "run",
        &format!("--brokers={}", world.cluster.bootstrap()),
        &format!("--group={}", world.group),
        &format!("--topic={}", world.topic),
        &format!("--handler={url}"),
        "--content-type=text/plain",
        &format!("--dead-letter={dead}"),
        "--retry=2",
        "--tenant=prefix:/",
        "--memory-budget=16MiB",
    ]);
    member.until_status("the good tenant's records", |status| {
        count::exactly(&status["totals"]["done"], 400) && status["tenants"][0]["state"] == "outage"
    });
    IS_HEALED.store(true, Relaxed);
    let status = member.until_status("all records", |status| {
        count::exactly(&status["totals"]["done"], 4_000)
    });
    assert_eq!(status["totals"]["dead_letters"], 0);
    assert!(
        !status["events"].to_string().contains("circuit_opened"),
        "{status}"
    );
}

#[test]
fn park_moves_a_deferred_tenants_records() {
    let world = stopped_with_deferred_tenant();
    let shown = group(&world, "inspect", &[]).json;
    assert_eq!(shown["remaining"], RECORDS / 3, "{shown}");
    assert_eq!(
        shown["partitions"][0]["deferred"]["tenant_lanes"], LANES,
        "{shown}"
    );
    let retry = retry_topic(&world, &[]);
    let parked = group(&world, "park", &["--to", &retry, "--yes"]);
    assert_eq!(parked.json["parked"], RECORDS / 3, "{parked:?}");
    assert_eq!(
        plain_consumer(&world, &retry),
        Vec::from_iter((0..RECORDS).step_by(3))
    );
}

#[test]
fn complete_follows_the_order_of_a_lane() {
    let world = stopped_with_deferred_tenant();
    let complete = |offset: i64| {
        let record = format!("{}/0/{offset}", world.topic);
        group(&world, "complete", &["--record", &record, "--yes"]).json
    };
    // Without a key, offsets 0 and 60 share a lane.
    assert_eq!(complete(60)["error"]["name"], "deferred_key");
    assert_eq!(complete(61)["completed"], 0, "a record of another tenant");
    assert_eq!(complete(0)["completed"], 1);

    world.forget(|record| record.offset == 0);
    world.heal();
    let member = member(&world, "second").start();
    world.until_committed(RECORDS - 1);
    assert_eq!(member.end().records, RECORDS as u64 / 3 - 1);
    assert_eq!(world.verify(&CLEAN).repeated, 0);
}
