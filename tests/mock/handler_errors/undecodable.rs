//! An undecodable record is given up, whichever error type wraps the decode error.

use std::error::Error;

use anyhow::{Context, anyhow};
use keyway::{Builder, Outcome, Record};

use super::{SECOND, base_builder, engine};

fn parse(record: &Record) -> anyhow::Result<()> {
    let _: u8 = record.json()?;
    Ok(())
}

fn parse_boxed(record: &Record) -> Result<(), Box<dyn Error + Send + Sync>> {
    let _: u8 = record.json()?;
    Ok(())
}

/// Returns how many attempts one undecodable record gets within a minute.
fn attempts(builder: Builder) -> usize {
    let mut engine = engine(builder);
    engine.feed("orders", 0, "k", "oops").advance(60 * SECOND);
    engine.attempts().len()
}

#[test]
fn given_up_through_any_error_type() {
    let builders = [
        base_builder().handler(parse),
        base_builder().handler(parse_boxed),
        base_builder()
            .handler(|record: &Record| parse(record).context("no order").context("no bill")),
        base_builder().handler(|record: &Record| parse(record).map(|()| Outcome::Skip)),
        base_builder().async_handler(|record: Record| async move { parse(&record) }),
    ];
    assert_eq!(builders.map(attempts), [1; 5]);
}

#[test]
fn other_root_causes_are_retried() {
    let handlers: [fn(&Record) -> anyhow::Result<()>; 3] = [
        // The handler has dealt with the decode error, and logged it.
        |record| {
            let text = format!("{:#}", parse(record).expect_err("undecodable"));
            Err(anyhow!(text))
        },
        |record| {
            let undecodable = record.json::<u8>().expect_err("undecodable");
            Err(anyhow!("the fallback is down").context(undecodable))
        },
        |_| Err(anyhow!("the value can't be decoded: says the bank")),
    ];
    for handler in handlers {
        assert!(attempts(base_builder().handler(handler)) > 1);
    }
}

#[test]
fn batch_gives_up_only_bad_record() {
    let each = |batch: Vec<Record>| batch.iter().try_for_each(parse);
    let builders = [
        base_builder().batch_handler(each),
        base_builder().batch_handler(move |batch| each(batch).map(|()| Outcome::Done)),
        base_builder().batch_handler(move |batch: Vec<Record>| {
            let outcomes = batch.iter().map(|it| parse(it).map(|()| Outcome::Done));
            outcomes.collect::<anyhow::Result<Vec<_>>>()
        }),
    ];
    for builder in builders {
        let mut engine = engine(builder);
        engine.feed_all(
            "orders",
            0,
            [("a", "1"), ("b", "oops"), ("c", "3"), ("d", "4")],
        );
        engine.advance(60 * SECOND);
        assert_eq!((engine.dead_letters().len(), engine.buffered()), (1, 0));
    }
}
