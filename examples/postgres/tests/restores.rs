//! What counts as a restore, without restarting a server. `failover` has the real ones.

use std::sync::{Arc, mpsc};

use deadpool_postgres::Pool;
use keyway::{Engine, Failure, FailureAction, TroubleKind};
use keyway_examples::Cluster;
use keyway_postgres::database::configure;
use keyway_postgres::outbox;
use keyway_receipts::deadpool_postgres_0_15::prune_forever;
use keyway_receipts::{Executor, Receipts};
use keyway_tests::postgres::Postgres;
use keyway_tests::wait;

use crate::TIMEOUT;
use crate::handlers::{BALANCES, set_up, start};
use crate::schema::{RUNTIME, SCHEMA_0_1_7, Schema, prune_range};

/// Of each three prunes, loses one request and one response.
struct Lossy(Pool, u32);

impl Executor for Lossy {
    async fn query(
        &mut self,
        sql: &'static str,
        parameter: &[String],
    ) -> Result<Vec<String>, Failure> {
        let is_prune = parameter[0] == "prune";
        self.1 += u32::from(is_prune);
        let fate = if is_prune { self.1 % 3 } else { 0 };
        if fate == 1 {
            return Err("the request is lost".into());
        }
        let row = self.0.get().await?.query_one(sql, &[&parameter]).await?;
        if fate == 2 {
            Err("the response is lost".into())
        } else {
            Ok(row.get(0))
        }
    }
}

/// Runs a member during `scenario`, which gets a function that waits until a restore is reported, or is not.
fn with_member(
    cluster: &Cluster,
    schema: &Schema<'_>,
    (group, receipts): (&str, &Receipts),
    scenario: impl FnOnce(&dyn Fn(bool)),
) {
    let (pool, receipts) = (schema.pool(schema.server.port()), receipts.clone());
    let state = (pool.clone(), receipts.clone(), "events".into());
    let engine = Arc::new(start(cluster, group, |builder| {
        configure(builder).async_batch_handler_with(state, outbox::book)
    }));
    let pruned = Arc::clone(&engine);
    let pruner =
        RUNTIME.spawn(async move { receipts.prune_forever(Lossy(pool, 0), &pruned).await });
    scenario(&|is_reported| {
        wait::until("the report to change", TIMEOUT, || {
            let status = engine.status();
            (status
                .troubles
                .iter()
                .any(|it| it.kind == TroubleKind::DatabaseRestored)
                == is_reported)
                .then_some(())
        });
    });
    pruner.abort();
    RUNTIME.block_on(pruner).unwrap_err();
}

/// A report stops the pruning, so this also shows that there is none.
#[track_caller]
fn pay_and_prune(cluster: &Cluster, schema: &Schema<'_>, floors: i64) {
    cluster.produce_all([("a", "1")]).unwrap();
    schema.until_count("sum(floor) FROM floors", floors);
}

#[test]
fn ordinary_changes_are_no_restore() {
    let ((first, schema), recreated) = (set_up(), Cluster::in_process("payments", 1).unwrap());
    // What these remember outlasts each engine.
    let (receipts, rebuild) = (Receipts::new("n"), Receipts::new("rebuild"));
    with_member(&first, &schema, ("g", &receipts), |_| {
        (1..=2).for_each(|floor| pay_and_prune(&first, &schema, floor));
    });
    schema.query("SELECT transfer_receipts('n', 'renamed')");
    with_member(&first, &schema, ("renamed", &receipts), |_| {
        pay_and_prune(&first, &schema, 3);
    });
    with_member(&recreated, &schema, ("renamed", &receipts), |_| {
        pay_and_prune(&recreated, &schema, 4);
    });
    assert_eq!(schema.query(BALANCES), ["a=4"]);
    schema.query("TRUNCATE accounts");
    with_member(&first, &schema, ("rebuild", &rebuild), |_| {
        pay_and_prune(&first, &schema, 8);
    });
    assert_eq!(schema.query(BALANCES), ["a=4"]);
}

#[test]
fn second_pruner_stops_the_engine() {
    let ((cluster, schema), other) = (set_up(), Schema::create(Postgres::shared()));
    let [pool, other_pool] = [&schema, &other].map(|it| it.pool(it.server.port()));
    let receipts = Receipts::new("n");
    let state = (pool.clone(), receipts.clone(), "events".into());
    let engine = start(&cluster, "g", |it| {
        it.async_batch_handler_with(state, outbox::book)
    });
    let result = RUNTIME.block_on(async {
        let run = async {
            cluster.produce_all([("a", "1")]).unwrap();
            tokio::time::timeout(TIMEOUT, engine.finished())
                .await
                .unwrap()
        };
        tokio::select! {
            biased;
            never = prune_forever(&receipts, &pool, &engine) => match never {},
            never = prune_forever(&receipts, &other_pool, &engine) => match never {},
            result = run => result,
        }
    });
    let error = result.unwrap_err().to_string();
    assert!(
        error.contains("`Receipts::new` for each database"),
        "{error}"
    );
    assert!(schema.query(BALANCES).is_empty());
}

#[test]
fn commuting_writes_go_on_after_a_restore() {
    let ((cluster, schema), receipts) = (set_up(), Receipts::new("n").continue_after_restore());
    with_member(&cluster, &schema, ("g", &receipts), |until_reported| {
        pay_and_prune(&cluster, &schema, 1);
        schema.query("UPDATE receipt_names SET history = 'another'");
        until_reported(true);
        cluster.produce_all([("a", "1")]).unwrap();
        schema.until_count("balance FROM accounts", 2);
    });
}

/// Starts a member with one payment. Returns the reason of its first failure, which must use no attempt.
fn start_waiting(cluster: &Cluster, schema: &Schema<'_>, receipts: &Receipts) -> (Engine, String) {
    let (sender, failures) = mpsc::channel();
    let state = (
        schema.pool(schema.server.port()),
        receipts.clone(),
        "events".into(),
    );
    let book = move |state, batch| {
        let sender = sender.clone();
        async move {
            outbox::book(state, batch)
                .await
                .inspect_err(|it| _ = sender.send(it.clone()))
        }
    };
    cluster.produce_all([("a", "1")]).unwrap();
    let engine = start(cluster, "waiting", |it| {
        it.async_batch_handler_with(state, book)
    });
    let failure = failures.recv_timeout(TIMEOUT).unwrap();
    assert!(
        failure.action() == FailureAction::Unavailable,
        "{failure:?}"
    );
    (engine, failure.reason().to_string())
}

#[test]
fn records_wait_for_the_schemas_upgrade() {
    let cluster = Cluster::in_process("payments", 1).unwrap();
    let schema = Schema::with_tables(Postgres::shared(), SCHEMA_0_1_7);
    let (_engine, error) = start_waiting(&cluster, &schema, &Receipts::new("n"));
    assert!(error.contains("run keyway_receipts::SCHEMA"), "{error}");
    schema.query(keyway_receipts::SCHEMA);
    schema.until_count("balance FROM accounts", 1);
}

/// The member has cached the newer schema's version, so it sends an operation that the older one lacks.
#[test]
fn claim_on_a_backup_from_before_the_upgrade_waits() {
    let ((cluster, schema), receipts) = (set_up(), Receipts::new("n"));
    with_member(&cluster, &schema, ("waiting", &receipts), |_| {
        pay_and_prune(&cluster, &schema, 1);
    });
    let backup = Schema::with_tables(Postgres::shared(), SCHEMA_0_1_7);
    let other_topic = Cluster::in_process("payments", 1).unwrap();
    let (_engine, error) = start_waiting(&other_topic, &backup, &receipts);
    assert!(error.contains("run keyway_receipts::SCHEMA"), "{error}");
}

/// This imitates Amazon Aurora with a stock server.
#[test]
fn restore_is_seen_without_wal_functions() {
    let (server, cluster) = (
        Postgres::dedicated(),
        Cluster::in_process("payments", 1).unwrap(),
    );
    let schema = Schema::create(&server);
    schema.query(
        "SELECT register_receipts('earlier', 'g'); ALTER FUNCTION pg_catalog.pg_current_wal_lsn RENAME TO stock_wal_lsn;
         CREATE FUNCTION pg_catalog.pg_current_wal_lsn() RETURNS pg_lsn LANGUAGE plpgsql AS 'BEGIN RAISE SQLSTATE ''55000''; END'",
    );
    assert_eq!(
        schema.query("SELECT is_receipts_history(history) FROM receipt_names"),
        ["t"]
    );
    with_member(
        &cluster,
        &schema,
        ("g", &Receipts::new("n")),
        |until_reported| {
            // The second time, the backup also lacks the first confirmation.
            for floors in [1..=3, 4..=5] {
                floors.for_each(|floor| pay_and_prune(&cluster, &schema, floor));
                schema.query("UPDATE floors SET floor = 0; DELETE FROM receipt_confirmations");
                until_reported(true);
                schema.query("SELECT confirm_receipts('n')");
                until_reported(false);
            }
        },
    );
}

#[test]
fn restore_is_seen_behind_a_stuck_key() {
    let (cluster, schema) = set_up();
    schema.query(
        "CREATE FUNCTION reject() RETURNS trigger LANGUAGE plpgsql AS 'BEGIN RAISE ''not yet''; END';
         CREATE TRIGGER stuck BEFORE INSERT ON accounts FOR EACH ROW WHEN (NEW::text LIKE '(stuck,%') EXECUTE FUNCTION reject()",
    );
    with_member(
        &cluster,
        &schema,
        ("g", &Receipts::new("n")),
        |until_reported| {
            pay_and_prune(&cluster, &schema, 1);
            cluster.produce_all([("stuck", "1")]).unwrap();
            schema.query("CREATE TABLE backup AS TABLE receipt_progress");
            // Of two later counts, the member has received one.
            for _ in 0..3 {
                let counted =
                    schema.query("SELECT coalesce(sum(counter), 0) FROM receipt_progress");
                cluster.produce_all([("a", "1")]).unwrap();
                schema.until(&format!(
                    "(SELECT sum(counter) FROM receipt_progress) > {}",
                    counted[0]
                ));
            }
            until_reported(false);
            schema.query("DELETE FROM receipt_progress; INSERT INTO receipt_progress TABLE backup");
            until_reported(true);
        },
    );
}

#[test]
fn lost_range_stops_the_pruning_of_other_logs() {
    let schema = Schema::create(Postgres::shared());
    let prune = "SELECT (keyway_receipts('{prune,n,b,t:1,0,9,0,\"\",b,0,0,0,a,3,5,0,0}'))[1]";
    schema.query(&prune_range("a", 3, 4));
    assert_eq!(schema.query(prune), ["restored"]);
    assert_eq!(schema.query("SELECT claim('b', 8)"), ["t"]);
    schema.query("SELECT confirm_receipts('n')");
    assert_eq!(schema.query(prune), ["pruned"]);
}

#[test]
fn range_newer_than_the_snapshot_is_not_lost() {
    let schema = Schema::create(Postgres::shared());
    let handler = schema.session();
    handler
        .query("BEGIN ISOLATION LEVEL REPEATABLE READ; SELECT 1")
        .unwrap();
    schema.query(&prune_range("a", 0, 5));
    for (age_millis, expected) in [(0, "{false}"), (3_600_000, "{true}")] {
        let check = format!("SELECT keyway_receipts('{{is_restored,n,a,0,5,0,{age_millis}}}')");
        assert_eq!(handler.query(&check).unwrap(), [expected]);
    }
    for (age_millis, expected) in [(0, "{new}"), (3_600_000, "{restored}")] {
        let claim = format!(
            "SELECT keyway_receipts('{{unless_restored,n,a,0,5,0,{age_millis},0,claim,b,7}}')"
        );
        assert_eq!(handler.query(&claim).unwrap(), [expected]);
    }
}
