//! Tests the enrichment pipeline: its builder on the test engine, and the whole example end to end.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering};
use std::time::Duration;

use keyway::ClientConfig;
use keyway::testing::{TestEngine, TestOutput, TestRecord};
use keyway_examples::Cluster;
use serde_json::{Value, json};

use self::example::{Directory, Lookup, pipeline, run};

#[path = "../enrichment.rs"]
#[allow(dead_code, reason = "the example's `main` is not called here")]
mod example;

/// Longer than the transaction interval and any retry delay in these tests.
const SETTLE_TIME: Duration = Duration::from_secs(5);

fn engine(directory: impl Directory) -> TestEngine {
    let mut client = ClientConfig::new();
    client.set("group.id", "g");
    let topics = ("orders", "orders.enriched", "orders.dead");
    let mut engine = TestEngine::new(pipeline(client, topics, directory)).unwrap();
    engine.run();
    engine
}

/// Feeds order `number` of a customer.
fn feed(engine: &mut TestEngine, customer: &str, number: u64) {
    let order = json!({ "number": number, "customer": customer, "cents": 5 });
    engine.feed_record(
        TestRecord::new("orders", 0)
            .key(customer)
            .value(order.to_string())
            .header("trace", number.to_string()),
    );
}

fn lookup_result(name: Result<Option<&str>, &str>) -> Lookup {
    let name = name
        .map(|name| name.map(str::to_owned))
        .map_err(str::to_owned);
    Box::pin(async move { name })
}

fn value(output: &TestOutput) -> Value {
    serde_json::from_slice(output.value.as_deref().unwrap()).unwrap()
}

/// Returns the numbers of the orders that came out, by key.
fn by_key(outputs: &[TestOutput]) -> BTreeMap<String, Vec<u64>> {
    let mut keys: BTreeMap<String, Vec<u64>> = BTreeMap::new();
    for output in outputs {
        let key = String::from_utf8(output.key.clone().unwrap()).unwrap();
        let number = value(output)["number"].as_u64().unwrap();
        keys.entry(key).or_default().push(number);
    }
    keys
}

#[test]
fn enriched_order_keeps_key_and_headers() {
    let mut engine = engine(|_: &str| lookup_result(Ok(Some("Ann"))));
    feed(&mut engine, "c-1", 7);
    engine.advance(SETTLE_TIME);
    let [output] = engine.outputs() else {
        panic!("{:?}", engine.outputs());
    };
    assert_eq!(output.topic, "orders.enriched");
    assert_eq!(output.key.as_deref(), Some(b"c-1".as_slice()));
    assert_eq!(output.header("trace"), Some("7"));
    let expected = json!({ "number": 7, "customer": "c-1", "customer_name": "Ann", "cents": 5 });
    assert_eq!(value(output), expected);
}

/// With periodic instead of transactional commits, outputs that were sent but not committed before the crash would be
/// duplicated.
#[test]
fn exactly_once_across_failures_and_crash() {
    let lookups = AtomicU32::new(0);
    let mut engine = engine(
        move |_: &str| match lookups.fetch_add(1, Ordering::Relaxed) {
            0..3 => lookup_result(Err("down")),
            _ => lookup_result(Ok(Some("somebody"))),
        },
    );
    let mut numbers = 0..;
    let mut feed_some = |engine: &mut TestEngine| {
        for number in numbers.by_ref().take(30) {
            feed(engine, &format!("c-{}", number % 3), number);
        }
    };
    // Failing lookups, then a crash after the handlers finish but before the transaction commits.
    feed_some(&mut engine);
    engine.advance(SETTLE_TIME);
    feed_some(&mut engine);
    engine.run();
    engine.crash();
    engine.advance(SETTLE_TIME);
    // Transactions abort until the topic accepts orders again.
    engine.refuse_outputs(true);
    feed_some(&mut engine);
    engine.advance(SETTLE_TIME);
    engine.refuse_outputs(false);
    engine.advance(Duration::from_secs(60));
    let attempts = engine.attempts().len();
    assert!(attempts > 90 + 3, "{attempts}");
    let of_key = |key: u64| (0..90).filter(|number| number % 3 == key).collect();
    let expected = BTreeMap::from([
        ("c-0".to_owned(), of_key(0)),
        ("c-1".to_owned(), of_key(1)),
        ("c-2".to_owned(), of_key(2)),
    ]);
    assert_eq!(by_key(engine.outputs()), expected);
}

#[test]
fn bad_order_is_dead_lettered_and_key_continues() {
    let mut engine =
        engine(|customer: &str| lookup_result(Ok((customer != "nobody").then_some("Ann"))));
    engine.feed("orders", 0, "c-1", "an order that is not JSON");
    feed(&mut engine, "c-1", 1);
    feed(&mut engine, "nobody", 2);
    engine.advance(SETTLE_TIME);
    let letters = engine.dead_letters().iter();
    let errors: Vec<_> = letters
        .map(|letter| letter.header("keyway.dlq.error").unwrap())
        .collect();
    let [words, nobody] = &errors[..] else {
        panic!("{errors:?}");
    };
    assert!(words.contains("expected value"), "{words}");
    assert_eq!(*nobody, "no customer nobody");
    assert_eq!(by_key(engine.outputs())["c-1"], [1]);
    assert_eq!(engine.committed("orders", 0).unwrap().offset, 3);
}

/// Without the cache there would be 10 lookups.
#[test]
fn names_are_cached_for_a_minute() {
    let lookups = Arc::new(AtomicU32::new(0));
    let count = Arc::clone(&lookups);
    let mut engine = engine(move |_: &str| {
        count.fetch_add(1, Ordering::Relaxed);
        lookup_result(Ok(Some("Ann")))
    });
    for number in 0..10 {
        feed(&mut engine, "c-1", number);
    }
    engine.advance(SETTLE_TIME);
    assert_eq!(lookups.load(Ordering::Relaxed), 1);
    engine.advance(Duration::from_secs(60));
    for number in 10..20 {
        feed(&mut engine, "c-1", number);
    }
    engine.advance(SETTLE_TIME);
    assert_eq!(lookups.load(Ordering::Relaxed), 2);
    assert_eq!(engine.outputs().len(), 20);
}

#[tokio::test(flavor = "multi_thread")]
async fn reader_sees_each_order_once() {
    let cluster = Cluster::in_process("orders", 4).unwrap();
    let read = run(cluster).await.unwrap();
    assert_eq!((read.orders, read.dead_letters), (19_800, 200));
}
