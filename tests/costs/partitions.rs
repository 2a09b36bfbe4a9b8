//! Hundreds of partitions with a backlog, under one memory budget and handlers that are slower than the broker.

use std::cell::Cell;
use std::sync::OnceLock;

use keyway_tests::cluster::Cluster;
use keyway_tests::member_process::MemberProcess;

use crate::{MIB, PATIENCE, PROCESSORS, backlog, member};

const PARTITIONS: i32 = 720;

/// Records of each partition. All together have half a gigabyte, twice the budget.
const RECORDS: u64 = 700;

const BUDGET: u64 = 256;

/// Starts a member on the backlog, which all tests of this file share.
fn start(concurrency: u32, handling: &str) -> MemberProcess {
    static TOPIC: OnceLock<String> = OnceLock::new();
    let cluster = Cluster::start();
    let topic = TOPIC.get_or_init(|| backlog::topic(cluster, PARTITIONS, RECORDS));
    let more = [
        format!("budget={BUDGET}"),
        format!("concurrency={concurrency}"),
        handling.to_owned(),
    ];
    member(cluster, topic, &more)
}

#[track_caller]
fn assert_within_budget(member: &MemberProcess, what: &str) {
    let most = member.most_resident();
    println!(
        "{PARTITIONS} partitions, {what}: at most {} MiB resident",
        most / MIB
    );
    assert!(most <= BUDGET * MIB, "{} MiB", most / MIB);
}

/// Known pain 35. Fails with 594 MiB under librdkafka's default bound for a fetch (`fetch.max.bytes`, 50 MiB).
#[test]
fn seven_hundred_partitions_stay_within_one_budget() {
    let _alone = PROCESSORS.lock();
    let records = PARTITIONS as u64 * RECORDS;
    let mut member = start(64, "work=2000");
    let (most_paused, was_full) = (Cell::new(0), Cell::new(false));
    member.until("all of the backlog", PATIENCE, |status| {
        let paused = status["paused"].as_u64().unwrap_or_default();
        most_paused.set(paused.max(most_paused.get()));
        was_full.set(was_full.get() || status["full"] == true);
        status["completed"].as_u64() == Some(records) && status["uncommitted"] == 0
    });
    assert_within_budget(&member, "slow handlers");
    member.stop();
    // Those that are alike are held back by the bound of the whole, before one of them is paused.
    assert!(
        was_full.get() || most_paused.get() > 0,
        "there was no back-pressure"
    );
}

/// Fails if the few records that each partition has room for are not copied as they arrive. In a handler it is too late.
#[test]
fn handlers_that_stand_still_stay_within_the_budget() {
    let _alone = PROCESSORS.lock();
    let mut member = start(10_000, "work=1000000000");
    member.until("records of every partition", PATIENCE, |status| {
        let logs = status["logs"].as_array().into_iter().flatten();
        logs.filter(|log| log["buffered"] != 0).count() == PARTITIONS as usize
    });
    assert_within_budget(&member, "handlers that stand still");
    member.kill();
}

/// Fails if the records of that key keep their batches in memory, and with them the whole backlog.
#[test]
fn a_failing_key_in_every_batch_stays_within_the_budget() {
    let _alone = PROCESSORS.lock();
    let records = PARTITIONS as u64 * RECORDS;
    let mut member = start(64, "poison=key-7");
    member.until("the other keys", PATIENCE, |status| {
        status["completed"].as_u64() >= Some(records / 100 * 99)
    });
    assert_within_budget(&member, "one key in a hundred fails");
    member.tell("heal");
    member.until("the healed key", PATIENCE, |status| {
        status["completed"].as_u64() >= Some(records)
    });
    member.stop();
}
