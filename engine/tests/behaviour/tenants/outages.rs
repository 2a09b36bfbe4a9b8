//! Tenants that fail, hang or are throttled, and real outages.

use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering::Relaxed};

use keyway::testing::TestEngine;
use keyway::{DeadLetters, Exhausted, Failure, LimitReason, Record};
use serde_json::json;

use super::service::{Fault, LATENCY, Service};
use crate::status_helpers::{MINUTE, assert_json_contains, json_of, metric, problem_kinds};
use crate::world::{SECOND, engine};

const FAULTS: [Fault; 3] = [Fault::Fails, Fault::Throttles, Fault::Hangs];

fn breaker_openings(engine: &mut TestEngine) -> f64 {
    metric(engine, "keyway_circuits_opened_total ")
}

/// The large tenants have 90 % of the traffic, and more records than the buffers hold.
fn assert_others_are_unaffected(large: &[&str], batch: Option<usize>, healthy_seconds: usize) {
    for fault in FAULTS {
        let service = Service::default();
        let mut engine = engine(service.builder(batch));
        service.play(&mut engine, large, healthy_seconds);
        service.break_keys("big", fault);
        // Each tenant's first calls that hang may hold all workers until their timeout. A batch that was shared
        // does not show whose it is, and takes another.
        let timeouts = large.len() + usize::from(batch.is_some());
        service.play(&mut engine, large, 2 + 20 * timeouts);
        for _ in timeouts..7 {
            service.play(&mut engine, large, 8);
            assert!(service.remaining("quiet") <= 2, "{large:?}, {fault:?}");
            let reason = engine.status().routes[0].limit_reason;
            assert_eq!(reason, LimitReason::Configured, "{fault:?}");
        }
        assert_eq!(breaker_openings(&mut engine), 0.0, "{fault:?}");
        let time_lag = engine.status().late();
        assert!(
            fault == Fault::Throttles || time_lag < Some(SECOND),
            "{fault:?}: {time_lag:?}"
        );
        assert!(engine.status().health.is_ready());
        service.heal();
        service.assert_all_done(&mut engine);
    }
}

#[test]
#[ignore = "simulations"]
fn one_tenant_in_trouble() {
    assert_others_are_unaffected(&["big"], None, 5);
}

#[test]
#[ignore = "simulations"]
fn tenant_in_trouble_from_the_start() {
    assert_others_are_unaffected(&["big"], None, 0);
}

#[test]
#[ignore = "simulations"]
fn three_tenants_in_trouble() {
    assert_others_are_unaffected(&["big1", "big2", "big3"], None, 5);
}

#[test]
#[ignore = "simulations"]
fn tenants_in_trouble_with_batches() {
    assert_others_are_unaffected(&["big"], Some(10), 5);
    assert_others_are_unaffected(&["big1", "big2", "big3"], Some(50), 5);
}

#[test]
fn real_outage_opens_the_routes_breaker() {
    for (has_quiet_tenants, batch) in [(true, None), (true, Some(10)), (false, None)] {
        let service = Service::default();
        let mut engine = engine(service.builder(batch));
        service.play(&mut engine, &["big"], 5);
        service.break_keys("", Fault::Fails);
        if has_quiet_tenants {
            service.play(&mut engine, &["big"], 30);
        } else {
            service.feed(&mut engine, "big", 500, 500);
            service.feed(&mut engine, "other", 1, 1);
        }
        engine.advance(MINUTE);
        assert_eq!(problem_kinds(&mut engine)[0], "circuit_open");
        if batch.is_none() {
            let healed_at = engine.now();
            service.heal();
            service.assert_all_done(&mut engine);
            let mut attempts = engine.attempts().into_iter();
            assert!(attempts.all(|attempt| attempt.began < healed_at || attempt.number == 1));
        }
        service.heal();
        service.assert_all_done(&mut engine);
    }
}

#[test]
#[ignore = "simulations"]
fn real_overload_lowers_the_routes_limit() {
    for tenants in [2, 3, 30] {
        let (service, calls) = (Service::default(), Arc::new(AtomicU32::new(0)));
        let limited = move |_: Record| {
            let calls = Arc::clone(&calls);
            async move {
                let admit = |calls| (calls < 10).then_some(calls + 1);
                let admitted = calls.try_update(Relaxed, Relaxed, admit);
                admitted.map_err(|_| Failure::overloaded("busy"))?;
                tokio::time::sleep(LATENCY).await;
                calls.fetch_sub(1, Relaxed);
                Ok::<_, Failure>(())
            }
        };
        let builder = service.builder(None).concurrency(100);
        let mut engine = engine(builder.async_handler(limited));
        for number in 0..1_500 {
            service.feed(&mut engine, &(number % tenants).to_string(), 10, 1_000);
        }
        let before = engine.advance(20 * SECOND).status();
        let after = engine.advance(40 * SECOND).status();
        let done = after.completed - before.completed;
        let rejected = after.overloaded - before.overloaded;
        assert!(
            done >= 7_000 && rejected <= done / 10,
            "{tenants}: {done}, {rejected}"
        );
        assert_eq!(after.dead_letters, 0);
    }
}

/// The poison records block the tenant's lanes one after the other, until none is left.
#[test]
#[ignore = "simulations"]
fn poison_records_reach_their_last_attempt() {
    for (fault, keys, seconds) in [
        // Nothing of the tenant succeeds, so the second and third are rationed.
        (Fault::Fails, 1, 30 + 60 + 120),
        (Fault::Fails, 1_000, 200),
        (Fault::Throttles, 1, 200),
    ] {
        let service = Service::default();
        let mut engine = engine(service.builder(None));
        service.break_keys("small/0", fault);
        service.break_keys("small/99", fault);
        service.feed(&mut engine, "small", 3 * keys, keys as u64);
        service.play(&mut engine, &["big"], seconds);
        let dead_letters = engine.dead_letters().len();
        assert!(dead_letters >= 3, "{fault:?}, {keys} keys");
        assert_eq!(
            service.remaining("small"),
            dead_letters,
            "{fault:?}, {keys} keys"
        );
    }
}

#[test]
fn poison_record_does_not_keep_the_breaker_open() {
    let service = Service::default();
    let mut engine = engine(service.builder(None));
    service.break_keys("big", Fault::Fails);
    service.feed(&mut engine, "big", 40, 100_000);
    engine.advance(MINUTE);
    assert_eq!(problem_kinds(&mut engine), ["tenant_outage"]);
    let attempts = engine.attempts();
    service.heal();
    for probe in &attempts[attempts.len() - 2..] {
        let key = String::from_utf8_lossy(probe.key.as_deref().expect("a key"));
        service.break_keys(&key, Fault::Fails);
    }
    // The second is rationed.
    engine.advance(2 * MINUTE);
    assert_eq!(
        (service.remaining("big"), engine.dead_letters().len()),
        (2, 2)
    );
}

#[test]
fn outage_shows_and_ends_on_request() {
    let service = Service::default();
    let mut engine = engine(service.builder(None).log_keys(true));
    service.break_keys("big", Fault::Fails);
    service.play(&mut engine, &["big"], 20);
    let status = json_of(&mut engine, "/status");
    assert_eq!(problem_kinds(&mut engine), ["tenant_outage"]);
    let trouble = json!({"key": "big", "error": "down", "behind": 1_800, "level": "warn"});
    assert_json_contains(&status["troubles"][0], trouble);
    assert_json_contains(
        &status["tenants"][0],
        json!({"name": "big", "state": "outage"}),
    );
    assert_json_contains(
        &status["routes"][0],
        json!({"circuit": "closed", "tenants_in_trouble": 1}),
    );

    let calls = engine.attempts().len();
    engine.advance(MINUTE);
    assert!(engine.attempts().len() - calls <= 13, "a probe every 5 s");
    service.heal();
    assert_eq!(engine.probe_now(), Ok(1));
    engine.advance(3 * SECOND);
    assert!(service.done("big") > 100);
    service.assert_all_done(&mut engine);
    let status = json_of(engine.advance(SECOND), "/status");
    assert_json_contains(&status["routes"][0], json!({"tenants_in_trouble": 0}));
}

#[test]
fn expiry_bounds_the_wait_of_an_outage() {
    let service = Service::default();
    let builder = service
        .builder(None)
        .expire_after(40 * SECOND, Exhausted::Skip);
    let mut engine = engine(builder);
    service.break_keys("big", Fault::Fails);
    service.play(&mut engine, &["big"], 100);
    let expired = engine.status().expired;
    assert!((90 * 50..=90 * 60).contains(&expired), "{expired}");
    assert_eq!(engine.advance(MINUTE).status().expired, 9_000);
    assert_eq!(
        (service.remaining("quiet"), engine.dead_letters().len()),
        (0, 0)
    );
}

#[test]
fn dead_letter_limits_apply_to_each_tenant() {
    let letters = DeadLetters::headers("dead");
    for letters in [
        letters.clone().at_most(5, 10 * MINUTE),
        letters.at_most_in_a_row(5),
    ] {
        let service = Service::default();
        let reject = |record: &Record| {
            if record.key().is_some_and(|key| key.starts_with(b"quiet")) {
                Ok(())
            } else {
                Err(Failure::dead_letter("invalid"))
            }
        };
        let mut engine = engine(service.builder(None).handler(reject).dead_letters(letters));
        service.play(&mut engine, &["big1", "big2"], 100);
        let status = engine.advance(SECOND).status();
        assert_eq!((status.dead_letters, status.completed), (10, 1_010));
        assert_eq!(breaker_openings(&mut engine), 0.0);
        let tenants = &json_of(&mut engine, "/status")["tenants"];
        assert_eq!(tenants[1]["state"], "too_many_dead_letters");
    }
}
