//! A merge with causal delivery that starts far behind.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use keyway::Causal;
use keyway::causality::{Causes, Channel, HEADER, Position};
use keyway_stages::{Stage, Topic, Utf8};
use keyway_tests::cluster::Record;
use keyway_tests::{count, wait};

use super::{Fixture, ORDERS, WAIT_TIMEOUT, Word, stop};

const PAYMENTS: Topic<Utf8, Utf8> = Topic::new("payments", Utf8, Utf8);
const PARTITIONS: i64 = 2;
const BUFFER: usize = 100;
const PAIRS: i64 = 10 * BUFFER as i64 * PARTITIONS;

/// Order `n` causes payment `n`, which is `shift` partitions further. Both have `n` as their key, and their topic as their value.
fn with_backlog(delay_millis: i64, shift: i64) -> Fixture {
    let fixture = Fixture::empty();
    fixture.create("orders", PARTITIONS as i32, &[]);
    fixture.create("payments", PARTITIONS as i32, &[]);
    let now = SystemTime::now()
        .duration_since(UNIX_EPOCH)
        .expect("after 1970");
    let record = |topic: &str, n: i64, delay_millis: i64, shift: i64| Record {
        timestamp: Some(now.as_millis() as i64 - 10 * (PAIRS - n) + delay_millis),
        ..(
            Some(((n + shift) % PARTITIONS) as i32),
            Some(n.to_string()),
            topic,
        )
            .into()
    };
    let (cluster, orders) = (fixture.cluster, fixture.topic("orders"));
    let id = cluster.topic_id(&orders);
    let payment = |n: i64| {
        let mut causes = Causes::default();
        causes.merge(
            Channel::new(id, (n % PARTITIONS) as u32).expect("a partition"),
            Position::new(n / PARTITIONS).expect("an offset"),
        );
        record("payments", n, delay_millis, shift).header(HEADER, Some(&causes.encode()))
    };
    cluster.produce(&orders, (0..PAIRS).map(|n| record("orders", n, 0, 0)));
    cluster.produce(&fixture.topic("payments"), (0..PAIRS).map(payment));
    fixture
}

/// Returns the messages in the order of their calls, and asserts that each payment follows its order.
fn drain(fixture: &Fixture, members: usize) -> Vec<Word> {
    let calls = Arc::new(Mutex::new(Vec::new()));
    let start = |_| {
        let calls = Arc::clone(&calls);
        let log = move |word: Word| calls.lock().expect("not poisoned").push(word);
        let stage = Stage::named("view")
            .on(ORDERS, log.clone())
            .on(PAYMENTS, log)
            .in_timestamp_order(Duration::from_millis(100))
            .configure(|engine| engine.partition_buffer(BUFFER));
        let application = fixture.application().causal(Causal::default());
        application
            .stage(stage)
            .start(&fixture.cluster.client())
            .expect("it starts")
    };
    let running = Vec::from_iter((0..members).map(start));
    let first_calls = wait::until("a call for every message", WAIT_TIMEOUT, || {
        let calls = calls.lock().expect("not poisoned");
        let places = calls.iter().enumerate().rev();
        let first =
            BTreeMap::from_iter(places.map(|(at, it)| ((it.key.clone(), it.value.clone()), at)));
        count::exactly(first.len(), 2 * PAIRS as usize).then_some(first)
    });
    running.into_iter().for_each(stop);
    for ((key, _), place) in &first_calls {
        assert!(
            first_calls[&(key.clone(), "orders".into())] <= *place,
            "{key}"
        );
    }
    std::mem::take(&mut calls.lock().expect("not poisoned"))
}

#[test]
fn backlog_drains_in_timestamp_order() {
    let calls = drain(&with_backlog(5, 0), 1);
    for partition in 0..PARTITIONS {
        let is_own =
            |it: &&Word| it.key.parse::<i64>().expect("a number") % PARTITIONS == partition;
        assert!(calls.iter().filter(is_own).is_sorted_by_key(|it| it.time));
    }
}

#[test]
fn two_members_drain_skewed_backlog() {
    drain(&with_backlog(-60_000, 1), 2);
}
