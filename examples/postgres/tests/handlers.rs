//! The handlers in this process, on the mock broker.

use std::sync::Arc;
use std::time::Duration;

use keyway::{Builder, Engine, Failure, Keyway, Outcome, StartAt};
use keyway_examples::Cluster;
use keyway_postgres::database::{classify, configure, connect};
use keyway_postgres::receipts::Receipts;
use keyway_postgres::{ledger, upsert};
use keyway_tests::postgres::Postgres;
use keyway_tests::{count, wait};

use crate::TIMEOUT;
use crate::schema::{RUNTIME, Schema};

pub(crate) const BALANCES: &str = "SELECT account || '=' || balance FROM accounts ORDER BY 1";

fn set_up() -> (Cluster, Schema<'static>) {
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

#[test]
fn rejected_records_are_stored_once() {
    for batch_max in [1, 8] {
        let (cluster, schema) = set_up();
        let payments = [
            ("a", "1"),
            ("b", "100000001"),
            ("c", "ten"),
            ("d", "4"),
            ("b", "2"),
        ];
        cluster.produce_all(payments).unwrap();
        // A second group with the same receipts gets every record again.
        for group in ["first", "second"] {
            let state = (schema.pool(schema.server.port()), Receipts::new("ledger"));
            let engine = start(&cluster, group, |builder| {
                configure(builder)
                    .async_batch_handler_with(state, ledger::book)
                    .batch_max(batch_max)
                    .batch_wait(Duration::from_millis(100))
                    .concurrency(1)
            });
            until_completed(&engine, 5);
            assert_eq!(schema.query(BALANCES), ["a=1", "b=2", "d=4"]);
            let rejected =
                "SELECT record || ' ' || convert_from(value, 'UTF8') FROM rejected ORDER BY 1";
            assert_eq!(
                schema.query(rejected),
                ["payments/0/1 100000001", "payments/0/2 ten"]
            );
            assert_eq!(schema.query("SELECT count(*) FROM receipts"), ["5"]);
            // From now on only its receipt keeps the large payment from being booked.
            schema.query("ALTER TABLE accounts DROP CONSTRAINT IF EXISTS credit_limit");
        }
    }
}

#[test]
fn receipts_stay_bounded() {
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
    assert!(matches!(outcome, Outcome::Stop(_)), "{outcome:?}");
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
    for sql in ["SELECT pg_terminate_backend(pg_backend_pid())", "SELECT 1"] {
        let lost = fail(sql);
        assert_eq!(lost, Failure::connection(false, lost.reason().as_str()));
    }
    server.crash();
    let refused = RUNTIME
        .block_on(connect(&schema.pool(server.port())))
        .unwrap_err();
    assert_eq!(
        refused,
        Failure::connection(true, refused.reason().as_str())
    );
}
