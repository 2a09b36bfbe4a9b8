//! An unread partition is never "All is well": seeded faults of the environment, on the test clock.

use std::sync::Mutex;
use std::time::Duration;

use serde_json::Value;

use super::TestEngine;
use crate::engine::for_command::hidden_by_transaction;
use crate::testing::TestRecord;
use crate::testing::faults::FetchFaults;
use crate::{Builder, Causal, ClientConfig, CommitMode, Keyway, Ordering, Record, TopicPartition};

const SECOND: Duration = Duration::from_secs(1);

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Fault {
    None,
    UnreachableLeader,
    UnservedFetches,
    OpenTransaction,
    Unowned,
    Throttled,
}

/// Each fault with the trouble that names it, its level, and the seconds for which it is no trouble.
const FAULTS: [(Fault, &str, &str, u32); 6] = [
    (Fault::None, "", "", u32::MAX),
    (Fault::UnreachableLeader, "not_fetched", "bad", 15),
    (Fault::UnservedFetches, "not_fetched", "bad", 15),
    (Fault::OpenTransaction, "open_transaction", "bad", 60),
    (Fault::Unowned, "unowned", "bad", 9),
    (Fault::Throttled, "fetch_throttled", "warn", 25),
];

fn builder() -> Builder {
    Keyway::builder(ClientConfig::new())
        .group("g")
        .topics(["t"])
}

fn faults(engine: &mut TestEngine) -> &mut FetchFaults {
    &mut engine.log.faults
}

fn status(engine: &mut TestEngine) -> Value {
    serde_json::from_str(&engine.answer("GET", "/status").body).expect("JSON")
}

fn begin(engine: &mut TestEngine, fault: Fault, partitions: &[TopicPartition]) {
    for partition in partitions {
        let end = engine.log.end_offset(partition);
        match fault {
            Fault::None => {}
            Fault::UnreachableLeader | Fault::UnservedFetches => {
                faults(engine).unreachable.insert(partition.clone(), end);
                faults(engine)
                    .answers_probes
                    .extend((fault == Fault::UnservedFetches).then(|| partition.clone()));
            }
            Fault::OpenTransaction => {
                _ = faults(engine)
                    .open_transactions
                    .insert(partition.clone(), end);
            }
            Fault::Unowned => {
                faults(engine).unowned.insert(partition.clone());
                engine.revoke("t", partition.partition);
            }
            Fault::Throttled => engine.log.fetches_from = keyway_core::Timestamp::NEVER,
        }
    }
}

fn end(engine: &mut TestEngine) {
    let throttle_time = faults(engine).throttle_time;
    let ended = std::mem::replace(
        faults(engine),
        FetchFaults {
            throttle_time,
            ..FetchFaults::default()
        },
    );
    engine.log.fetches_from = keyway_core::Timestamp::ZERO;
    for partition in ended.unowned {
        engine.assign("t", partition.partition);
    }
}

/// Writes a record to each partition that has an owner, and lets `seconds` pass.
fn write(engine: &mut TestEngine, partitions: i32, seconds: u32, written: &mut u64) {
    for partition in 0..partitions {
        if !faults(engine)
            .unowned
            .contains(&TopicPartition::new("t", partition))
        {
            engine.feed("t", partition, written.to_string(), "v");
            *written += 1;
        }
    }
    if engine.log.fetches_from == keyway_core::Timestamp::NEVER {
        faults(engine).throttle_time += SECOND * seconds;
    }
    engine.advance(SECOND * seconds);
}

/// Lets `seconds` pass, with a snapshot after each. Probes depend on the latest one.
fn watch(engine: &mut TestEngine, seconds: u32) {
    (0..seconds).for_each(|_| _ = engine.advance(SECOND).status());
}

fn play(seed: u64) {
    const STEP: u32 = 5;
    let mut rng = fastrand::Rng::with_seed(seed);
    let (fault, kind, level, tolerated) = FAULTS[seed as usize % FAULTS.len()];
    let (error_percent, errors) = ([0, 10][rng.usize(..2)], Mutex::new(rng.fork()));
    // Three attempts take less than 10 s.
    let mut builder = builder().handler(move |record: &Record| {
        let fails =
            record.attempt() < 3 && errors.lock().expect("no panic").u8(..100) < error_percent;
        if fails { Err("500") } else { Ok(()) }
    });
    if rng.bool() {
        builder = builder.commit_mode(CommitMode::Transactional(SECOND));
    }
    if rng.u8(..4) == 0 {
        builder = builder.causal(Causal::default());
    }
    let mut engine = TestEngine::new(builder).expect("a valid configuration");
    let (partitions, mut written) = (rng.i32(1..=4), 0);
    let assert_good = |engine: &mut TestEngine, when: &str| {
        let status = status(engine);
        assert_eq!(
            status["verdict"]["level"], "good",
            "seed {seed}, {fault:?}, {when}: {status:#}"
        );
    };
    for _ in 0..rng.u32(1..6) {
        write(&mut engine, partitions, rng.u32(1..=STEP), &mut written);
        assert_good(&mut engine, "before");
    }
    // One partition, a share of them, or all.
    let affected = if fault == Fault::Throttled {
        0
    } else {
        rng.i32(0..partitions)
    }..partitions;
    begin(
        &mut engine,
        fault,
        &Vec::from_iter(
            affected
                .clone()
                .map(|number| TopicPartition::new("t", number)),
        ),
    );
    for elapsed in (STEP..=90).step_by(STEP as usize) {
        write(&mut engine, partitions, STEP, &mut written);
        if fault == Fault::None {
            assert_good(&mut engine, "without a fault");
        } else if elapsed <= tolerated {
            let troubles = &engine.status().troubles;
            assert!(
                troubles.iter().all(|it| it.kind.name() != kind),
                "seed {seed}, {elapsed} s: {troubles:?}"
            );
        }
    }
    if fault != Fault::None {
        let status = status(&mut engine);
        let context = format!("seed {seed}, {fault:?}: {status:#}");
        assert_eq!(status["verdict"]["cause"], kind, "{context}");
        assert_eq!(status["troubles"][0]["level"], level, "{context}");
        assert_eq!(
            status["troubles"][0]["partitions"],
            Value::from_iter(affected),
            "{context}"
        );
        let metrics = engine.answer("GET", "/metrics").body;
        let is_set = |line: &str| {
            line.starts_with("keyway_trouble{") && line.contains(kind) && line.ends_with(" 1")
        };
        assert!(metrics.lines().any(is_set), "{context}");
        // The condition of the alert `KeywayMemberUnhealthy`.
        let has = |name: &str, value: &str| {
            metrics
                .lines()
                .any(|line| line.starts_with(name) && line.ends_with(value))
        };
        let pages = has("keyway_severity", " 2") && !has("keyway_one_key_stuck", " 1");
        assert_eq!(pages, level == "bad", "{context}");
        assert_eq!(
            engine.status().idle_for.is_some(),
            fault == Fault::OpenTransaction && engine.buffered() == 0,
            "{context}"
        );
    }
    end(&mut engine);
    engine.advance(SECOND * 25);
    assert_eq!(engine.status().completed, written, "seed {seed}");
    assert_good(&mut engine, "afterwards");
    assert!(engine.status().idle_for.is_some(), "seed {seed}");
}

#[test]
fn unread_partitions_are_named_and_recover() {
    let seeds =
        std::env::var("KEYWAY_PROGRESS_SEEDS").map_or(60, |it| it.parse().expect("a number"));
    (0..seeds).for_each(play);
}

#[test]
fn consecutive_transactions_are_no_trouble() {
    let mut engine =
        TestEngine::new(builder().handler(|_: &Record| ())).expect("a valid configuration");
    let mut written = 0;
    write(&mut engine, 1, 1, &mut written);
    for _ in 0..5 {
        begin(
            &mut engine,
            Fault::OpenTransaction,
            &[TopicPartition::new("t", 0)],
        );
        write(&mut engine, 1, 1, &mut written);
        watch(&mut engine, 58);
        let status = status(&mut engine);
        assert_eq!(status["partitions"][0]["fetch"], "open_transaction");
        assert_eq!(status["verdict"]["level"], "good");
    }
}

/// Returns a member that has read its only partition to the end.
fn caught_up_member() -> (TestEngine, TopicPartition) {
    let mut engine =
        TestEngine::new(builder().handler(|_: &Record| ())).expect("a valid configuration");
    write(&mut engine, 1, 1, &mut 0);
    (engine, TopicPartition::new("t", 0))
}

#[test]
fn queued_records_are_no_transaction() {
    for follows_transaction in [false, true] {
        let (mut engine, partition) = caught_up_member();
        let end = engine.log.end_offset(&partition);
        faults(&mut engine).queued.insert(partition.clone(), end);
        if follows_transaction {
            begin(&mut engine, Fault::OpenTransaction, &[partition]);
            write(&mut engine, 1, 1, &mut 0);
            watch(&mut engine, 10);
            assert_eq!(
                hidden_by_transaction(&engine.status().partitions[0]),
                Some(1)
            );
            faults(&mut engine).open_transactions.clear();
            watch(&mut engine, 10);
        }
        for _ in 0..90 {
            write(&mut engine, 1, 1, &mut 0);
            assert_ne!(
                status(&mut engine)["partitions"][0]["fetch"],
                "open_transaction"
            );
            assert_eq!(engine.status().idle_for, None);
        }
        let status = status(&mut engine);
        assert_eq!(status["partitions"][0]["fetch"], "behind");
        assert_ne!(status["verdict"]["level"], "good");
    }
}

#[test]
fn unfetched_records_are_no_transaction() {
    let (mut engine, partition) = caught_up_member();
    begin(&mut engine, Fault::UnservedFetches, &[partition]);
    write(&mut engine, 1, 15, &mut 0);
    let part = &engine.status().partitions[0];
    assert_eq!((part.caught_up, part.lag()), (true, Some(1)));
    assert_eq!(hidden_by_transaction(part), None);
}

#[test]
fn only_a_gap_starts_rebalances() {
    let mut engine =
        TestEngine::new(builder().handler(|_: &Record| ())).expect("a valid configuration");
    write(&mut engine, 2, 1, &mut 0);
    let before = faults(&mut engine).rebalance_requests;
    let ten_minutes =
        |engine: &mut TestEngine| (0..300).for_each(|_| _ = engine.advance(SECOND * 2));
    ten_minutes(engine.revoke("t", 1));
    assert_eq!(status(&mut engine)["ownership"]["state"], "complete");
    assert_eq!(faults(&mut engine).rebalance_requests, before);
    faults(&mut engine)
        .unowned
        .insert(TopicPartition::new("t", 1));
    ten_minutes(engine.assign("t", 1).revoke("t", 1));
    assert_eq!(faults(&mut engine).rebalance_requests, before + 4);
}

/// Returns a member whose calls take a second.
fn slow_member(builder: Builder) -> TestEngine {
    TestEngine::new(builder.async_handler(|_: Record| tokio::time::sleep(SECOND)))
        .expect("a valid configuration")
}

#[test]
fn running_records_that_fill_the_buffers_are_named() {
    let mut engine = slow_member(builder().concurrency(200).memory_budget(16 << 20));
    let value = vec![0; 500_000];
    engine.feed_all("t", 0, (0..100).map(|key| (key.to_string(), &value)));
    engine.advance(SECOND / 2);
    assert_eq!(status(&mut engine)["waits"][0]["reason"], "buffers");
}

#[test]
fn saturated_member_names_its_workers() {
    for partitions in [1, 8] {
        let mut engine = slow_member(builder().concurrency(2));
        let value = vec![0; 10_000];
        for partition in 0..partitions {
            let records = 4_000 / partitions;
            engine.feed_all(
                "t",
                partition,
                (0..records).map(|key| (key.to_string(), &value)),
            );
        }
        for _ in 0..10 {
            engine.advance(SECOND / 2);
            let waits = status(&mut engine)["waits"].clone();
            assert_eq!(
                (waits[0]["reason"].as_str(), &waits[1]),
                (Some("workers"), &Value::Null),
                "{partitions}"
            );
        }
        let is_paused = engine.status().partitions.iter().any(|it| it.paused);
        assert!(partitions > 1 || !is_paused);
    }
}

#[test]
fn drained_partition_waits_for_workers() {
    let mut engine = slow_member(builder().concurrency(4).partition_buffer(4));
    for (partition, records) in [(0, 100), (1, 2)] {
        engine.feed_all(
            "t",
            partition,
            (0..records).map(|key| (key.to_string(), "v")),
        );
        engine.advance(SECOND / 3);
    }
    let part = &engine.status().partitions[0];
    assert!(part.paused && part.buffered == part.running, "{part:?}");
    assert_eq!(status(&mut engine)["waits"][0]["reason"], "workers");
}

#[test]
fn sorted_import_names_deferral() {
    let small = || builder().partition_buffer(100);
    for (case, builder, is_named) in [
        ("default", small(), true),
        ("off", small().defer_keys(false), true),
        ("all buffered", builder(), false),
        ("busy workers", small().concurrency(1), false),
        (
            "partition order",
            small().ordering(Ordering::Partition),
            false,
        ),
    ] {
        let mut engine = slow_member(builder);
        engine.feed_all("t", 0, (0..2_000).map(|n| ((n / 500).to_string(), "v")));
        let status = status(engine.advance(SECOND * 5 / 2));
        for text in [
            &status["waits"][0]["remedy"],
            &status["verdict"]["explanation"],
        ] {
            let text = text.as_str().expect("a text");
            let named = ["defer_keys", "memory_budget"].map(|name| text.contains(name));
            assert_eq!(named, [is_named; 2], "{case}: {text}");
        }
    }
}

#[test]
fn backlog_behind_the_concurrency_limit_is_named() {
    for (concurrency, per_second) in [(2, 4), (8, 12), (8, 40)] {
        let mut engine = slow_member(builder().concurrency(concurrency));
        for second in 0..90 {
            for key in 0..per_second {
                let record = TestRecord::new("t", 0).key(format!("{second}/{key}"));
                engine.feed_record(record.timestamp(engine.now().as_millis() as i64 + 1));
            }
            engine.advance(SECOND);
        }
        let verdict = &status(&mut engine)["verdict"];
        assert_ne!(verdict["level"], "good", "{per_second}/s: {verdict}");
        assert_eq!(verdict["reason"], "workers", "{per_second}/s: {verdict}");
    }
}

#[test]
fn key_is_stuck_only_after_ten_seconds() {
    let mut engine = TestEngine::new(builder().handler(|_: &Record| Err::<(), _>("500")))
        .expect("a valid configuration");
    engine.feed("t", 0, "old", "v").advance(SECOND * 5);
    assert_eq!(status(&mut engine)["verdict"]["level"], "good");
    engine.feed("t", 0, "recent", "v").advance(SECOND * 6);
    let verdict = &status(&mut engine)["verdict"];
    assert_eq!(verdict["cause"], "key_fails");
    assert!(
        verdict["headline"].to_string().contains("One key is stuck"),
        "{verdict}"
    );
}
