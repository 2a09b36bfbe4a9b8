//! The join of `docs/stages.md`. A test checks that the page has this code.

use std::time::Duration;

use keyway_stages::{Json, Message, Stage, State, Step, Topic, Utf8, json};
use serde::{Deserialize, Serialize};

#[derive(Serialize, Deserialize)]
enum Event {
    Customer(String),
    Order(String),
}

#[derive(Default, Serialize, Deserialize)]
struct Customer {
    name: Option<String>,
    unmatched_orders: Vec<String>,
}

// Both sources are keyed by customer.
const CUSTOMERS: Topic<Utf8, Utf8> = Topic::new("customers", Utf8, Utf8);
const ORDERS: Topic<Utf8, Utf8> = Topic::new("orders", Utf8, Utf8);
const EVENTS: Topic<Utf8, Json<Event>> = Topic::new("events", Utf8, json());
const JOINED: Topic<Utf8, Utf8> = Topic::new("joined", Utf8, Utf8);
const STATE: State<Json<Customer>> = State::new("joining.state", json());

fn join(mut customer: Customer, event: Message<String, Event>) -> Step<Customer> {
    match event.value {
        Event::Customer(name) => customer.name = Some(name),
        Event::Order(order) => customer.unmatched_orders.push(order),
    }
    let mut joined = Vec::new();
    if let Some(name) = &customer.name {
        for order in customer.unmatched_orders.drain(..) {
            let text = format!("{order} for {name}");
            joined.push(JOINED.send(event.key.clone(), text).at(event.time));
        }
    }
    Step::to(customer).send_all(joined)
}

pub(crate) fn join_stages() -> [Stage; 2] {
    let merging = Stage::named("merging")
        .on(CUSTOMERS, |message| {
            EVENTS.forward(message.map(|id, name| (id, Event::Customer(name))))
        })
        .on(ORDERS, |message| {
            EVENTS.forward(message.map(|id, order| (id, Event::Order(order))))
        })
        .in_timestamp_order(Duration::from_millis(500))
        .sink(EVENTS);
    let joining = Stage::named("joining")
        .fold(EVENTS, STATE, join)
        .sink(JOINED);
    [merging, joining]
}
