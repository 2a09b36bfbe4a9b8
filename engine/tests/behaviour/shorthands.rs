//! A shorthand changes only the part of a setting that it names. A later full setter replaces everything.

use keyway::{Builder, CommitMode, DeadLetters, Exhausted, Record, Retry, Route};

use super::status_helpers::MINUTE;
use super::world::{SECOND, base_builder, echo, engine};

fn failing(_: &Record) -> Result<(), &'static str> {
    Err("it fails")
}

fn three_attempts() -> Retry {
    Retry::exponential(MINUTE).attempts(3, Exhausted::DeadLetter)
}

/// Returns the seconds at which a failing record is attempted in five seconds, and the number of dead letters.
fn attempts(builder: Builder) -> (Vec<u64>, usize) {
    let mut engine = engine(builder.dead_letters(DeadLetters::headers("dead")));
    engine
        .feed("t", 0, "a", "")
        .advance(5 * SECOND - SECOND / 2);
    let began = engine.attempts().into_iter().map(|it| it.began.as_secs());
    (began.collect(), engine.dead_letters().len())
}

#[test]
fn commit_interval_keeps_transactions() {
    let builder = base_builder().commit_mode(CommitMode::Transactional(MINUTE));
    let mut engine = engine(builder.commit_interval(2 * SECOND).handler(echo));
    engine.assign("t", 0).commit().feed("t", 0, "a", "");
    assert_eq!(
        engine.run().outputs().len(),
        0,
        "it waits for its transaction"
    );
    assert_eq!(engine.advance(3 * SECOND).outputs().len(), 1);
}

#[test]
fn retry_delay_keeps_the_attempt_limit() {
    let route = || Route::handler(failing);
    let limited = |route: Route| route.retry(three_attempts());
    for builder in [
        base_builder()
            .handler(failing)
            .retry(three_attempts())
            .retry_delay(SECOND),
        base_builder().route(limited(route()).retry_delay(SECOND)),
        base_builder().route(limited(route())).retry_delay(SECOND),
        base_builder()
            .route(route().retry_delay(SECOND))
            .defaults(limited),
        base_builder()
            .route(route())
            .defaults(limited)
            .defaults(|route| route.retry_delay(SECOND)),
    ] {
        assert_eq!(attempts(builder), (vec![0, 1, 2], 1));
    }
}

#[test]
fn later_retry_replaces_the_delay() {
    let builder = base_builder().handler(failing).retry_delay(SECOND);
    assert_eq!(attempts(builder.retry(three_attempts())), (vec![0], 0));
    let unlimited = base_builder()
        .handler(failing)
        .retry(three_attempts())
        .retry(Retry::every(SECOND));
    assert_eq!(attempts(unlimited), (vec![0, 1, 2, 3, 4], 0));
}

#[test]
fn handler_keeps_the_settings_of_the_route() {
    let route = || {
        let route = Route::async_handler(|_: Record| async {}).timeout(MINUTE);
        route.retry(three_attempts()).retry_delay(SECOND)
    };
    let kept = base_builder().route(route()).handler(failing);
    assert_eq!(attempts(kept), (vec![0, 1, 2], 1));
    let replaced = base_builder().route(route()).route(Route::handler(failing));
    assert_eq!(attempts(replaced).1, 0);
}
