//! A service that charges orders under an idempotency key, and the tool that replays its dead letters.

use std::time::Duration;

use keyway::dead_letters::DeadLetter;
use keyway::{Builder, DeadLetters, Exhausted, Failure, Keyway, Outcome, Record, Retry};

/// Returns the same key for a record and for its replays.
pub fn idempotency_key(order: &Record) -> String {
    let origin = order.origin();
    match origin.topic_id {
        Some(topic_id) => format!("{}@{topic_id}", origin.id),
        None => origin.id.to_string(),
    }
}

/// An order's value stands for the bank's response.
pub fn service(brokers: &str, dead_letters: DeadLetters) -> Builder {
    Keyway::connect(brokers)
        .group("billing")
        .topics(["orders"])
        .retry(Retry::every(Duration::from_secs(1)).attempts(100, Exhausted::DeadLetter))
        .dead_letters(dead_letters)
        .handler(|order: &Record| match order.value() {
            Some(b"invalid") => Err(Failure::http_status(422, None, "no such account")),
            Some(b"reset") => Err(Failure::connection(false, "connection reset")),
            _ => Ok(()),
        })
}

/// Replays the topic `dead` to the topic `to`.
pub fn replayer(brokers: &str, to: &str) -> Builder {
    let to = to.to_owned();
    let builder = Keyway::connect(brokers).group("replay").topics(["dead"]);
    builder.handler(move |letter: &Record| match DeadLetter::open(letter) {
        Ok(dead) => dead.keep_identity().replay_to(&to).into(),
        Err(error) => Outcome::GiveUp(error.to_string().into()),
    })
}
