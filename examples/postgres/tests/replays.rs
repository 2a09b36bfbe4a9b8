//! Replayed dead letters, and the group that owns a name.

use std::sync::Arc;
use std::time::Duration;

use deadpool_postgres::Pool;
use keyway::dead_letters::DeadLetter;
use keyway::testing::{TestEngine, TestRecord};
use keyway::{
    Builder, CommitMode, DeadLetters, Exhausted, Failure, Keyway, Outcome, Record, Retry,
};
use keyway_postgres::database::{classify, connect};
use keyway_postgres::ledger::add_and_commit;
use keyway_receipts::deadpool_postgres_0_15::prune_forever;
use keyway_receipts::{Claim, Receipts, sqlx_0_9};
use keyway_tests::postgres::Postgres;
use tokio::time::timeout;

use crate::TIMEOUT;
use crate::handlers::{BALANCES, set_up, start, until_completed, until_on_hold};
use crate::payments::{Payments, book_batch};
use crate::schema::{RUNTIME, Schema};

fn builder(group: &str, topic: &str) -> Builder {
    Keyway::connect("unused:9092").group(group).topics([topic])
}

fn ledger(schema: &Schema<'_>, group: &str, receipts: &Receipts, batch_max: usize) -> TestEngine {
    TestEngine::new(service(schema, group, receipts, batch_max)).unwrap()
}

fn service(schema: &Schema<'_>, group: &str, receipts: &Receipts, batch_max: usize) -> Builder {
    let url = schema.url(schema.server.port());
    let app = Payments {
        pool: RUNTIME.block_on(async { sqlx_0_9::pool(&url, 4) }).unwrap(),
        receipts: receipts.clone(),
        events: "booked".into(),
    };
    let book = |app, batch| async { RUNTIME.spawn(book_batch(app, batch)).await? };
    let builder = builder(group, "payments").async_batch_handler_with(app, book);
    builder
        .batch_max(batch_max)
        .batch_same_lane(true)
        .concurrency(1)
}

/// Returns the replay to `payments` of a payment that `group` has given up in a partition of `topic`.
fn replay(group: &str, topic: &str, partition: i32, cents: &str) -> TestRecord {
    let service = builder(group, topic).handler(|_: &Record| Failure::dead_letter("rejected"));
    let mut service = TestEngine::new(service.dead_letters(DeadLetters::headers("dead"))).unwrap();
    service.feed(topic, partition, "a", cents).run();
    replay_first(&service)
}

/// Returns the replay to `payments` of an engine's first dead letter.
fn replay_first(service: &TestEngine) -> TestRecord {
    let record = |topic, value: &Option<Vec<u8>>, headers: &[(Vec<u8>, Option<Vec<u8>>)]| {
        let text = |bytes: &[u8]| String::from_utf8(bytes.to_vec()).unwrap();
        headers.iter().fold(
            TestRecord::new(topic, 0)
                .key("a")
                .value(value.clone().unwrap()),
            |record, (name, value)| {
                record.header(text(name).as_str(), text(value.as_ref().unwrap()).as_str())
            },
        )
    };
    let tool = builder("tool", "dead").handler(|it: &Record| {
        DeadLetter::open(it).map(|it| match it.story.topic.as_str() {
            "payments" => it.replay(),
            _ => it.replay_to("payments"),
        })
    });
    let mut tool = TestEngine::new(tool).unwrap();
    let letter = &service.dead_letters()[0];
    tool.feed_record(record("dead", &letter.value, &letter.headers))
        .run();
    record(
        "payments",
        &tool.outputs()[0].value,
        &tool.outputs()[0].headers,
    )
}

#[test]
fn only_own_replays_are_booked_and_once() {
    for batch_max in [1, 8] {
        let (schema, receipts) = (Schema::create(Postgres::shared()), Receipts::new("ledger"));
        let mut engine = ledger(&schema, "ledger", &receipts, batch_max);
        let copied = TestRecord::new("payments", 0).key("a").value("1000");
        for record in [
            replay("mailer", "payments", 1, "1"),
            replay("ledger", "payments", 1, "10"),
            replay("ledger", "payments", 1, "10"),
            replay("mailer", "imports", 1, "100"),
            copied.header("keyway.replay", "to=orders;from=orders/0/0;group=mailer"),
        ] {
            engine.feed_record(record);
        }
        assert_eq!(engine.settle(TIMEOUT).outputs().len(), 3);
        assert_eq!(receipts.skipped_replays(), 2);
        assert_eq!(engine.crash().settle(TIMEOUT).outputs().len(), 6);
        assert_eq!(schema.query(BALANCES), ["a=1110"]);
    }
}

#[test]
fn name_belongs_to_one_group_until_transferred() {
    let (schema, receipts) = (
        Schema::create(Postgres::shared()),
        Receipts::new("o'ledger"),
    );
    let run = |group| {
        let mut engine = ledger(&schema, group, &receipts, 1);
        engine.feed("payments", 0, "a", "1").settle(TIMEOUT);
        engine
    };
    let stop_reason = |group| {
        run(group)
            .ended()
            .unwrap()
            .as_ref()
            .unwrap_err()
            .to_string()
    };
    assert!(run("first").ended().is_none());
    let reason = stop_reason("second");
    schema.query(
        reason
            .split('`')
            .find(|it| it.starts_with("SELECT"))
            .expect(&reason),
    );
    run("second")
        .feed_record(replay("first", "payments", 1, "10"))
        .settle(TIMEOUT);
    assert_eq!(schema.query(BALANCES), ["a=11"]);
    assert!(stop_reason("first").contains("belong to group 'second'"));
}

/// In the control, the database rejects the payment instead of Kafka its event.
#[test]
fn payment_with_a_rejected_event_is_booked_once() {
    let second = Duration::from_secs(1);
    for (letters, is_transactional) in [
        (DeadLetters::headers("dead"), true),
        (DeadLetters::envelope("dead"), false),
    ] {
        for is_booked in [true, false] {
            let (schema, receipts) = (Schema::create(Postgres::shared()), Receipts::new("ledger"));
            schema.query(&format!(
                "ALTER TABLE accounts ADD CONSTRAINT open CHECK ({is_booked})"
            ));
            let mut builder = service(&schema, "ledger", &receipts, 1)
                .retry(Retry::every(second).attempts(3, Exhausted::DeadLetter))
                .dead_letters(letters.clone());
            if is_transactional {
                builder = builder.commit_mode(CommitMode::Transactional(second));
            }
            let mut engine = TestEngine::new(builder).unwrap();
            engine
                .refuse_outputs(is_booked)
                .feed("payments", 0, "a", "100");
            for _ in 0..120 {
                engine.settle(TIMEOUT).advance(second);
            }
            schema.query("ALTER TABLE accounts DROP CONSTRAINT open");
            let replay = replay_first(&engine);
            engine
                .refuse_outputs(false)
                .feed_record(replay)
                .settle(TIMEOUT);
            assert_eq!(schema.query(BALANCES), ["a=100"]);
            assert_eq!(receipts.skipped_replays(), u64::from(is_booked));
        }
    }
}

/// Fails each payment in the way that its account names, and books its replay.
async fn fail_once((pool, receipts): (Pool, Receipts), record: Record) -> Result<(), Failure> {
    let is_replay = record.header("keyway.replay")?.is_some();
    let fails = |account: &str| !is_replay && record.key() == Some(account.as_bytes());
    let mut client = connect(&pool).await?;
    let mut tx = client.transaction().await.map_err(classify)?;
    match receipts.claim(&mut tx, &record).await? {
        Claim::Repeat(Outcome::Failed(failure)) => return Err(failure),
        Claim::Repeat(_) => return Ok(()),
        Claim::New => {}
    }
    if fails("rolled-back") {
        return Err("a deadlock".into());
    }
    if fails("invalid") {
        // As in a batch whose other records are valid.
        tx.commit().await.map_err(classify)?;
        return Err(Failure::give_up("invalid"));
    }
    let payments = vec![(record.key(), record.value())];
    add_and_commit(tx, payments).await.map_err(classify)?;
    if fails("committed") {
        return Err(Failure::connection_lost("no response to the COMMIT"));
    }
    Ok(())
}

/// A pruner that can't reach the database is behind the replay.
#[test]
fn applied_dead_letter_is_not_booked_again() {
    for is_pruned in [true, false] {
        let ((mut cluster, schema), receipts) = (set_up(), Receipts::new("ledger"));
        let dead = RUNTIME.block_on(cluster.extra_topic("dead")).unwrap();
        let pool = schema.pool(schema.server.port());
        let engine = Arc::new(start(&cluster, "ledger", |builder| {
            builder
                .async_handler_with((pool.clone(), receipts.clone()), fail_once)
                .retry(Retry::every(Duration::from_secs(1)).attempts(1, Exhausted::DeadLetter))
                .dead_letters(DeadLetters::headers(dead.as_str()))
        }));
        let pruners_pool = schema.pool(schema.server.port());
        if !is_pruned {
            pruners_pool.close();
        }
        let pruned = (receipts.clone(), Arc::clone(&engine));
        let mut pruning =
            Box::pin(async move { prune_forever(&pruned.0, &pruners_pool, &pruned.1).await });
        // The first poll starts the pruner.
        RUNTIME
            .block_on(async { timeout(Duration::ZERO, &mut pruning).await })
            .unwrap_err();
        let pruner = RUNTIME.spawn(pruning);
        let accounts = ["committed", "invalid", "rolled-back", "valid"];
        cluster.produce_all(accounts.map(|it| (it, "1"))).unwrap();
        until_completed(&engine, 4);
        if is_pruned {
            schema.until_count("floor FROM floors WHERE log NOT LIKE '%.replayed'", 4);
            assert_eq!(schema.query("SELECT kafka_offset FROM receipts"), ["0"]);
        }

        let tool = Keyway::connect(cluster.bootstrap())
            .group("tool")
            .topics([dead])
            .handler(|it: &Record| DeadLetter::open(it).map(|it| it.replay()));
        let _tool = tool.build().unwrap().start().unwrap();
        until_completed(&engine, 7);
        assert_eq!(schema.query(BALANCES), accounts.map(|it| format!("{it}=1")));
        assert_eq!(receipts.skipped_replays(), 1);
        pruner.abort();
    }
}

/// Only the account `committed` was applied.
#[test]
fn given_up_record_does_not_pass_as_a_repeat() {
    let (cluster, schema) = set_up();
    let state = (schema.pool(schema.server.port()), Receipts::new("ledger"));
    let engine = start(&cluster, "ledger", |builder| {
        let once = Retry::every(Duration::from_secs(1)).attempts(1, Exhausted::Hold);
        builder.async_handler_with(state, fail_once).retry(once)
    });
    let payments = [("committed", "1"), ("invalid", "1")];
    cluster.produce_all(payments).unwrap();
    until_on_hold(&engine, 2);
    engine.retry_all().unwrap();
    until_completed(&engine, 1);
    until_on_hold(&engine, 1);
    assert_eq!(engine.status().completed, 1);
    assert_eq!(schema.query(BALANCES), ["committed=1"]);
}
