//! Bad records that block every key. `core/tests/overload/blockages.rs` and `tests/policy` search for stalls.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use keyway::{
    Builder, Circuit, DeadLetters, Exhausted, Failure, KeySelector, Record, Retry, Tenants,
};

use super::cluster::TestEngine;
use super::world::{SECOND, base_builder, committed_offset, engine};

const HOUR: std::time::Duration = std::time::Duration::from_secs(3_600);

fn retry(exhausted: Exhausted) -> Retry {
    Retry::default().attempts(5, exhausted)
}

/// The handler fails the records whose value is `bad`.
fn service(retry: Retry, failure: fn() -> Failure) -> Builder {
    base_builder()
        .retry(retry)
        .dead_letters(DeadLetters::headers("dead"))
        .circuit(Circuit::default())
        .handler(move |record: &Record| match record.value() {
            Some(b"bad") => Err(failure()),
            _ => Ok(()),
        })
}

fn error() -> Failure {
    "500".into()
}

/// Feeds 30 keys of one tenant in turn.
fn feed(engine: &mut TestEngine, partition: i32, values: impl Iterator<Item = &'static str>) {
    let records = values
        .enumerate()
        .map(|(n, value)| (format!("acme-{}", n % 30), value));
    engine.feed_all("t", partition, records);
}

#[test]
fn three_trials_are_the_limit_across_rebalances() {
    let mut engine = engine(service(retry(Exhausted::DeadLetter), error));
    feed(&mut engine, 0, ["bad"; 300].into_iter());
    // The fourth is the overdue probe, after ten minutes.
    for expected in [3, 4, 4, 4] {
        assert_eq!(engine.advance(HOUR / 10).dead_letters().len(), expected);
        engine.revoke("t", 0).assign("t", 0);
    }
}

#[test]
fn gained_partition_is_freed() {
    let mut engine = engine(service(retry(Exhausted::DeadLetter), error));
    engine.feed("t", 1, "earlier", "ok").advance(HOUR / 60);
    feed(
        &mut engine,
        0,
        (0..90).map(|n| if n < 30 { "bad" } else { "ok" }),
    );
    engine.advance(HOUR / 6);
    assert_eq!(
        (committed_offset(&engine, 0), engine.dead_letters().len()),
        (Some(90), 30)
    );
}

/// Each case is a known limit.
#[test]
fn status_names_remedies_that_work() {
    type Case = (Exhausted, fn(Builder) -> Builder, std::ops::Range<usize>);
    let with_tenants =
        |builder: Builder| builder.tenants(Tenants::by(KeySelector::KeyPrefix("-".into())));
    let cases: [Case; 3] = [
        (Exhausted::Skip, |builder| builder, 0..30),
        (Exhausted::DeadLetter, |builder| builder, 30..160),
        (Exhausted::DeadLetter, with_tenants, 30..160),
    ];
    for (exhausted, configure, bad) in cases {
        let mut engine = engine(configure(service(retry(exhausted), error)));
        feed(
            &mut engine,
            0,
            (0..30).map(|n| if bad.contains(&n) { "bad" } else { "ok" }),
        );
        engine.advance(SECOND);
        feed(
            &mut engine,
            0,
            (30..200).map(|n| if bad.contains(&n) { "bad" } else { "ok" }),
        );
        let status = engine.advance(HOUR / 6).answer("GET", "/status").body;
        assert!(committed_offset(&engine, 0) < Some(200));
        assert!(
            status.contains("return `give_up`") && status.contains("`Retry::strict`"),
            "{status}"
        );

        for builder in [
            service(retry(exhausted).strict(), error),
            service(retry(exhausted), || Failure::give_up("422")),
        ] {
            let mut engine = super::world::engine(configure(builder));
            feed(
                &mut engine,
                0,
                (0..200).map(|n| if bad.contains(&n) { "bad" } else { "ok" }),
            );
            assert_eq!(
                committed_offset(engine.advance(HOUR), 0),
                Some(200),
                "{exhausted:?}, {bad:?}"
            );
        }
    }
}

/// A service whose calls and health check fail while it is down.
#[derive(Default)]
struct Service {
    is_down: AtomicBool,
}

impl Service {
    async fn call(&self, record: &Record) -> Result<(), Failure> {
        if self.is_healthy().await && record.value() != Some(b"bad") {
            Ok(())
        } else {
            Err(error())
        }
    }

    async fn is_healthy(&self) -> bool {
        !self.is_down.load(Ordering::Relaxed)
    }
}

async fn handle(service: Arc<Service>, record: Record) -> Result<(), Failure> {
    match service.call(&record).await {
        Err(_) if !service.is_healthy().await => Err(Failure::unavailable("the service is down")),
        result => result,
    }
}

fn exact(builder: Builder, service: Arc<Service>) -> Builder {
    builder
        .retry(Retry::default().attempts(3, Exhausted::DeadLetter).strict())
        .dead_letters(DeadLetters::headers("orders.dead"))
        .async_handler_with(service, handle)
}

#[test]
fn manual_recipe_needs_no_guess() {
    let page = include_str!("../../../docs/failures.md");
    let (_, recipe) = page.split_once("async fn handle").expect("the recipe");
    let (recipe, _) = recipe.split_once("```").expect("its end");
    assert!(include_str!("blockages.rs").contains(recipe));

    let service = Arc::new(Service::default());
    let mut engine = engine(exact(base_builder(), Arc::clone(&service)));
    service.is_down.store(true, Ordering::Relaxed);
    feed(
        &mut engine,
        0,
        (0..200).map(|n| if n < 100 { "bad" } else { "ok" }),
    );
    let calls_in_outage = engine.advance(HOUR / 12).attempts().len();
    assert_eq!(engine.dead_letters().len(), 0);
    service.is_down.store(false, Ordering::Relaxed);
    let calls = engine.advance(HOUR / 60).attempts().len() - calls_in_outage;
    assert_eq!(
        (
            calls,
            engine.dead_letters().len(),
            committed_offset(&engine, 0)
        ),
        (3 * 100 + 100, 100, Some(200))
    );
}
