//! A handler's own error type keeps the action of a decode error or a `Failure` within it, and decides on the text.

use std::error::Error;
use std::io;

use anyhow::anyhow;
use keyway::decode::{Undecodable, Utf8};
use keyway::testing::AttemptOutcome;
use keyway::{DeadLetters, Exhausted, Failure, Outcome, Record, Retry};

use super::world::{SECOND, base_builder, engine};

type BoxError = Box<dyn Error + Send + Sync>;
type Handler = fn(&Record) -> Outcome;

const NO_TEXT: &str = "the value can't be decoded: invalid utf-8 sequence of 1 bytes from index 0";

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

fn undecodable(record: &Record) -> Undecodable {
    record.value_as(Utf8).expect_err("no text")
}

fn declined() -> BoxError {
    Failure::dead_letter("declined").into_boxed()
}

#[derive(Debug, thiserror::Error)]
enum AppError<E: Error + 'static> {
    #[error(transparent)]
    Transparent(E),
    #[error("no order")]
    From(#[from] E),
    #[error("no order: {0}")]
    Displayed(E),
}

#[derive(Debug, thiserror::Error)]
enum LayerError {
    #[error(transparent)]
    Transparent(BoxError),
    #[error("no charge")]
    From(#[from] BoxError),
    #[error("no charge: {0}")]
    Displayed(BoxError),
}

/// Converts an error as `?` does in a function that returns a `Failure`.
fn propagated(error: impl Into<Failure>) -> Outcome {
    returning::<Failure>(error.into()).into()
}

#[test]
fn decode_error_is_found_in_sources() {
    let with_context = format!("no order: {NO_TEXT}");
    let cases: [(Handler, &str); 12] = [
        (|it| returning(undecodable(it)).into(), NO_TEXT),
        (|it| returning(anyhow!(undecodable(it))).into(), NO_TEXT),
        (
            |it| returning(anyhow!(undecodable(it)).context("no order")).into(),
            &with_context,
        ),
        (
            |it| returning(AppError::Transparent(undecodable(it))).into(),
            NO_TEXT,
        ),
        (
            |it| returning(AppError::from(undecodable(it))).into(),
            "no order",
        ),
        (
            |it| returning(BoxError::from(undecodable(it))).into(),
            NO_TEXT,
        ),
        (
            |it| returning(io::Error::other(undecodable(it))).into(),
            NO_TEXT,
        ),
        (|it| propagated(undecodable(it)), NO_TEXT),
        (
            |it| propagated(anyhow!(undecodable(it)).context("no order")),
            &with_context,
        ),
        (
            |it| propagated(AppError::Transparent(undecodable(it))),
            NO_TEXT,
        ),
        (
            |it| propagated(AppError::from(undecodable(it))),
            &with_context,
        ),
        (|it| propagated(BoxError::from(undecodable(it))), NO_TEXT),
    ];
    assert_eq!(cases.map(|it| errors_of(it.0)), cases.map(|it| [it.1]));
}

#[test]
fn boxed_failure_is_found_in_sources() {
    let cases: [(Handler, &str); 11] = [
        (|_| returning(declined()).into(), "declined"),
        (|_| returning(anyhow!(declined())).into(), "declined"),
        (
            |_| returning(anyhow!(declined()).context("no charge")).into(),
            "no charge: declined",
        ),
        (
            |_| returning(LayerError::Transparent(declined())).into(),
            "declined",
        ),
        (
            |_| returning(LayerError::from(declined())).into(),
            "no charge",
        ),
        (
            |_| returning(io::Error::other(declined())).into(),
            "declined",
        ),
        (|_| propagated(declined()), "declined"),
        (|_| propagated(anyhow!(declined())), "declined"),
        (
            |_| propagated(anyhow!(declined()).context("no charge")),
            "no charge: declined",
        ),
        (
            |_| propagated(LayerError::Transparent(declined())),
            "declined",
        ),
        (
            |_| propagated(LayerError::from(declined())),
            "no charge: declined",
        ),
    ];
    assert_eq!(cases.map(|it| errors_of(it.0)), cases.map(|it| [it.1]));
}

#[test]
fn wrapper_without_source_keeps_the_action() {
    let handlers: [Handler; 5] = [
        |it| returning(AppError::Displayed(undecodable(it))).into(),
        |it| returning(anyhow::Error::msg(undecodable(it))).into(),
        |_| returning(LayerError::Displayed(declined())).into(),
        |_| returning(anyhow::Error::msg(declined())).into(),
        |_| propagated(LayerError::Displayed(declined())),
    ];
    assert_eq!(handlers.map(|it| errors_of(it).len()), [1; 5]);
}

#[test]
fn root_cause_outranks_an_earlier_failure() {
    let errors = errors_of(|_| {
        let primary = Failure::unavailable("down").into_boxed();
        returning(anyhow::anyhow!(declined()).context(primary)).into()
    });
    assert_eq!(errors.len(), 1, "{errors:?}");
}

/// It is no standard error, so it can have its own conversion.
struct Declined;

impl std::fmt::Display for Declined {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("declined")
    }
}

impl From<Declined> for Failure {
    fn from(error: Declined) -> Self {
        Failure::give_up(error.to_string())
    }
}

#[test]
fn own_conversion_chooses_the_action() {
    assert_eq!(errors_of(|_| returning(Declined).into()), ["declined"]);
}
