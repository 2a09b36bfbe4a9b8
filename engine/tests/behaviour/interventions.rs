//! An operator gives up records that fail, or has them tried again.

use keyway::{
    Builder, CommitMode, DeadLetters, Exhausted, Intervention, InterventionError, Outcome, Record,
    Retry,
};

use super::operator::{MINUTE, feed, kinds, obedient, record};
use super::world::{SECOND, base, echo, engine, values, wish};

#[test]
fn a_record_that_is_given_up_becomes_a_letter_beyond_the_bound_and_its_key_waits_for_that() {
    let mut engine =
        engine(obedient().dead_letters(DeadLetters::headers("dead").at_most(1, 60 * MINUTE)));
    feed(
        &mut engine,
        &[("ann", "fail"), ("bob", "fail"), ("ann", "")],
    );
    engine.refuse_dead_letters(true).advance(2 * SECOND);
    for offset in [0, 1, 0] {
        assert_eq!(
            engine.give_up(&record(offset)),
            Ok(Intervention::DeadLetter)
        );
    }
    assert_eq!(engine.advance(2 * SECOND).order_of("ann"), [0]);
    engine.refuse_dead_letters(false).advance(20 * SECOND);
    assert_eq!(engine.order_of("ann"), [0, 2]);
    assert_eq!(
        (engine.dead_letters().len(), base(&engine, 0)),
        (2, Some(3))
    );
    assert!(
        engine.status().idle_for.is_some(),
        "the retry's timer is gone"
    );
}

#[test]
fn a_running_attempt_is_awaited_and_the_request_goes_before_the_policy() {
    let mut engine = engine(obedient().retry(Retry::every(SECOND).attempts(2, Exhausted::Stop)));
    feed(
        &mut engine,
        &[("ann", "fail"), ("bob", "fail once"), ("bob", "fail once")],
    );
    engine.advance(5 * SECOND / 2);
    for offset in [0, 1] {
        assert_eq!(
            engine.give_up(&record(offset)),
            Ok(Intervention::AfterAttempt)
        );
    }
    assert_eq!(base(engine.advance(10 * SECOND), 0), Some(3));
    assert_eq!(
        engine.order_of("bob"),
        [1, 1, 2, 2],
        "the next record of the key is not given up"
    );
}

#[test]
fn a_record_on_hold_gets_one_more_attempt_or_is_skipped() {
    let mut engine = engine(obedient().retry(Retry::every(SECOND).attempts(1, Exhausted::Hold)));
    feed(&mut engine, &[("ann", "fail once"), ("bob", "fail")]);
    engine.advance(MINUTE);
    for offset in [0, 1] {
        assert_eq!(engine.retry_now(&record(offset)), Ok(Intervention::Retried));
    }
    assert_eq!(kinds(engine.advance(MINUTE)), ["on_hold"]);
    assert_eq!((engine.attempts().len(), base(&engine, 0)), (4, Some(1)));
    assert_eq!(engine.give_up(&record(1)), Ok(Intervention::Skipped));
    assert_eq!(base(engine.advance(2 * SECOND), 0), Some(2));
    assert_eq!(engine.status().partitions[0].on_hold, 0);
}

#[test]
fn no_other_record_can_be_given_up() {
    let mut engine = engine(obedient());
    feed(
        &mut engine,
        &[
            ("ann", "fail"),
            ("ann", ""),
            ("bob", "fail once"),
            ("bob", "hang"),
        ],
    );
    engine.advance(MINUTE + 5 * SECOND);
    for offset in [1, 2, 3, 4, -1, i64::MAX] {
        assert_eq!(
            engine.give_up(&record(offset)),
            Err(InterventionError::NotFailing),
            "{offset}"
        );
    }
    assert_eq!(engine.buffered(), 3);
    assert_eq!(
        engine.lose("t", 0).give_up(&record(0)),
        Err(InterventionError::NotAssigned)
    );
    engine.stop(SECOND).expect("it was asked to");
    assert_eq!(engine.retry_now(&record(0)), Err(InterventionError::Ended));
}

/// Every fifth record always fails, and every fifth once.
fn moody(record: &Record) -> Outcome {
    match (record.offset() % 5, record.attempt()) {
        (0, _) | (1, 1) => Outcome::Failed("no".into()),
        _ => echo(record).into(),
    }
}

/// Gives up what always fails and retries the rest, at moments of every kind.
fn work_through(builder: Builder, letters: usize) {
    let mut engine = engine(builder.retry(Retry::every(SECOND).attempts(2, Exhausted::Hold)));
    engine.feed_all(
        "t",
        0,
        (0..60).map(|offset| ((offset % 3).to_string(), offset.to_string())),
    );
    for step in 0..60 {
        let status = engine.advance(SECOND * (step % 7) / 3).status();
        for offset in status.troubles.iter().filter_map(|trouble| trouble.offset) {
            let taken = match offset % 5 {
                0 if step % 3 > 0 => engine.give_up(&record(offset)),
                _ => engine.retry_now(&record(offset)),
            };
            taken.expect("it is listed");
        }
    }
    assert_eq!(
        (
            base(&engine, 0),
            engine.buffered(),
            engine.dead_letters().len()
        ),
        (Some(60), 0, letters)
    );
    assert_eq!(engine.status().partitions[0].on_hold, 0);
    for key in 0..3 {
        let sent = values(&engine)
            .into_iter()
            .map(|value| value.parse::<i64>().expect("a number"));
        let good = (key..60).step_by(3).filter(|offset| offset % 5 > 0);
        assert!(
            sent.filter(|offset| offset % 3 == key).eq(good),
            "{:?}",
            values(&engine)
        );
    }
}

#[test]
fn order_holds_and_nothing_else_is_lost_or_repeated_with_any_handler_and_commit_mode() {
    let builders: [fn() -> Builder; 4] = [
        || wish().handler(moody),
        || wish().cpu_handler(moody),
        || {
            wish().async_handler(|record: Record| async move {
                tokio::time::sleep(SECOND / 2).await;
                moody(&record)
            })
        },
        || {
            wish()
                .batch_same_lane(true)
                .batch_handler(|records: Vec<Record>| records.iter().map(moody).collect::<Vec<_>>())
        },
    ];
    for (number, builder) in builders.iter().enumerate() {
        for mode in [CommitMode::default(), CommitMode::Transactional(SECOND)] {
            println!("handler {number}, {mode:?}");
            work_through(builder().commit_mode(mode), 0);
            work_through(
                builder()
                    .commit_mode(mode)
                    .dead_letters(DeadLetters::headers("dead")),
                12,
            );
        }
    }
}
