//! A shop as two stages: carts that remind their owners, and a total for each customer.
//!
//! ```sh
//! cargo run --release --example stages_shop
//! ```
//!
//! ```text
//!   clicks --> carts --> orders --> totals --> totals
//!                '-----> reminders
//! ```
//!
//! The logic is three plain functions, which `tests/stages_shop.rs` tests without a broker.
//!
//! Exits with 1 if a total or a reminder is missing or wrong.

use std::collections::BTreeMap;
use std::error::Error;
use std::time::Duration;

use keyway_examples::{Cluster, until};
use keyway_stages::{Application, Json, Message, Stage, State, Step, Topic, Utf8, Wake, json};
use serde::{Deserialize, Serialize};

// ---- the application ----

#[derive(Serialize, Deserialize)]
pub(crate) enum Click {
    Add { cents: u64 },
    Buy,
}

#[derive(Debug, Default, PartialEq, Serialize, Deserialize)]
pub(crate) struct Cart {
    pub(crate) cents: u64,
}

#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub(crate) struct Total {
    pub(crate) orders: u64,
    pub(crate) cents: u64,
}

pub(crate) const CLICKS: Topic<Utf8, Json<Click>> = Topic::new("clicks", Utf8, json());
pub(crate) const ORDERS: Topic<Utf8, Json<Cart>> = Topic::new("orders", Utf8, json());
pub(crate) const REMINDERS: Topic<Utf8, Json<Cart>> = Topic::new("reminders", Utf8, json());
pub(crate) const TOTALS: Topic<Utf8, Json<Total>> = Topic::new("totals", Utf8, json());
pub(crate) const CART: State<Json<Cart>> = State::new("carts.state", json());
pub(crate) const TOTAL: State<Json<Total>> = State::new("totals.state", json());

/// The time without a click after which a customer is reminded. A real shop would wait for hours.
pub(crate) const REMIND_AFTER: Duration = Duration::from_secs(2);

/// Fills a cart, or turns it into an order. Each click moves the reminder, and clearing the cart cancels it.
pub(crate) fn click(cart: Cart, click: Message<String, Click>) -> Step<Cart> {
    match click.value {
        Click::Add { cents } => Step::to(Cart {
            cents: cart.cents + cents,
        })
        .wake_at(click.time + REMIND_AFTER),
        Click::Buy if cart.cents == 0 => Step::unchanged(),
        Click::Buy => Step::clear().send(ORDERS.send(click.key, cart)),
    }
}

fn remind(cart: Cart, wake: Wake<String>) -> Step<Cart> {
    Step::unchanged().send(REMINDERS.send(wake.key, cart))
}

fn add(total: Total, order: Message<String, Cart>) -> Step<Total> {
    let total = Total {
        orders: total.orders + 1,
        cents: total.cents + order.value.cents,
    };
    Step::to(total.clone()).send(TOTALS.send(order.key, total))
}

pub(crate) fn application(name: &str) -> Application {
    let carts = Stage::named("carts")
        .fold_with_wakes(CLICKS, CART, click, remind)
        .owns_source(CLICKS);
    Application::named(name)
        .stage(carts.sink(ORDERS).sink(REMINDERS))
        .stage(Stage::named("totals").fold(ORDERS, TOTAL, add).sink(TOTALS))
}

// ---- the demonstration ----

const CUSTOMERS: usize = 100;

#[tokio::main]
async fn main() -> Result<(), Box<dyn Error>> {
    run(Cluster::from_arguments("clicks", 4).await?).await
}

pub(crate) async fn run(mut cluster: Cluster) -> Result<(), Box<dyn Error>> {
    let mut names = BTreeMap::from([(CLICKS.name(), cluster.topic().to_owned())]);
    for name in [ORDERS.name(), REMINDERS.name(), TOTALS.name()] {
        names.insert(name, cluster.extra_topic(name).await?);
    }
    for name in [CART.name(), TOTAL.name()] {
        names.insert(name, cluster.extra_compacted_topic(name).await?);
    }
    println!("{CUSTOMERS} customers buy twice and leave a third cart, on {cluster}.");
    if cluster.is_in_process() {
        println!(
            "The start takes 10 s, since this broker does not respond to a query about its topics."
        );
    }
    let (add, buy) = (r#"{"Add":{"cents":250}}"#, r#""Buy""#);
    let of_all = |click| (0..CUSTOMERS).map(move |number| (format!("customer-{number}"), click));
    cluster.produce_all([add, add, buy, add, buy, add].into_iter().flat_map(of_all))?;

    let (totals, reminders) = (
        names[TOTALS.name()].clone(),
        names[REMINDERS.name()].clone(),
    );
    let running = application(cluster.group())
        .topic_names(move |name| names[name].clone())
        .start(&cluster.client())?;
    let all_have = |topic: &str, value: &str| {
        let mut count = 0;
        let read = cluster.read(topic, |record| {
            count += usize::from(record.value() == Some(value.as_bytes()));
        });
        read.is_ok() && count == CUSTOMERS
    };
    let (total, reminder) = (r#"{"orders":2,"cents":750}"#, r#"{"cents":250}"#);
    until("each customer has a total and a reminder", || {
        running.ended().is_some() || (all_have(&totals, total) && all_have(&reminders, reminder))
    })
    .await?;
    // Stop immediately. A real service would call `run_until_signal`.
    running.run_until(async {}, Duration::from_secs(10)).await?;
    println!("Each has the total {total}, and one reminder of {reminder}.");
    cluster.clean_up().await
}
