//! The handlers in this process, on the mock broker.

use std::sync::Arc;

use keyway::{
    Builder, Engine, Exhausted, Failure, FailureAction, Keyway, Outcome, Retry, StartAt,
    TroubleKind,
};
use keyway_examples::Cluster;
use keyway_postgres::database::{classify, configure, connect};
use keyway_postgres::receipts::Receipts;
use keyway_postgres::{ledger, upsert};
use keyway_tests::postgres::Postgres;
use keyway_tests::{count, wait};

use crate::TIMEOUT;
use crate::schema::{RUNTIME, Schema};

pub(crate) const BALANCES: &str = "SELECT account || '=' || balance FROM accounts ORDER BY 1";

pub(crate) fn set_up() -> (Cluster, Schema<'static>) {
    (
        Cluster::in_process("payments", 1).unwrap(),
        Schema::create(Postgres::shared()),
    )
}

pub(crate) fn start(
    cluster: &Cluster,
    group: &str,
    service: impl FnOnce(Builder) -> Builder,
) -> Engine {
    let _runtime = RUNTIME.enter();
    let builder = Keyway::connect(cluster.bootstrap())
        .group(group)
        .topics([cluster.topic()])
        .start_at(StartAt::Earliest);
    service(builder).build().unwrap().start().unwrap()
}

#[track_caller]
pub(crate) fn until_completed(engine: &Engine, records: u64) {
    wait::until("the records to complete", TIMEOUT, || {
        assert!(engine.ended().is_none(), "{:?}", engine.ended());
        count::at_least(engine.status().completed, records).then_some(())
    });
}

#[test]
fn upsert_keeps_latest_value() {
    let (cluster, schema) = set_up();
    schema.query("CREATE TABLE profiles (id bytea PRIMARY KEY, profile bytea)");
    cluster.produce(200, 10).unwrap();
    let pool = schema.pool(schema.server.port());
    let engine = start(&cluster, "group", |builder| upsert::service(builder, pool));
    until_completed(&engine, 200);
    assert_eq!(
        schema.query("SELECT count(*) FROM profiles WHERE profile = '19'"),
        ["10"]
    );
}

#[track_caller]
pub(crate) fn until_on_hold(engine: &Engine, records: usize) {
    wait::until("records on hold", TIMEOUT, || {
        let on_hold: usize = engine.status().partitions.iter().map(|it| it.on_hold).sum();
        count::exactly(on_hold, records).then_some(())
    });
}

#[test]
fn payments_outlast_an_early_migration() {
    for batch_max in [1, 8] {
        let (cluster, schema) = set_up();
        schema.query("ALTER TABLE accounts ADD currency text NOT NULL");
        cluster
            .produce_all([("a", "1"), ("b", "2"), ("c", "ten"), ("a", "4")])
            .unwrap();
        let state = (schema.pool(schema.server.port()), Receipts::new("ledger"));
        let engine = start(&cluster, "ledger", |builder| {
            configure(builder)
                .async_batch_handler_with(state, ledger::book)
                .batch_max(batch_max)
                .concurrency(1)
        });
        until_on_hold(&engine, 3);
        schema.query("ALTER TABLE accounts DROP currency");
        engine.retry_all().unwrap();
        until_completed(&engine, 3);
        until_on_hold(&engine, 1);
        assert_eq!(schema.query(BALANCES), ["a=5", "b=2"]);
    }
}

#[test]
fn rejected_record_is_stored_once() {
    let (cluster, schema) = set_up();
    cluster.produce_all([("a", "ten")]).unwrap();
    let error = schema.session().query("SELECT 'ten'::int").unwrap_err();
    let state = (
        schema.pool(schema.server.port()),
        error.as_db_error().unwrap().clone(),
    );
    let engine = start(&cluster, "ledger", |builder| {
        builder.async_handler_with(state, |(pool, reason), record| async move {
            let (mut client, receipts) = (connect(&pool).await?, Receipts::new("ledger"));
            ledger::store_rejected(&mut client, &receipts, &record, &reason).await?;
            ledger::store_rejected(&mut client, &receipts, &record, &reason).await
        })
    });
    until_completed(&engine, 1);
    assert_eq!(
        schema.query("SELECT record FROM rejected"),
        ["payments/0/0"]
    );
}

#[test]
fn claim_sets_only_missing_timeouts() {
    let schema = Schema::create(Postgres::shared());
    let show = "SHOW statement_timeout; SHOW idle_in_transaction_session_timeout";
    let claim = format!("BEGIN; SELECT keyway_receipts('{{claim,a,1}}'); {show}; COMMIT; {show}");
    assert_eq!(schema.query(&claim)[1..], ["5s", "10s", "0", "0"]);
    schema.query("SET statement_timeout = '1h'; SET idle_in_transaction_session_timeout = '2h'");
    assert_eq!(schema.query(&claim)[1..], ["1h", "2h", "1h", "2h"]);
}

#[test]
fn pruner_bounds_receipts_and_reports_restores() {
    let (cluster, schema) = set_up();
    let (pool, receipts) = (schema.pool(schema.server.port()), Receipts::new("group"));
    let state = (pool.clone(), receipts.clone());
    let engine = Arc::new(start(&cluster, "group", |builder| {
        configure(builder).async_handler_with(state, ledger::book_one)
    }));
    let pruned = Arc::clone(&engine);
    let pruner = RUNTIME.spawn(async move { receipts.prune_forever(&pool, &pruned).await });
    for round in 1..=3 {
        cluster
            .produce_all([("a", "1"), ("b", "1")].repeat(50))
            .unwrap();
        schema.until_count("floor FROM floors", round * 100);
        assert_eq!(schema.query("SELECT count(*) FROM receipts"), ["0"]);
    }
    assert_eq!(schema.query(BALANCES), ["a=150", "b=150"]);

    for (change, is_reported) in [
        ("UPDATE receipt_names SET history = ''", true),
        ("SELECT confirm_receipts('group')", false),
    ] {
        schema.query(change);
        wait::until(change, TIMEOUT, || {
            let mut kinds = engine
                .status()
                .troubles
                .clone()
                .into_iter()
                .map(|it| it.kind);
            (kinds.any(|it| it == TroubleKind::DatabaseRestored) == is_reported).then_some(())
        });
    }
    pruner.abort();
    RUNTIME.block_on(pruner).unwrap_err();
}

#[test]
fn record_without_topic_id_stops_engine() {
    let (cluster, schema) = set_up();
    let state = (schema.pool(schema.server.port()), Receipts::new("group"));
    cluster.produce_all([("a", "1")]).unwrap();
    // A record that is read outside of an assignment has no topic id.
    let mut batch = Vec::new();
    cluster
        .read(cluster.topic(), |record| batch.push(record.clone()))
        .unwrap();
    let outcome = Outcome::from(RUNTIME.block_on(ledger::book(state, batch)));
    assert!(
        matches!(&outcome, Outcome::Failed(failure) if failure.action() == FailureAction::Stop),
        "{outcome:?}"
    );
    assert!(schema.query(BALANCES).is_empty());
}

#[test]
fn errors_are_classified() {
    let server = Postgres::dedicated();
    let schema = Schema::create(&server);
    let session = schema.session();
    let fail = |sql| classify(session.query(sql).unwrap_err());
    assert_eq!(
        fail("SELECT 'private'::int"),
        Failure::give_up("rejected with SQLSTATE 22P02")
    );
    assert_eq!(
        fail("TABLE missing"),
        Failure::from("db error: ERROR: relation \"missing\" does not exist")
    );
    assert_eq!(
        fail("INSERT INTO accounts VALUES ('private', 1e9)"),
        Failure::give_up("rejected with SQLSTATE 23514 by the constraint \"credit_limit\"")
    );
    let conflict = fail("DO 'BEGIN RAISE serialization_failure; END'");
    assert!(matches!(conflict.action(), FailureAction::Conflict { .. }));
    for sql in ["SELECT pg_terminate_backend(pg_backend_pid())", "SELECT 1"] {
        let lost = fail(sql);
        assert_eq!(lost, Failure::connection_lost(lost.reason().as_str()));
    }
    server.crash();
    let refused = RUNTIME
        .block_on(connect(&schema.pool(server.port())))
        .unwrap_err();
    assert_eq!(refused, Failure::connect_failed(refused.reason().as_str()));
}

#[test]
fn contended_row_does_not_block_its_batch() {
    let (cluster, schema) = set_up();
    schema.query(
        "CREATE FUNCTION fail() RETURNS trigger AS 'BEGIN RAISE serialization_failure; END' LANGUAGE plpgsql;
         CREATE TRIGGER busy BEFORE INSERT ON accounts FOR EACH ROW WHEN (NEW.account = '0') EXECUTE FUNCTION fail()",
    );
    cluster
        .produce_all((0..40).map(|key| (key.to_string(), "1")))
        .unwrap();
    let state = (schema.pool(schema.server.port()), Receipts::new("ledger"));
    let engine = start(&cluster, "ledger", |builder| {
        configure(builder)
            .async_batch_handler_with(state, ledger::book)
            .retry(Retry::every(TIMEOUT).attempts(1, Exhausted::Stop))
            .concurrency(1)
    });
    until_completed(&engine, 39);
    schema.query("DROP TRIGGER busy ON accounts");
    until_completed(&engine, 40);
}
