//! Handlers written as in a real service: error types of various libraries, error classification, and outputs.
//!
//! Runs on the test clock. It is in this crate because it needs `anyhow` and the log capture.

mod error_text;
mod undecodable;

use std::error::Error;
use std::fmt;
use std::num::ParseIntError;
use std::time::Duration;

use anyhow::Context;
use keyway::testing::{AttemptOutcome, TestEngine, TestRecord};
use keyway::{
    BatchOutcome, Builder, ClientConfig, DeadLetters, Exhausted, Failure, Keyway, Outcome, Output,
    Record, Retry, Route, decode,
};
use serde::{Deserialize, Serialize};

const SECOND: Duration = Duration::from_secs(1);

#[derive(Debug, Serialize, Deserialize)]
struct Order {
    customer: String,
    cents: u64,
}

/// A service's own error type, with a source.
#[derive(Debug)]
enum BankError {
    Busy,
    NoSuchAccount,
    NoResponse(std::io::Error),
}

impl fmt::Display for BankError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Busy => "the bank is busy",
            Self::NoSuchAccount => "no such account",
            Self::NoResponse(_) => "the bank does not answer",
        })
    }
}

impl Error for BankError {
    fn source(&self) -> Option<&(dyn Error + 'static)> {
        match self {
            Self::NoResponse(cause) => Some(cause),
            _ => None,
        }
    }
}

fn debit(order: &Order) -> Result<(), BankError> {
    match order.customer.as_str() {
        "busy" => Err(BankError::Busy),
        "nobody" => Err(BankError::NoSuchAccount),
        "away" => Err(BankError::NoResponse(std::io::Error::other(
            "connection refused",
        ))),
        _ => Ok(()),
    }
}

/// Charges an order and classifies its errors.
fn debit_order(record: &Record) -> Result<Order, Failure> {
    let order: Order = record.json()?;
    debit(&order).map_err(|error| match error {
        BankError::Busy => Failure::retry_after(30 * SECOND, error),
        BankError::NoSuchAccount => Failure::dead_letter(error),
        BankError::NoResponse(_) => error.into(),
    })?;
    Ok(order)
}

async fn charge(record: Record) -> Result<Output, Failure> {
    let order = debit_order(&record)?;
    tokio::time::sleep(Duration::from_millis(5)).await;
    Ok(Output::to("charged").key_of(&record).json(&order)?)
}

fn base_builder() -> Builder {
    Keyway::builder(ClientConfig::new())
        .group("billing")
        .topics(["orders"])
        .retry(Retry::every(SECOND).then(Exhausted::DeadLetter))
        .dead_letters(DeadLetters::headers("orders.dead"))
}

fn engine(builder: Builder) -> TestEngine {
    TestEngine::new(builder).expect("a valid configuration")
}

fn order(customer: &str) -> String {
    format!(r#"{{"customer":"{customer}","cents":5}}"#)
}

fn dead_letter_errors(engine: &TestEngine) -> Vec<&str> {
    let letters = engine.dead_letters().iter();
    letters
        .filter_map(|letter| letter.header("keyway.dlq.error"))
        .collect()
}

fn failure_messages(engine: &TestEngine) -> Vec<String> {
    let attempts = engine.attempts().into_iter();
    let failed = attempts.filter_map(|attempt| match attempt.outcome {
        Some(AttemptOutcome::Failed(text)) => Some(text),
        _ => None,
    });
    failed.collect()
}

/// Handlers must return a `Failure` to classify errors. With `Result<Output, BankError>` every error would be a plain
/// failed attempt, so these records would be retried forever and never dead-lettered.
#[test]
fn service_classifies_each_error() {
    let mut engine = engine(base_builder().async_handler(charge));
    for customer in ["ann", "nobody", "busy", "away"] {
        engine.feed("orders", 0, customer, order(customer));
    }
    engine.feed("orders", 0, "odd", r#"{"customer":"secret"}"#);
    engine.advance(SECOND / 2);
    let outputs = engine.outputs();
    assert_eq!(outputs.len(), 1);
    assert_eq!(outputs[0].key.as_deref(), Some(b"ann".as_slice()));
    assert_eq!(outputs[0].value.as_deref(), Some(order("ann").as_bytes()));
    let letters = [
        "no such account",
        "the value can't be decoded: missing field `cents` at line 1 column 21",
    ];
    assert_eq!(dead_letter_errors(&engine), letters);
    let failed = failure_messages(&engine);
    assert!(failed.contains(&"the bank does not answer: connection refused".to_owned()));
    engine.advance(10 * SECOND);
    assert_eq!(
        engine.order_of("busy").len(),
        1,
        "retried after the handler's delay"
    );
    assert!(
        engine.order_of("away").len() > 9,
        "retried after the route's delay"
    );
    engine.advance(20 * SECOND);
    assert_eq!(engine.order_of("busy").len(), 2);
}

fn parse_price(text: &str) -> anyhow::Result<u64> {
    text.parse().context("not a price")
}

fn parse_with_boxed_error(text: &str) -> Result<u64, Box<dyn Error + Send + Sync>> {
    Ok(text.parse()?)
}

fn reject(text: &str) -> Result<u64, String> {
    Err(format!("{text} is refused"))
}

fn price(record: &Record) -> anyhow::Result<u64> {
    let text = record.value_as(decode::Utf8)?;
    parse_price(&text)
}

/// An error that doesn't implement `std::error::Error`, so that its own `From` impl can classify it.
struct Rejected;

impl From<Rejected> for Failure {
    fn from(_: Rejected) -> Self {
        Failure::dead_letter("it is refused for good")
    }
}

#[test]
fn error_type_can_classify_itself() {
    let reject = || Err::<(), _>(Rejected);
    let mut engine = engine(base_builder().handler(move |_: &Record| Ok::<_, Failure>(reject()?)));
    engine.feed("orders", 0, "k", "v");
    engine.run();
    assert_eq!(dead_letter_errors(&engine), ["it is refused for good"]);
}

#[test]
fn library_errors_convert_to_failure() {
    let handler = |record: &Record| -> Result<(), Failure> {
        match record.key() {
            Some(b"anyhow") => drop(parse_price("x")?),
            Some(b"boxed") => drop(parse_with_boxed_error("x")?),
            Some(b"text") => drop(reject("x")?),
            Some(b"str") => Err("it is x")?,
            Some(b"codec") => drop(decode::Decode::decode(&decode::Utf8, b"\xff")?),
            // Decoded in a function that doesn't know Keyway's `Failure`, with and without added context.
            Some(b"read") => drop(price(record)?),
            Some(b"read more") => drop(price(record).context("no price")?),
            _ => drop("x".parse::<u64>()?),
        }
        Ok(())
    };
    let mut engine = engine(base_builder().handler(handler));
    for key in ["anyhow", "boxed", "text", "str", "codec", "std"] {
        engine.feed("orders", 0, key, "");
    }
    for key in ["read", "read more"] {
        engine.feed("orders", 0, key, b"\xff");
    }
    engine.run();
    let no_number = "invalid digit found in string";
    let no_text = "invalid utf-8 sequence of 1 bytes from index 0";
    let mut expected = vec![
        format!("not a price: {no_number}"),
        no_number.to_owned(),
        "x is refused".to_owned(),
        "it is x".to_owned(),
        no_text.to_owned(),
        no_number.to_owned(),
        format!("the value can't be decoded: {no_text}"),
        format!("no price: the value can't be decoded: {no_text}"),
    ];
    let mut failed = failure_messages(&engine);
    failed.extend(dead_letter_errors(&engine).into_iter().map(str::to_owned));
    failed.sort();
    expected.sort();
    assert_eq!(failed, expected);
    assert_eq!(
        dead_letter_errors(&engine).len(),
        2,
        "undecodable records are given up"
    );
}

/// Regression test: if a failure were attributed to the whole batch, all ten records would be dead-lettered.
#[test]
fn only_bad_batch_record_is_dead_lettered() {
    let handler = |records: Vec<Record>| -> Result<(), Failure> {
        for record in &records {
            debit_order(record)?;
        }
        Ok(())
    };
    let mut engine = engine(base_builder().batch_handler(handler));
    for number in 0..10 {
        let customer = if number == 6 { "nobody" } else { "ann" };
        engine.feed("orders", 0, number.to_string(), order(customer));
    }
    engine.run();
    assert_eq!(dead_letter_errors(&engine), ["no such account"]);
    assert_eq!(
        (engine.dead_letters()[0].key.as_deref(), engine.buffered()),
        (Some(b"6".as_slice()), 0)
    );
}

#[test]
fn retry_after_keeps_its_reason() {
    let handler =
        |_: &Record| Outcome::Failed(Failure::retry_after(3 * SECOND, "the bank is busy"));
    let retry = Retry::every(SECOND).attempts(2, Exhausted::DeadLetter);
    let mut engine = engine(base_builder().handler(handler).retry(retry));
    engine.feed("orders", 0, "k", "v");
    engine.advance(2 * SECOND);
    assert_eq!(failure_messages(&engine), ["the bank is busy"]);
    engine.advance(SECOND);
    assert_eq!(dead_letter_errors(&engine), ["the bank is busy"]);
}

/// Unlike `key_of`, `.key(record.key().unwrap_or_default())` would turn the second record's null key into an empty key.
#[test]
fn key_of_preserves_null_and_empty_keys() {
    let handler = |record: &Record| Output::to("copies").key_of(record).value("v");
    let mut engine = engine(base_builder().handler(handler));
    let fed = [Some("k"), None, Some("")];
    for key in fed {
        let record = TestRecord::new("orders", 0).value("v");
        engine.feed_record(match key {
            Some(key) => record.key(key),
            None => record,
        });
    }
    engine.run();
    let mut keys: Vec<_> = engine
        .outputs()
        .iter()
        .map(|output| output.key.as_deref())
        .collect();
    keys.sort();
    assert_eq!(keys, [None, Some(b"".as_slice()), Some(b"k".as_slice())]);
}

#[test]
fn filter_sends_some_and_completes_all() {
    let large = |record: &Record| {
        let is_large = record.size() > 4;
        is_large.then(|| Output::to("large").key_of(record))
    };
    let handlers = [
        Route::handler(large),
        Route::handler(move |record: &Record| Ok::<_, String>(large(record))),
        Route::handler(move |record: &Record| Ok::<_, Failure>(large(record))),
        Route::async_handler(move |record: Record| async move { large(&record) }),
    ];
    for route in handlers {
        let mut engine = engine(base_builder().route(route));
        engine.feed_all("orders", 0, [("a", "1"), ("b", "23456"), ("c", "7")]);
        engine.run();
        assert_eq!((engine.outputs().len(), engine.buffered()), (1, 0));
    }
}

#[test]
fn json_output_error_names_topic() {
    let odd = std::collections::HashMap::from([((1, 2), 3)]);
    let error = Output::to("totals")
        .json(&odd)
        .expect_err("a map key that is not a string");
    assert_eq!(
        error.to_string(),
        "the value for `totals` can't be written as JSON: key must be a string"
    );
}

/// Checks that closures without type annotations compile. Compiling is the test.
#[test]
fn handlers_need_no_type_annotations() {
    let routes = [
        Route::handler(|record| match record.value() {
            Some(_) => Ok(()),
            None => Err("no value"),
        }),
        Route::handler(|record| record.value_as(decode::Utf8).map(drop)),
        Route::handler(|record| -> Result<_, Failure> {
            let price: Result<u64, ParseIntError> = record.value_as(decode::Utf8)?.parse();
            price.map_err(Failure::dead_letter)?;
            Ok(())
        }),
        Route::handler(|_| None),
        Route::handler(|record| match record.size() {
            0 => None,
            _ => Some(Output::to("t")),
        }),
        Route::handler(|_| vec![]),
        Route::handler(|_| Ok::<_, Failure>(())),
        Route::handler(|_| Ok::<_, Failure>(Outcome::Skip)),
        Route::handler(|_| Ok::<_, String>(vec![])),
        Route::handler(|_| Err::<(), _>(Failure::stop("enough"))),
        Route::handler(|_| Failure::give_up("never")),
        Route::async_handler(|record| async move {
            debit_order(&record)?;
            Ok::<(), Failure>(())
        }),
        Route::batch_handler(|records| -> Result<Vec<Outcome>, Failure> {
            records
                .iter()
                .map(|record| Ok(Outcome::from(debit_order(record).map(drop))))
                .collect()
        }),
        Route::async_batch_handler(|records| async move {
            match records.len() {
                0 => Err(Failure::from("none")),
                _ => Ok(BatchOutcome::from(())),
            }
        }),
    ];
    assert_eq!(routes.len(), 14);
}
