//! Overload control: rejections, postponed records, delay, expiry, latest-wins and the group's rate.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU32, Ordering::Relaxed};
use std::time::Duration;

use keyway::testing::{TestCluster, TestEngine, TestRecord};
use keyway::{
    Adaptive, BuildError, Builder, Causal, Circuit, CommitMode, DeadLetters, Exhausted, Failure,
    LimitReason, Ordering, Outcome, Rate, Record, Retry,
};
use serde_json::json;

use super::status_helpers::{MINUTE, assert_json_contains, json_of, problem_kinds};
use super::world::{Gate, SECOND, attempted_offsets, base_builder, committed_offset, engine};

fn one_attempt(builder: Builder) -> Builder {
    let retry = Retry::every(SECOND).attempts(1, Exhausted::DeadLetter);
    builder
        .retry(retry)
        .dead_letters(DeadLetters::headers("dead"))
        .circuit(Circuit::default())
}

fn feed_keys(engine: &mut TestEngine, keys: usize) -> &mut TestEngine {
    engine.feed_all("t", 0, (0..keys).map(|key| (key.to_string(), "")))
}

/// Feeds a record whose timestamp is `millis` after the test clock's time.
fn feed_at<'e>(engine: &'e mut TestEngine, key: &str, millis: i64) -> &'e mut TestEngine {
    let timestamp = TestCluster::new().wall_millis() + engine.now().as_millis() as i64 + millis;
    engine.feed_record(TestRecord::new("t", 0).key(key).timestamp(timestamp))
}

fn noop() -> Builder {
    base_builder().handler(|_: &Record| ())
}

#[test]
fn rejections_use_no_attempt_and_show_in_the_status() {
    let is_down = Arc::new(AtomicBool::new(true));
    let service = |is_down: Arc<AtomicBool>| {
        move || {
            if is_down.load(Relaxed) {
                Err(Failure::overloaded("busy"))
            } else {
                Ok(())
            }
        }
    };
    let (each, batch) = (service(is_down.clone()), service(is_down.clone()));
    for builder in [
        base_builder().handler(move |_: &Record| each()),
        base_builder()
            .batch_handler(move |_: Vec<Record>| batch())
            .batch_max(5),
    ] {
        is_down.store(true, Relaxed);
        let mut engine = engine(one_attempt(builder));
        let status = feed_keys(&mut engine, 100).advance(MINUTE).status();
        assert_eq!(
            (status.failed, status.routes[0].limit_reason),
            (0, LimitReason::Rejections)
        );
        assert!(status.routes[0].limit < 1.0 && status.overloaded > 0);
        assert_eq!(problem_kinds(&mut engine), ["circuit_open"]);
        assert_json_contains(
            &json_of(&mut engine, "/status")["routes"][0],
            json!({"limit_reason": "rejections", "circuit": "open"}),
        );

        is_down.store(false, Relaxed);
        assert!(engine.advance(MINUTE).status().health.is_ready());
        assert_eq!(
            (committed_offset(&engine, 0), engine.dead_letters().len()),
            (Some(100), 0)
        );
        assert!(engine.attempts().iter().all(|attempt| attempt.number == 1));
    }
}

#[test]
fn throttled_key_ends_as_a_dead_letter() {
    let mut engine = engine(one_attempt(base_builder().handler(
        |record: &Record| match record.key() {
            Some(b"throttled") => Err(Failure::overloaded_for(SECOND, "quota")),
            _ => Ok(()),
        },
    )));
    // Without other traffic, nothing shows that the key is the cause.
    engine.feed("t", 0, "throttled", "").advance(20 * SECOND);
    assert_eq!(
        (
            engine.dead_letters().len(),
            engine.status().routes[0].limit_reason
        ),
        (0, LimitReason::Configured)
    );
    let began: Vec<_> = engine
        .attempts()
        .iter()
        .map(|attempt| attempt.began)
        .collect();
    assert!(began.len() > 4 && began.windows(2).all(|pair| pair[1] >= pair[0] + SECOND));
    for _ in 0..30 {
        feed_keys(&mut engine, 20).advance(SECOND);
    }
    assert_eq!(
        engine.dead_letters()[0].header("keyway.dlq.error"),
        Some("quota")
    );
    assert_eq!(committed_offset(&engine, 0), Some(601));
}

#[test]
fn error_after_a_rejection_counts() {
    let calls = AtomicU32::new(0);
    let mut engine = engine(one_attempt(base_builder().handler(move |_: &Record| {
        match calls.fetch_add(1, Relaxed) {
            0 => Failure::overloaded("busy").into(),
            1 => Outcome::Postpone(SECOND),
            _ => Outcome::Failed("broken".into()),
        }
    })));
    engine.feed("t", 0, "a", "").advance(5 * SECOND);
    assert_eq!(
        (engine.attempts().len(), engine.dead_letters().len()),
        (3, 1)
    );
}

#[test]
fn postponed_record_is_no_failure_and_no_lag() {
    let is_first = AtomicBool::new(true);
    let mut engine = engine(one_attempt(base_builder().handler(move |_: &Record| {
        if is_first.swap(false, Relaxed) {
            Outcome::Postpone(10 * MINUTE)
        } else {
            Outcome::Done
        }
    })));
    let status = engine
        .feed_all("t", 0, [("a", ""), ("a", ""), ("b", "")])
        .advance(9 * MINUTE)
        .status();
    assert_eq!(
        (status.delayed, status.retries, status.failed, status.late()),
        (1, 0, 0, Some(Duration::ZERO))
    );
    assert!(status.troubles.is_empty());
    let attempts = engine.advance(2 * MINUTE).attempts();
    assert_eq!(attempted_offsets(&engine, 0), [0, 2, 0, 1]);
    assert_eq!(attempts[2].began - attempts[0].began, 10 * MINUTE);
}

#[test]
fn delayed_backlog_waits_in_the_log() {
    let mut engine = engine(noop().delay(10 * MINUTE));
    let mut fed_at = Vec::new();
    for minute in 0..15 {
        fed_at.push(engine.now());
        let status = feed_at(&mut engine, ["a", "b"][minute % 2], 0)
            .advance(MINUTE)
            .status();
        assert!(
            status.buffered <= 10
                && status.troubles.is_empty()
                && status.late() == Some(Duration::ZERO),
            "{status:?}"
        );
        assert!(minute >= 9 || (status.buffered == 1 && status.partitions[0].paused));
    }
    engine.advance(11 * MINUTE);
    assert_eq!(engine.attempts().len(), 15);
    for (attempt, fed_at) in engine.attempts().iter().zip(fed_at) {
        let waited = attempt.began - fed_at;
        assert!(
            (10 * MINUTE..10 * MINUTE + SECOND / 100).contains(&waited),
            "{waited:?}"
        );
    }
}

#[test]
fn far_future_timestamp_blocks_nothing() {
    let mut engine = engine(noop().delay(5 * SECOND));
    feed_at(&mut engine, "a", 86_400_000);
    feed_at(&mut engine, "a", 0);
    feed_at(&mut engine, "b", 10_000).advance(6 * SECOND);
    assert_eq!(attempted_offsets(&engine, 0), [0, 1]);
    assert_eq!(committed_offset(engine.advance(11 * SECOND), 0), Some(3));
}

#[test]
fn age_is_judged_at_the_start() {
    let modes = [CommitMode::default(), CommitMode::Transactional(SECOND)];
    for (then, mode) in [Exhausted::Skip, Exhausted::DeadLetter]
        .into_iter()
        .flat_map(|then| modes.map(|mode| (then, mode)))
    {
        let gate = Gate::default();
        let letters = DeadLetters::headers("dead").at_most(1, MINUTE);
        let mut engine = engine(
            gate.builder()
                .expire_after(MINUTE, then)
                .dead_letters(letters)
                .commit_mode(mode),
        );
        for _ in 0..3 {
            feed_at(&mut engine, "a", 0);
        }
        engine.advance(2 * MINUTE);
        feed_at(&mut engine, "a", 0).run();
        for _ in 0..2 {
            gate.open_once();
            engine.advance(2 * SECOND);
        }
        assert_eq!(attempted_offsets(&engine, 0), [0, 3]);
        assert_eq!(
            (engine.status().expired, committed_offset(&engine, 0)),
            (2, Some(4))
        );
        let errors: Vec<_> = engine
            .dead_letters()
            .iter()
            .filter_map(|letter| letter.header("keyway.dlq.error"))
            .collect();
        assert_eq!(
            errors,
            vec![
                "the record expired before it could start";
                if then == Exhausted::Skip { 0 } else { 2 }
            ]
        );
    }
}

#[test]
fn only_the_newest_waiting_record_runs() {
    let gate = Gate::default();
    let mut engine = engine(gate.builder().latest_wins());
    engine.feed("t", 0, "a", "").run();
    engine.feed_all("t", 0, (0..1_000).map(|_| ("a", ""))).run();
    gate.open_once();
    assert_eq!(
        (
            engine.advance(2 * SECOND).status().superseded,
            committed_offset(&engine, 0)
        ),
        (999, Some(1_000))
    );
    engine.crash().restart().run();
    assert_eq!(attempted_offsets(&engine, 0), [0, 1_000, 1_000]);
}

#[test]
fn records_without_a_key_are_not_superseded() {
    let mut engine = engine(noop().latest_wins());
    for _ in 0..5 {
        engine.feed_record(TestRecord::new("t", 0));
    }
    assert_eq!(engine.run().attempts().len(), 5);
}

#[test]
fn group_rate_follows_the_assignment() {
    let mut engine = engine(noop().group_rate(Rate::per_second(100)));
    for partition in 0..4 {
        engine.feed_all("t", partition, (0..2_000).map(|key| (key.to_string(), "")));
    }
    let rate = |engine: &mut TestEngine| {
        let before = engine.advance(SECOND).attempts().len();
        (
            (engine.advance(10 * SECOND).attempts().len() - before + 5) / 10,
            engine.status().group_share,
        )
    };
    assert_eq!(rate(&mut engine), (100, Some(1.0)));
    for partition in 1..4 {
        engine.revoke("t", partition);
    }
    assert_eq!(rate(&mut engine), (25, Some(0.25)));
    assert_eq!(rate(engine.assign("t", 1)), (50, Some(0.5)));
}

#[test]
fn group_rate_recounts_after_each_rebalance() {
    let mut engine = engine(noop().group_rate(Rate::per_second(100)));
    assert_eq!(
        engine.assign("t", 0).advance(SECOND).status().group_share,
        Some(1.0)
    );
    // A partition is added, and this member gets it in exchange for the old one.
    engine.revoke("t", 0).feed("t", 1, "a", "");
    assert_eq!(engine.advance(SECOND).status().group_share, Some(0.5));
}

#[test]
fn contradictory_policies_are_rejected() {
    let keyed = base_builder().keyed(|_| Ok(0), |_: &mut u8, _: &Record| ());
    for (builder, reason) in [
        (keyed.latest_wins(), "depends on every record"),
        (
            noop().latest_wins().ordering(Ordering::Unordered),
            "use `Ordering::Key`",
        ),
        (
            noop().latest_wins().causal(Causal::default()),
            "causal delivery",
        ),
        (
            noop()
                .expire_after(MINUTE, Exhausted::Skip)
                .causal(Causal::default()),
            "causal delivery",
        ),
        (
            noop().expire_after(MINUTE, Exhausted::Hold),
            "choose `Skip` or `DeadLetter`",
        ),
        (
            noop().expire_after(MINUTE, Exhausted::DeadLetter),
            "without a dead-letter topic",
        ),
        (
            noop().expire_after(MINUTE, Exhausted::Skip).delay(MINUTE),
            "every record would expire",
        ),
        (noop().group_rate(Rate::per_second(0)), "group_rate = 0"),
    ] {
        let error: BuildError = TestEngine::new(builder).map(drop).expect_err(reason);
        assert!(error.to_string().contains(reason), "{error}");
    }
}

#[test]
fn settings_set_the_policies() {
    let settings = json!({"adaptive": true, "delay": "5s", "expire_after": "1m", "latest-wins": "yes", "group-rate": "100/s"});
    let mut engine = engine(
        noop()
            .adaptive(Adaptive::Off)
            .settings(&serde_json::from_value(settings).expect("valid settings")),
    );
    for (key, millis) in [("old", -120_000), ("a", 0), ("a", 0)] {
        feed_at(&mut engine, key, millis);
    }
    assert!(engine.advance(4 * SECOND).attempts().is_empty());
    let status = json_of(engine.advance(2 * SECOND), "/status");
    assert_json_contains(
        &status["overload"],
        json!({"expired": 1, "superseded": 1, "group_share": 1.0}),
    );
    assert_json_contains(
        &status["routes"][0],
        json!({"limit_reason": "latency", "effective_limit": 4.0, "latency_limit": 4}),
    );
    assert_eq!(attempted_offsets(&engine, 0), [2]);
}

/// A server that sheds load and then goes down has left the limit at one call in two seconds.
#[test]
fn outage_after_overload_opens_the_breaker() {
    let is_down = Arc::new(AtomicBool::new(false));
    let down = Arc::clone(&is_down);
    let handler = move |_: &Record| {
        if down.load(Relaxed) {
            Outcome::Failed("down".into())
        } else {
            Outcome::Failed(Failure::overloaded("busy"))
        }
    };
    let mut engine = engine(base_builder().handler(handler).circuit(Circuit::default()));
    assert!(
        feed_keys(&mut engine, 100)
            .advance(5 * SECOND)
            .status()
            .routes[0]
            .limit
            < 1.0
    );
    is_down.store(true, Relaxed);
    let status = json_of(engine.advance(3 * SECOND), "/status");
    assert_ne!(status["routes"][0]["circuit"], "closed");
}

/// Ten of the keys hang until the timeout, and there are eight workers.
#[test]
fn hanging_keys_wait_as_suspects() {
    let handler = |record: Record| tokio::time::sleep(MINUTE * u32::from(record.offset() < 10));
    let route = keyway::Route::async_handler(handler).timeout(2 * SECOND);
    let mut engine = engine(
        base_builder()
            .route(route)
            .concurrency(8)
            .retry_delay(SECOND / 10),
    );
    feed_keys(&mut engine, 10);
    for second in 0..30 {
        let status = engine.feed("t", 0, "healthy", "").advance(SECOND).status();
        assert!(second < 6 || status.completed == second + 1, "{second} s");
    }
    // Past the backoff of a call that has just timed out.
    let status = json_of(engine.advance(SECOND / 2), "/status");
    assert_json_contains(&status["routes"][0], json!({"calls": 4, "suspects": 6}));
}

/// Nothing else runs, so only the split can show that keys cause the rejections.
#[test]
fn lone_rejected_batch_is_split_to_its_bad_keys() {
    for bad in [&[3][..], &[1, 14], &[0, 5, 10, 15]] {
        let handler = move |records: Vec<Record>| {
            if records.iter().any(|record| bad.contains(&record.offset())) {
                Err(Failure::overloaded("busy"))
            } else {
                Ok(())
            }
        };
        let mut engine = engine(base_builder().batch_handler(handler).batch_max(16));
        let status = feed_keys(&mut engine, 16).advance(3 * MINUTE).status();
        assert_eq!(status.completed as usize, 16 - bad.len(), "{bad:?}");
    }
}

/// Idle workers would resume each partition for its share, and each pause discards a prefetch.
#[test]
fn delayed_backlogs_await_their_refill() {
    const PARTITIONS: i32 = 4;
    const RECORDS: usize = 300;
    let mut engine = engine(noop().delay(8 * SECOND).memory_budget(16 << 20));
    let timestamp = TestCluster::new().wall_millis();
    for partition in 0..PARTITIONS {
        for key in 0..RECORDS {
            let record = TestRecord::new("t", partition).key(key.to_string());
            engine.feed_record(record.value(vec![0; 10_000]).timestamp(timestamp));
        }
    }
    let status = engine.advance(2 * SECOND).status();
    assert!(
        status.partitions.iter().all(|part| part.paused),
        "{status:?}"
    );
    assert!(
        status.partitions.iter().any(|part| part.buffered == 0),
        "{status:?}"
    );
    assert_eq!(
        engine.advance(8 * SECOND).attempts().len(),
        PARTITIONS as usize * RECORDS
    );
}

#[test]
fn rejected_batch_of_one_lane_is_halved() {
    for max in [1, 7, 50] {
        let builder = base_builder().batch_handler(move |records: Vec<Record>| {
            if records.len() > max {
                Err(Failure::overloaded("too many"))
            } else {
                Ok(())
            }
        });
        let mut engine = engine(
            one_attempt(builder)
                .batch_same_lane(true)
                .ordering(Ordering::Partition),
        );
        feed_keys(&mut engine, 120).advance(5 * MINUTE);
        assert_eq!(
            (engine.buffered(), engine.dead_letters().len()),
            (0, 0),
            "{max}"
        );
    }
}

#[test]
fn successor_that_would_run_supersedes_a_hold() {
    for delay in [Duration::ZERO, 10 * SECOND] {
        let builder = base_builder().handler(|record: &Record| match record.offset() {
            0 => Err(Failure::give_up("invalid")),
            _ => Ok(()),
        });
        let mut engine = engine(
            builder
                .latest_wins()
                .delay(delay)
                .expire_after(MINUTE, Exhausted::Skip),
        );
        feed_at(&mut engine, "key", 0).advance(2 * MINUTE);
        // Both have expired.
        assert_eq!(
            feed_at(&mut engine, "key", -90_000)
                .advance(MINUTE)
                .buffered(),
            2
        );
        assert_eq!(problem_kinds(&mut engine), ["on_hold"]);
        feed_at(&mut engine, "key", 0).advance(MINUTE);
        assert_eq!(
            (attempted_offsets(&engine, 0), committed_offset(&engine, 0)),
            (vec![0, 2], Some(3))
        );
        assert!(problem_kinds(&mut engine).is_empty());
    }
}

#[test]
fn record_that_arrives_during_the_call_supersedes_its_hold() {
    let builder = base_builder().async_handler(|record: Record| async move {
        tokio::time::sleep(2 * SECOND).await;
        match record.offset() {
            0 => Err(Failure::give_up("invalid")),
            _ => Ok(()),
        }
    });
    let mut engine = engine(builder.latest_wins());
    feed_at(&mut engine, "key", 0).advance(SECOND);
    feed_at(&mut engine, "key", 0).advance(MINUTE);
    assert_eq!(
        (attempted_offsets(&engine, 0), committed_offset(&engine, 0)),
        (vec![0, 1], Some(2))
    );
}
