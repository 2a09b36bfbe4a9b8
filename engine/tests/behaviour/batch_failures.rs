//! What each kind of failure means for a batch: for its bad record alone, or for all its records.

use std::time::Duration;

use keyway::{BatchOutcome, DeadLetters, Exhausted, Failure, Outcome, Record, Retry};

use super::world::{SECOND, base_builder, engine};

const BACKOFF: Duration = Duration::from_secs(2);
const DELAY: Duration = Duration::from_secs(5);

/// What became of a batch of four records within a minute.
#[derive(Debug, PartialEq, Eq)]
enum Fate {
    /// The second call, with its time in seconds and its attempt, and the count of dead letters.
    Retried(u64, u32, usize),
    DeadLetters(usize),
    Stopped,
}

/// Returns `outcome` for each batch that has the third record.
fn fate_of(outcome: BatchOutcome) -> Fate {
    let handler = move |batch: Vec<Record>| {
        if batch.iter().any(|it| it.offset() == 2) {
            outcome.clone()
        } else {
            Outcome::Done.into()
        }
    };
    let builder = base_builder()
        .batch_handler(handler)
        .concurrency(1)
        .retry(Retry::every(BACKOFF).attempts(3, Exhausted::DeadLetter))
        .dead_letters(DeadLetters::headers("dead"));
    let mut engine = engine(builder);
    let start = engine.now();
    engine.feed_all("t", 0, ["a", "b", "c", "d"].map(|key| (key, "")));
    engine.advance(60 * SECOND);
    let dead_letters = engine.dead_letters().len();
    match engine.attempts().get(4) {
        _ if engine.ended().is_some() => Fate::Stopped,
        Some(second) => {
            let seconds = (second.began - start + SECOND / 2).as_secs();
            Fate::Retried(seconds, second.number, dead_letters)
        }
        None => Fate::DeadLetters(dead_letters),
    }
}

#[test]
fn returned_failure_finds_the_bad_record() {
    let cases = [
        (Failure::from("e"), Fate::Retried(2, 2, 1)),
        (Failure::retry_after(DELAY, "e"), Fate::Retried(5, 2, 1)),
        (Failure::give_up("e"), Fate::Retried(0, 2, 1)),
        (Failure::dead_letter("e"), Fate::Retried(0, 2, 1)),
        // No record causes these.
        (Failure::overloaded_for(DELAY, "e"), Fate::Retried(5, 1, 0)),
        (Failure::unavailable("e"), Fate::Retried(1, 1, 0)),
        (Failure::stop("e"), Fate::Stopped),
    ];
    let (failures, expected): (Vec<_>, Vec<_>) = cases.into_iter().unzip();
    let fates = failures.into_iter().map(|it| fate_of(it.into()));
    assert_eq!(Vec::from_iter(fates), expected);
}

#[test]
fn outcome_for_all_is_not_split() {
    let cases = [
        (Outcome::Failed("again".into()), Fate::Retried(2, 2, 4)),
        (
            Outcome::Failed(Failure::retry_after(DELAY, "e")),
            Fate::Retried(5, 2, 4),
        ),
        (Outcome::Failed(Failure::give_up("e")), Fate::DeadLetters(4)),
        (
            Outcome::Failed(Failure::dead_letter("e")),
            Fate::DeadLetters(4),
        ),
        (
            Outcome::Failed(Failure::overloaded_for(DELAY, "e")),
            Fate::Retried(5, 1, 0),
        ),
        (
            Outcome::Failed(Failure::unavailable("e")),
            Fate::Retried(1, 1, 0),
        ),
        (Outcome::Failed(Failure::stop("e")), Fate::Stopped),
        (Outcome::Postpone(DELAY), Fate::Retried(5, 1, 0)),
    ];
    let (outcomes, expected): (Vec<_>, Vec<_>) = cases.into_iter().unzip();
    let fates = outcomes.into_iter().map(BatchOutcome::All).map(fate_of);
    assert_eq!(Vec::from_iter(fates), expected);
}

#[test]
fn failed_outcome_is_split() {
    let failed = Outcome::Failed("e".into());
    assert_eq!(fate_of(failed.into()), Fate::Retried(2, 2, 1));
    let dead_letter = Outcome::Failed(Failure::dead_letter("e"));
    assert_eq!(fate_of(dead_letter.into()), Fate::Retried(0, 2, 1));
}
