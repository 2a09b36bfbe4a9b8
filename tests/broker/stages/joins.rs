//! Re-keying before a join, with two instances and an upstream stage that starts late.

mod causal;
mod waits;

use std::time::{Duration, SystemTime, UNIX_EPOCH};

use keyway_stages::{Application, Stage, Step, Topic, Utf8};
use keyway_tests::cluster::Record;
use keyway_tests::random::number;
use keyway_tests::{count, wait};

use super::{COMPACT, Fixture, STATE, TEXTS, WAIT_TIMEOUT, Word, stop};

const CUSTOMERS: Topic<Utf8, Utf8> = Topic::new("customers", Utf8, Utf8);
const ORDERS: Topic<Utf8, Utf8> = Topic::new("orders", Utf8, Utf8);
const BY_CUSTOMER: Topic<Utf8, Utf8> = Topic::new("by-customer", Utf8, Utf8);
const EVENTS: Topic<Utf8, Utf8> = Topic::new("events", Utf8, Utf8);

const ORDER_COUNT: usize = 10_000;
const CUSTOMER_COUNT: usize = 500;
const PARTITIONS: i32 = 2;

/// Keeps a customer's region, and emits it for each order.
fn join(region: String, event: Word) -> Step<String> {
    match &*event.value {
        "order" => Step::to(region.clone()).send(TEXTS.send(event.key, region)),
        _ => Step::to(event.value),
    }
}

fn application(fixture: &Fixture) -> Application {
    let rekeying = Stage::named("rekeying").on(ORDERS, |order| {
        BY_CUSTOMER.forward(order.map(|_, customer| (customer, "order".into())))
    });
    let merging = Stage::named("merging")
        .on(CUSTOMERS, |customer| EVENTS.forward(customer))
        .on(BY_CUSTOMER, |order| EVENTS.forward(order))
        .in_timestamp_order(Duration::from_millis(100));
    let joining = Stage::named("joining").fold(EVENTS, STATE, join);
    let application = fixture.application().stage(rekeying.sink(BY_CUSTOMER));
    application
        .stage(merging.sink(EVENTS))
        .stage(joining.sink(TEXTS))
}

/// Each customer is in the north, orders, and then moves to the south.
fn with_backlog() -> Fixture {
    let fixture = Fixture::empty();
    for topic in ["customers", "by-customer", "events", "texts"] {
        fixture.create(topic, PARTITIONS, &[]);
    }
    fixture.create("orders", 2 * PARTITIONS, &[]);
    fixture.create("state", PARTITIONS, &[COMPACT]);
    let now = SystemTime::now()
        .duration_since(UNIX_EPOCH)
        .expect("after 1970");
    let record = |key: String, value: String, partitions: i32, minutes_ago: i64| Record {
        timestamp: Some(now.as_millis() as i64 - minutes_ago * 60_000),
        ..(
            Some(keyway::partition_of(key.as_bytes(), partitions as u32) as i32),
            Some(key),
            value,
        )
            .into()
    };
    for (region, minutes_ago) in [("north", 30), ("south", 10)] {
        let version = |n| record(format!("c{n}"), region.into(), PARTITIONS, minutes_ago);
        fixture.cluster.produce(
            &fixture.topic("customers"),
            (0..CUSTOMER_COUNT).map(version),
        );
    }
    let order = |n: usize| {
        record(
            n.to_string(),
            format!("c{}", n % CUSTOMER_COUNT),
            2 * PARTITIONS,
            20,
        )
    };
    fixture
        .cluster
        .produce(&fixture.topic("orders"), (0..ORDER_COUNT).map(order));
    fixture
}

#[test]
fn rekeyed_orders_join_the_earlier_version() {
    for _ in 0..number("KEYWAY_FAULT_ROUNDS").unwrap_or(1) {
        let fixture = with_backlog();
        let start = |stages: &[&str]| {
            let application = application(&fixture).only(stages.iter().copied());
            application
                .start(&fixture.cluster.client())
                .expect("it starts")
        };
        let joining = [(); 2].map(|()| start(&["merging", "joining"]));
        wait::until("both merges have their customers", WAIT_TIMEOUT, || {
            let engines = joining.iter().filter_map(|it| it.engine("merging"));
            let statuses = Vec::from_iter(engines.map(|engine| engine.status()));
            let received = statuses
                .iter()
                .map(|it| it.buffered + it.completed as usize);
            let is_shared = statuses.iter().all(|it| !it.partitions.is_empty());
            (is_shared && count::at_least(received.sum::<usize>(), 2 * CUSTOMER_COUNT))
                .then_some(())
        });
        let rekeying = [(); 2].map(|()| start(&["rekeying"]));

        let regions = fixture.wait_for_texts(&joining[0], ORDER_COUNT);
        let north = regions.iter().filter(|region| *region == "north");
        assert_eq!((north.count(), regions.len()), (ORDER_COUNT, ORDER_COUNT));
        // The second versions follow once the re-keying is done.
        fixture.read(&joining[0], "events", ORDER_COUNT + 2 * CUSTOMER_COUNT);
        joining.into_iter().chain(rekeying).for_each(stop);
    }
}
