//! A merge waits for the stages that write its sources.

use std::time::Duration;

use keyway::{TopicPartition, Trouble, TroubleKind};
use keyway_stages::{Application, Harness, Stage, Topic, Utf8};

use crate::words::{SECOND, TEXTS};

type Texts = Topic<Utf8, Utf8>;

const CUSTOMERS: Texts = Topic::new("customers", Utf8, Utf8);
const ORDERS: Texts = Topic::new("orders", Utf8, Utf8);
const CHECKED: Texts = Topic::new("checked", Utf8, Utf8);
const BY_CUSTOMER: Texts = Topic::new("by-customer", Utf8, Utf8);
const IDLE_WAIT: Duration = Duration::from_millis(500);

/// Forwards each message, unless its value is `fail`.
fn copying(name: &str, from: Texts, to: Texts) -> Stage {
    let stage = Stage::named(name).on(from, move |message| match &*message.value {
        "fail" => Err("it fails"),
        _ => Ok(to.forward(message)),
    });
    stage.sink(to)
}

fn merging() -> Stage {
    copying("merging", CUSTOMERS, TEXTS)
        .on(BY_CUSTOMER, |order| TEXTS.forward(order))
        .in_timestamp_order(IDLE_WAIT)
}

fn shop() -> Application {
    Application::named("shop")
        .stage(merging())
        .stage(copying("rekeying", CHECKED, BY_CUSTOMER))
        .stage(copying("checking", ORDERS, CHECKED))
}

/// Sends a customer's first version, an order, and the second version, all from the past.
fn send_history(test: &mut Harness) {
    for (topic, value, ago) in [
        (CUSTOMERS, "north", 3),
        (ORDERS, "order", 2),
        (CUSTOMERS, "south", 1),
    ] {
        let time = test.now() - ago * 600 * SECOND;
        test.send(topic.send("ann".into(), value.into()).at(time));
    }
}

fn merged(test: &Harness) -> String {
    let values = test.messages(&TEXTS).into_iter().map(|text| text.value);
    Vec::from_iter(values).join(" ")
}

fn awaited_source(test: &mut Harness) -> Option<Trouble> {
    let status = test.engine("merging").status();
    let mut troubles = status.troubles.iter();
    troubles
        .find(|it| it.kind == TroubleKind::WaitsForSource)
        .cloned()
}

#[test]
fn merge_waits_for_each_upstream_stage() {
    for (stage, source) in [("rekeying", "checked"), ("checking", "orders")] {
        let (mut test, source) = (shop().test(), [TopicPartition::new(source, 0)]);
        test.run().engine(stage).pause(&source).run();
        send_history(&mut test);
        assert_eq!(awaited_source(test.advance(9 * SECOND)), None);
        assert_eq!(merged(test.advance(600 * SECOND)), "", "{stage}");
        let trouble = awaited_source(&mut test).expect("a trouble");
        assert_eq!(trouble.topic.as_deref(), Some("by-customer"));
        assert!(trouble.is_bad());
        let cause = format!("`shop.{stage}` makes no progress in {}", source[0]);
        assert!(trouble.error.unwrap().contains(&cause));
        test.engine(stage).resume(&source);
        assert_eq!(
            merged(test.advance(IDLE_WAIT)),
            "north order south",
            "{stage}"
        );
        assert_eq!(awaited_source(test.advance(SECOND)), None);
    }
}

#[test]
fn merge_waits_for_a_delayed_stage() {
    for partitions in [1, 3] {
        let mut test = shop().test_with_partitions(partitions);
        test.delay("checking", 50 * SECOND)
            .delay("rekeying", 100 * SECOND);
        send_history(&mut test);
        assert_eq!(merged(test.advance(99 * SECOND)), "");
        assert_eq!(
            merged(test.advance(SECOND + IDLE_WAIT)),
            "north order south"
        );
    }
}

#[test]
fn shuffle_delays_upstream_stages() {
    let mut late = 0;
    for seed in 0..20 {
        let mut test = shop().test();
        let start = test.cluster().now();
        send_history(test.shuffle(seed));
        assert_eq!(
            merged(test.advance(10 * SECOND)),
            "north order south",
            "{seed}"
        );
        let attempts = test.engine("rekeying").attempts();
        late += usize::from(attempts[0].began > start + IDLE_WAIT);
    }
    assert!((3..20).contains(&late), "{late}");
}

#[test]
fn idle_upstream_adds_no_wait() {
    let mut test = shop().test();
    for round in 1..4 {
        test.send(CUSTOMERS.send("ann".into(), "north".into()));
        assert_eq!(test.advance(IDLE_WAIT).messages(&TEXTS).len(), round);
    }
}

#[test]
fn merge_outwaits_a_slow_upstream_stage() {
    let slow = copying("rekeying", ORDERS, BY_CUSTOMER)
        .configure(|engine| engine.rate(keyway::Rate::per_minute(6)));
    let mut test = Application::named("shop")
        .stage(merging())
        .stage(slow)
        .test();
    for _ in 0..20 {
        test.send(
            ORDERS
                .send("ann".into(), "order".into())
                .at(test.now() - SECOND),
        );
    }
    test.send(CUSTOMERS.send("ann".into(), "south".into()));
    assert_eq!(
        merged(test.advance(300 * SECOND)),
        "order ".repeat(20) + "south"
    );
}

#[test]
fn stuck_upstream_key_blocks_the_merge() {
    let mut test = shop().test();
    test.send(ORDERS.send("bob".into(), "fail".into()));
    test.send(
        CUSTOMERS
            .send("ann".into(), "north".into())
            .at(test.now() + 600 * SECOND),
    );
    // The other keys of that partition continue, which is no progress of the stuck one.
    for _ in 0..90 {
        test.send(ORDERS.send("ann".into(), "order".into()))
            .advance(SECOND);
    }
    assert!(!merged(&test).contains("north"));
    assert!(awaited_source(&mut test).is_some_and(|trouble| trouble.is_bad()));

    let fixed = Stage::named("checking").on(ORDERS, |_| ());
    let application = Application::named("shop")
        .stage(merging())
        .stage(copying("rekeying", CHECKED, BY_CUSTOMER))
        .stage(fixed.sink(CHECKED));
    assert!(merged(test.redeploy(application).advance(SECOND)).ends_with("north"));
}

#[test]
fn source_behind_a_stuck_key_blocks_the_merge() {
    let stage = merging().configure(|engine| engine.partition_buffer(10).defer_keys(false));
    let mut test = Application::named("shop").stage(stage).test();
    for value in ["fail"].into_iter().chain(["north"; 50]) {
        test.send(CUSTOMERS.send("bob".into(), value.into()));
    }
    test.send(CUSTOMERS.send("ann".into(), "south".into()));
    let later = test.now() + SECOND;
    test.send(BY_CUSTOMER.send("ann".into(), "order".into()).at(later));
    assert_eq!(merged(test.advance(600 * SECOND)), "");
    let trouble = awaited_source(&mut test).expect("a trouble");
    assert_eq!(
        (trouble.topic.as_deref(), trouble.partitions),
        (Some("customers"), vec![0])
    );
}

#[test]
fn merge_does_not_wait_for_its_own_cycle() {
    let feedback = Stage::named("feedback").on(TEXTS, |text| {
        (text.value == "north").then(|| BY_CUSTOMER.send(text.key, "welcome".into()))
    });
    let mut test = Application::named("shop")
        .stage(merging())
        .stage(feedback.sink(BY_CUSTOMER))
        .test();
    test.run()
        .engine("feedback")
        .pause(&[TopicPartition::new("texts", 0)])
        .run();
    for value in ["north", "south"] {
        test.send(CUSTOMERS.send("ann".into(), value.into()))
            .advance(IDLE_WAIT);
    }
    assert_eq!(merged(&test), "north south");
}
