//! Hundreds of partitions with a backlog, one memory budget, and handlers that are slower than the broker.

use std::cell::Cell;
use std::sync::OnceLock;

use keyway_tests::cluster::Cluster;
use keyway_tests::count;
use keyway_tests::member_process::MemberProcess;

use crate::{ALL_CPUS, MIB, WAIT_TIMEOUT, backlog, member};

const PARTITIONS: i32 = 720;

/// Records per partition. The total is half a gigabyte, twice the budget.
const RECORDS: u64 = 700;

const BUDGET_MIB: u64 = 256;

/// Starts a member on the backlog that all tests of this file share.
fn start(concurrency: u32, handling: &str) -> MemberProcess {
    static TOPIC: OnceLock<String> = OnceLock::new();
    let cluster = Cluster::start();
    let topic = TOPIC.get_or_init(|| backlog::topic(cluster, PARTITIONS, RECORDS));
    let more = [
        format!("budget={BUDGET_MIB}"),
        format!("concurrency={concurrency}"),
        handling.to_owned(),
    ];
    member(cluster, topic, &more)
}

#[track_caller]
fn assert_within_budget(member: &MemberProcess, what: &str) {
    let max = member.peak_resident();
    println!(
        "{PARTITIONS} partitions, {what}: peak RSS {} MiB",
        max / MIB
    );
    assert!(max <= BUDGET_MIB * MIB, "{} MiB", max / MIB);
}

/// Peak memory must stay within the budget (known pain 35). With librdkafka's default `fetch.max.bytes` of 50 MiB, it
/// would exceed it.
#[test]
fn slow_handlers_stay_within_budget() {
    let _exclusive = ALL_CPUS.lock();
    let records = PARTITIONS as u64 * RECORDS;
    let mut member = start(64, "work=2000");
    let (max_paused, was_full) = (Cell::new(0), Cell::new(false));
    member.until("the whole backlog", WAIT_TIMEOUT, |status| {
        let paused = status["paused"].as_u64().unwrap_or_default();
        max_paused.set(paused.max(max_paused.get()));
        was_full.set(was_full.get() || status["full"] == true);
        count::exactly(&status["completed"], records) && status["uncommitted"] == 0
    });
    assert_within_budget(&member, "slow handlers");
    member.stop();
    // Evenly loaded partitions reach the global limit before any single one is paused.
    assert!(
        was_full.get() || max_paused.get() > 0,
        "there was no back-pressure"
    );
}

/// The few records that each partition can buffer must be copied out of their fetched batch on arrival. Otherwise a
/// record in a stalled handler would keep the whole batch in memory.
#[test]
fn stalled_handlers_stay_within_budget() {
    let _exclusive = ALL_CPUS.lock();
    let mut member = start(10_000, "work=1000000000");
    member.until(
        "buffered records in every partition",
        WAIT_TIMEOUT,
        |status| {
            let logs = status["logs"].as_array().into_iter().flatten();
            count::exactly(logs.filter(|log| log["buffered"] != 0).count(), PARTITIONS)
        },
    );
    assert_within_budget(&member, "stalled handlers");
    member.kill();
}

/// The failing key's records must not keep their fetched batches in memory, which would add up to the whole backlog.
#[test]
fn failing_key_in_every_batch_stays_within_budget() {
    let _exclusive = ALL_CPUS.lock();
    let records = PARTITIONS as u64 * RECORDS;
    let mut member = start(64, "poison=key-7");
    member.until("the other keys", WAIT_TIMEOUT, |status| {
        count::at_least(&status["completed"], records / 100 * 99)
    });
    assert_within_budget(&member, "one key in a hundred fails");
    member.send_command("heal");
    member.until("the recovered key", WAIT_TIMEOUT, |status| {
        count::at_least(&status["completed"], records)
    });
    member.stop();
}
