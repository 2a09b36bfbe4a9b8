//! The first example of causal delivery in the README and the manual: a sender and a reader.

mod services;

use keyway::testing::TestCluster;
use keyway::{Builder, Keyway, Output, Record, TroubleKind};

use self::services::{billing, timeline};
use super::cluster::client;
use super::world::SECOND;

/// Returns the topics in the order in which a timeline with late orders has shown them, and its troubles.
fn shown(billing: impl Fn(Builder) -> Builder) -> (Vec<String>, Vec<TroubleKind>) {
    let group = |name: &str| Keyway::builder(client()).group(name);
    let mut cluster = TestCluster::new();
    cluster.start(billing(group("billing"))).expect("valid");
    let reader = cluster.start(timeline(group("timeline"))).expect("valid");
    reader.delay_topic("orders", 5 * SECOND);
    cluster.send(Output::to("orders").key("ann"));
    let reader = cluster.advance(10 * SECOND).engine("timeline");
    let topics = reader.attempts().into_iter().map(|it| it.id.topic);
    let troubles = Vec::from_iter(reader.status().troubles.iter().map(|it| it.kind));
    (topics.collect(), troubles)
}

#[test]
fn invoice_waits_for_its_order() {
    let (topics, troubles) = shown(billing);
    assert_eq!(topics, ["orders", "invoices"]);
    assert_eq!(troubles, []);
}

#[test]
fn invoice_comes_first_without_the_senders_line() {
    let (topics, troubles) = shown(|builder| {
        let builder = builder.topics(["orders"]);
        builder.handler(|order: &Record| Output::to("invoices").key_of(order))
    });
    assert_eq!(topics, ["invoices", "orders"]);
    assert_eq!(troubles, [TroubleKind::NoStamps]);
}
