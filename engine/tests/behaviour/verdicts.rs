//! The verdict is earned: it is not `good` without evidence of progress, and it names what holds the records.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use keyway::causality::HEADER;
use keyway::testing::{TestEngine, TestRecord};
use keyway::{
    Adaptive, Builder, Causal, Circuit, CommitMode, DeadLetters, Exhausted, Failure, KeySelector,
    Outcome, Rate, Record, Retry, Tenants, TopicPartition,
};
use serde_json::{Value, json};

use super::causal::encode_causes;
use super::status_helpers::{MINUTE, assert_json_contains, json_of, metric};
use super::world::{SECOND, base_builder, engine};

const CALL: Duration = Duration::from_millis(20);

/// What stops all progress.
#[derive(Clone, Copy, Debug, PartialEq)]
enum Cause {
    Failures,
    Breaker,
    LastAttempts,
    Rejections,
    Unavailable,
    HungCalls,
    HungKey,
    Pause,
    RateLimit,
    HungAncestor,
    Lease,
    Transaction,
}

const CAUSES: [(Cause, &str); 12] = [
    (Cause::Failures, "retry"),
    (Cause::Breaker, "circuit_breaker"),
    (Cause::LastAttempts, "on_hold"),
    (Cause::Rejections, "overload"),
    (Cause::Unavailable, "dependency"),
    (Cause::HungCalls, "workers"),
    (Cause::HungKey, "key_order"),
    (Cause::Pause, "paused"),
    (Cause::RateLimit, "rate_limit"),
    (Cause::HungAncestor, "causes"),
    (Cause::Lease, "lease"),
    (Cause::Transaction, "writes"),
];

async fn call(cause: Cause, is_on: Arc<AtomicBool>) -> Result<(), Failure> {
    tokio::time::sleep(CALL).await;
    match cause {
        _ if !is_on.load(Ordering::Relaxed) => Ok(()),
        Cause::Failures | Cause::Breaker | Cause::LastAttempts => Err("500".into()),
        Cause::Rejections => Err(Failure::overloaded("429")),
        Cause::Unavailable => Err(Failure::unavailable("down")),
        Cause::HungCalls | Cause::HungKey | Cause::HungAncestor => std::future::pending().await,
        Cause::Pause | Cause::RateLimit | Cause::Lease | Cause::Transaction => Ok(()),
    }
}

/// Whether the cause needs it, whether the cause allows it, and how to turn it on.
type Feature = (bool, bool, fn(Builder) -> Builder);

/// Draws each feature independently, as the simulator does, and adds those that the cause needs.
fn draw(rng: &mut fastrand::Rng, cause: Cause, is_on: &Arc<AtomicBool>) -> Builder {
    let is_on = Arc::clone(is_on);
    let mut builder = match rng.u8(..3) {
        0 => base_builder()
            .async_batch_handler(move |_: Vec<Record>| call(cause, Arc::clone(&is_on)))
            .batch_max(4),
        _ => base_builder().async_handler(move |_: Record| call(cause, Arc::clone(&is_on))),
    };
    let may_have_breaker = !matches!(cause, Cause::Failures | Cause::LastAttempts);
    let features: [Feature; 12] = [
        (false, true, |it| it.defer_keys(true)),
        (false, true, |it| it.partition_buffer(50)),
        (false, true, |it| it.remember_failures()),
        (false, true, |it| {
            it.dead_letters(DeadLetters::headers("dead"))
        }),
        (false, true, |it| {
            it.defaults(|route| route.adaptive(Adaptive::Enforce))
        }),
        (false, true, |it| it.defaults(|route| route.delay(SECOND))),
        (false, true, |it| {
            it.defaults(|route| route.expire_after(60 * MINUTE, Exhausted::Skip))
        }),
        (false, may_have_breaker, |it| {
            it.defaults(|route| route.tenants(Tenants::by(KeySelector::KeyPrefix("/".into()))))
        }),
        (cause == Cause::Breaker, may_have_breaker, |it| {
            it.circuit(Circuit::default())
        }),
        (cause == Cause::HungAncestor, true, |it| {
            it.causal(Causal::default())
        }),
        (cause == Cause::Transaction, cause != Cause::Lease, |it| {
            it.commit_mode(CommitMode::Transactional(SECOND))
        }),
        (cause == Cause::Lease, cause != Cause::Transaction, |it| {
            it.lease(5 * SECOND)
        }),
    ];
    for (is_needed, is_allowed, add) in features {
        if is_needed || (is_allowed && rng.u8(..4) == 0) {
            builder = add(builder);
        }
    }
    let retry = match cause {
        Cause::LastAttempts => Retry::every(SECOND).attempts(1, Exhausted::Hold),
        _ => Retry::every(10 * SECOND),
    };
    builder.concurrency(rng.u32(2..=8)).retry(retry)
}

fn feed(engine: &mut TestEngine, key: &str, partition: i32, causes: &[(&str, u32, i64)]) {
    let record = TestRecord::new("t", partition)
        .key(key)
        .timestamp(engine.now().as_millis() as i64 + 1);
    engine.feed_record(match causes {
        [] => record,
        causes => record.header(HEADER, encode_causes(causes)),
    });
}

/// Returns false if the builder rejects the combination.
fn play(seed: u64) -> bool {
    let (mut rng, is_on) = (fastrand::Rng::with_seed(seed), Arc::default());
    let (cause, reason) = CAUSES[seed as usize % CAUSES.len()];
    let Ok(mut engine) = TestEngine::new(draw(&mut rng, cause, &is_on)) else {
        return false;
    };
    for key in 0..20 {
        feed(&mut engine, &format!("{key}/"), key % 2, &[]);
    }
    assert_eq!(
        json_of(engine.advance(5 * SECOND), "/status")["verdict"]["level"],
        "good",
        "seed {seed}"
    );

    is_on.store(true, Ordering::Relaxed);
    match cause {
        Cause::Pause => _ = engine.pause(&[TopicPartition::new("t", 0)]),
        Cause::RateLimit => engine
            .limits()
            .set_rate(Rate::per_minute(1))
            .expect("a rate"),
        Cause::HungAncestor => feed(&mut engine, "cause/", 1, &[]),
        Cause::Lease | Cause::Transaction => _ = engine.hold_commits(true),
        _ => {}
    }
    let (mut progress, mut unknown_for, mut checks) = ((0, engine.now()), 0, 0);
    for step in 0..24 {
        for number in 0..15 {
            let key = if cause == Cause::HungKey {
                0
            } else {
                15 * step + number
            };
            let causes = [("t", 1, 11)];
            feed(
                &mut engine,
                &format!("{}/{key}", key % 40),
                0,
                if cause == Cause::HungAncestor {
                    &causes
                } else {
                    &[]
                },
            );
        }
        let status = json_of(engine.advance(5 * SECOND), "/status");
        let (verdict, done) = (
            &status["verdict"],
            status["totals"]["done"].as_u64().expect("a count"),
        );
        let context = format!(
            "seed {seed}, {cause:?}, step {step}: {verdict} {}",
            status["waits"]
        );
        unknown_for = if verdict["level"] == "unknown" {
            unknown_for + 5
        } else {
            0
        };
        assert!(unknown_for <= 30, "{context}");
        if done != progress.0 {
            progress = (done, engine.now());
        } else if engine.now() - progress.1 >= 45 * SECOND {
            assert!(
                verdict["level"] == "warn" || verdict["level"] == "bad",
                "{context}"
            );
            // Hung calls fill the limit by latency, if that is the lower one.
            let is_slowed =
                cause == Cause::HungCalls && status["routes"][0]["limit_reason"] == "latency";
            assert_eq!(
                verdict["reason"],
                if is_slowed { "overload" } else { reason },
                "{context}"
            );
            checks += 1;
        }
    }
    assert!(
        checks > 0,
        "seed {seed}: {cause:?} has not stalled the member"
    );
    true
}

// check: soak
#[test]
#[ignore = "simulations"]
fn stalled_member_names_the_cause() {
    let first = std::env::var("KEYWAY_SIM_SEED").map_or(0, |seed| seed.parse().expect("a number"));
    let played = (first..first + 144).filter(|seed| play(*seed)).count();
    assert!(played > 100, "{played}");
}

fn verdict(engine: &mut TestEngine) -> Value {
    json_of(engine, "/status")["verdict"].take()
}

fn sleeping(time: Duration) -> TestEngine {
    engine(
        base_builder()
            .concurrency(4)
            .async_handler(move |_: Record| tokio::time::sleep(time)),
    )
}

#[test]
fn zero_throughput_is_unknown_and_then_a_warning() {
    let mut engine = sleeping(50 * SECOND);
    (0..10).for_each(|key| feed(&mut engine, &key.to_string(), 0, &[]));
    for (seconds, level) in [(5, "good"), (10, "unknown"), (17, "warn")] {
        assert_eq!(verdict(engine.advance(seconds * SECOND))["level"], level);
    }
    assert_json_contains(
        &verdict(&mut engine),
        json!({"cause": "stalled", "reason": "workers"}),
    );
    assert_eq!(
        metric(&mut engine, "keyway_records_waiting{reason=\"workers\"}"),
        6.0
    );
    assert_eq!(verdict(engine.advance(3 * MINUTE))["level"], "good");
}

fn explanation(engine: &mut TestEngine) -> String {
    verdict(engine)["explanation"].to_string()
}

#[test]
fn blocked_calls_are_named() {
    for (concurrency, locked_from, seconds) in [(1, 7, 15), (4, 40, 15), (8, 100, 45), (1, 0, 65)] {
        let handler = move |record: Record| {
            let is_locked = (locked_from..locked_from + 8).contains(&record.offset());
            tokio::time::sleep(if is_locked { 2 * MINUTE } else { CALL })
        };
        let mut engine = engine(
            base_builder()
                .concurrency(concurrency)
                .async_handler(handler),
        );
        engine.feed_all("t", 0, (0..200).map(|key| (key.to_string(), "")));
        let text = explanation(engine.advance(seconds * SECOND));
        assert!(text.contains("The oldest call has run for"), "{text}");
        assert!(!text.contains("concurrency"), "{text}");
        let place = format!("in t-0 at offset {locked_from}.");
        let remedy = json_of(&mut engine, "/status")["waits"][0]["remedy"].to_string();
        assert!(
            text.contains(&place) && remedy.contains(&place),
            "{text} {remedy}"
        );
    }
}

#[test]
fn slow_calls_need_more_concurrency() {
    for (seconds, batch) in [(2, 1), (12, 1), (19, 1), (50, 1), (25, 20), (55, 20)] {
        let handler = move |_: Vec<Record>| tokio::time::sleep(seconds * SECOND);
        let mut engine = engine(
            base_builder()
                .concurrency(2)
                .async_batch_handler(handler)
                .batch_max(batch),
        );
        engine.feed_all("t", 0, (0..900).map(|key| (key.to_string(), "")));
        for second in 1..=180 {
            let text = explanation(engine.advance(SECOND));
            assert!(
                !text.contains("oldest call"),
                "{seconds} s at {second}: {text}"
            );
        }
        assert!(explanation(&mut engine).contains("Raise the concurrency"));
    }
}

#[test]
fn large_backlog_is_never_good() {
    let mut engine = sleeping(SECOND);
    engine.feed_all("t", 0, (0..20_000).map(|key| (key.to_string(), "")));
    for second in 1..=70 {
        let level = verdict(engine.advance(SECOND))["level"].take();
        assert!(
            level == "warn" || (level == "unknown" && second <= 31),
            "{level} after {second} s"
        );
    }
    let status = json_of(&mut engine, "/status");
    assert_json_contains(
        &status["waits"][0],
        json!({"reason": "workers", "records": 20_000 - 71 * 4}),
    );
}

#[test]
fn delayed_records_are_not_late() {
    let mut engine = engine(
        base_builder()
            .defaults(|route| route.delay(8 * MINUTE))
            .handler(|_: &Record| ()),
    );
    for step in 0..120 {
        (0..50).for_each(|key| feed(&mut engine, &format!("{step}-{key}"), 0, &[]));
        assert_json_contains(
            &verdict(engine.advance(5 * SECOND)),
            json!({"level": "good", "cause": "healthy"}),
        );
    }
    assert_json_contains(
        &json_of(&mut engine, "/status")["waits"][0],
        json!({"reason": "delay", "due": false}),
    );
}

#[test]
fn probe_works_while_every_call_is_rejected() {
    let is_on = Arc::new(AtomicBool::new(true));
    let flag = Arc::clone(&is_on);
    let mut engine = engine(base_builder().handler(move |record: &Record| {
        if flag.load(Ordering::Relaxed) {
            Outcome::Failed(Failure::overloaded_for(
                SECOND * (40 + record.attempt()),
                "429",
            ))
        } else {
            Outcome::Done
        }
    }));
    (0..12).for_each(|key| feed(&mut engine, &key.to_string(), 0, &[]));
    let status = json_of(engine.advance(200 * SECOND), "/status");
    assert_json_contains(
        &status["verdict"],
        json!({"headline": "Every call is rejected as overloaded", "reason": "overload"}),
    );
    assert_eq!(
        [
            &status["troubles"][0]["error"],
            &status["overload"]["error"]
        ],
        ["429"; 2]
    );

    is_on.store(false, Ordering::Relaxed);
    assert_eq!(engine.probe_now(), Ok(1));
    assert!(engine.run().status().completed > 0);
}

#[test]
fn flapping_breaker_is_bad_and_its_events_are_folded() {
    let is_on = Arc::new(AtomicBool::new(false));
    let flag = Arc::clone(&is_on);
    let builder = base_builder()
        .circuit(Circuit::default().open_for(SECOND))
        .retry(Retry::every(SECOND));
    let mut engine =
        engine(builder.async_handler(move |_: Record| call(Cause::Breaker, Arc::clone(&flag))));
    for phase in 0..60 {
        is_on.store(phase % 2 == 0, Ordering::Relaxed);
        (0..60).for_each(|key| feed(&mut engine, &key.to_string(), 0, &[]));
        engine.advance(if phase % 2 == 0 {
            3 * SECOND
        } else {
            20 * SECOND
        });
    }
    let status = json_of(&mut engine, "/status");
    assert_json_contains(
        &status["verdict"],
        json!({"level": "bad", "cause": "circuit_flaps"}),
    );
    let events = status["events"].as_array().expect("events");
    let openings = events
        .iter()
        .filter(|event| event["what"] == "circuit_opened");
    assert_eq!(
        Vec::from_iter(openings.map(|event| &event["count"])),
        [1, 29]
    );
    assert_eq!(events[0]["what"], "started");
    assert_eq!(verdict(engine.advance(2 * MINUTE))["level"], "good");
}
