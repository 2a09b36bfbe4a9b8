//! A handler's own error type decides on the text.

use std::error::Error;
use std::io;

use anyhow::anyhow;
use keyway::testing::AttemptOutcome;
use keyway::{DeadLetters, Exhausted, Outcome, Record, Retry};

use super::world::{SECOND, base_builder, engine};

type BoxError = Box<dyn Error + Send + Sync>;
type Handler = fn(&Record) -> Outcome;

/// Returns the errors of the attempts at one record that is no text. A retry policy allows it three.
fn errors_of(handler: Handler) -> Vec<String> {
    let builder = base_builder()
        .retry(Retry::every(SECOND).attempts(3, Exhausted::DeadLetter))
        .dead_letters(DeadLetters::headers("dead"));
    let mut engine = engine(builder.handler(handler));
    engine.feed("t", 0, "k", b"\xff").advance(10 * SECOND);
    assert_eq!(engine.dead_letters().len(), 1);
    let outcomes = engine.outcomes().into_iter();
    Vec::from_iter(outcomes.filter_map(|(_, outcome)| match outcome {
        AttemptOutcome::Failed(error) => Some(error),
        _ => None,
    }))
}

fn returning<E>(error: E) -> Result<(), E> {
    Err(error)
}

/// Hides its source, which quotes the record.
#[derive(Debug, thiserror::Error)]
#[error("not an order")]
struct Redacted(#[source] io::Error);

fn redacted() -> Redacted {
    Redacted(io::Error::other("card 4111"))
}

#[test]
fn text_omits_hidden_sources() {
    let handlers: [Handler; 2] = [
        |_| returning(redacted()).into(),
        |_| returning(BoxError::from(redacted())).into(),
    ];
    assert_eq!(handlers.map(errors_of), [["not an order"; 3]; 2]);
    let codec: Handler = |record| record.value_as(|_: &[u8]| returning(redacted())).into();
    assert_eq!(
        errors_of(codec),
        ["the value can't be decoded: not an order"]
    );
}

#[test]
fn other_errors_are_retried() {
    let handlers: [Handler; 5] = [
        |_| returning("a: b").into(),
        |_| returning("a: b".to_owned()).into(),
        |_| returning(io::Error::other("a: b")).into(),
        |_| returning(BoxError::from("a: b")).into(),
        |_| returning(anyhow!("b").context("a")).into(),
    ];
    assert_eq!(handlers.map(errors_of), [["a: b"; 3]; 5]);
}
