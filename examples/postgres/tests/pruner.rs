//! What a prune costs, and what it waits for. The controls are a claim that locks, and the schema of 0.1.6.

use keyway_receipts::SCHEMA;
use keyway_tests::postgres::Postgres;

use crate::schema::{SCHEMA_0_1_6, Schema, prune};

#[test]
fn open_claim_does_not_block_a_prune() {
    for level in ["REPEATABLE READ", "SERIALIZABLE"] {
        for (operation, is_pruned) in [("claim_optimistically", true), ("claim", false)] {
            let schema = Schema::create(Postgres::shared());
            schema.query(&prune(0, 1, 0, 0..0));
            let handler = schema.session();
            handler
                .query("SET idle_in_transaction_session_timeout = '1h'")
                .unwrap();
            handler
                .query(&format!(
                    "BEGIN ISOLATION LEVEL {level}; SELECT keyway_receipts('{{{operation},a,7}}')"
                ))
                .unwrap();
            let result = schema.session().query(&format!(
                "SET lock_timeout = '1s'; {}",
                prune(0, 5, 0, 0..1)
            ));
            assert_eq!(result.is_ok(), is_pruned, "{level}, {operation}");
            handler.query("COMMIT").unwrap();
        }
    }
}

#[test]
fn idle_prune_takes_no_transaction_id() {
    for (tables, is_read_only) in [(SCHEMA, "t"), (SCHEMA_0_1_6, "f")] {
        for (low, high, log_start) in [(0, 0, 0), (0, 5, 0), (5, 5, 2), (3, 5, 3)] {
            let (schema, prune) = (
                Schema::with_tables(Postgres::shared(), tables),
                prune(low, high, log_start, 0..0),
            );
            for change in [
                prune.as_str(),
                "UPDATE receipt_names SET history = 'restored'",
            ] {
                schema.query(change);
                assert_eq!(
                    schema.query(&format!(
                        "{prune}; SELECT txid_current_if_assigned() IS NULL"
                    ))[1],
                    is_read_only
                );
            }
        }
    }
}

#[test]
fn prune_beside_an_old_snapshot_reads_only_its_own_rows() {
    for (tables, is_bounded) in [(SCHEMA, true), (SCHEMA_0_1_6, false)] {
        let schema = Schema::with_tables(Postgres::shared(), tables);
        let dump = schema.session();
        dump.query("BEGIN ISOLATION LEVEL REPEATABLE READ; SELECT 1")
            .unwrap();
        schema.query("INSERT INTO receipts SELECT 'a', generate_series(0, 50009)");
        schema.query(&prune(5, 50_000, 5, 0..0));
        let pages = "SELECT pg_stat_get_xact_blocks_fetched('receipts'::regclass)";
        let rows = schema.query(&format!(
            "{pages}; {}; {pages}",
            prune(5, 50_010, 5, 0..50_000)
        ));
        let pages = rows[2].parse::<u32>().unwrap() - rows[0].parse::<u32>().unwrap();
        assert_eq!(pages < 100, is_bounded, "{pages} pages");
        assert!(schema.query("TABLE receipts").is_empty());
    }
}

#[test]
fn deletion_resumes_where_it_ended() {
    let schema = Schema::create(Postgres::shared());
    schema.query("SELECT claim_batch('{a,a,a}', '{2,10,200000}')");
    let remaining = || schema.query("SELECT kafka_offset FROM receipts ORDER BY 1");
    assert!(schema.query(&prune(10, 300_000, 0, 0..0))[0].ends_with(",10,300000,0,100010,1}"));
    assert_eq!(remaining(), ["2", "200000"]);
    schema.query(&prune(10, 300_000, 0, 10..100_010));
    assert_eq!(remaining(), ["2"]);
    // The range grows downwards.
    schema.query(&prune(10, 300_000, 10, 10..300_000));
    assert!(remaining().is_empty());
}

#[test]
fn late_claim_keeps_its_lock() {
    let schema = Schema::create(Postgres::shared());
    schema.query(&prune(0, 1, 0, 0..0));
    schema.query("SET idle_in_transaction_session_timeout = '1h'");
    schema.query("BEGIN ISOLATION LEVEL REPEATABLE READ");
    schema.until("statement_timestamp() - now() >= '200 ms'");
    schema.query("SELECT keyway_receipts('{claim_optimistically,a,7}')");
    assert!(
        schema
            .session()
            .query("SELECT FROM floors FOR UPDATE NOWAIT")
            .is_err()
    );
}

#[test]
fn dead_letter_waits_for_its_open_claim() {
    const KEEP: &str = "SELECT keyway_receipts('{keep,a,kept,6,7}')";
    for (end, receipts) in [("COMMIT", &["a7", "kept7"][..]), ("ROLLBACK", &[])] {
        let schema = Schema::create(Postgres::shared());
        let handler = schema.session();
        handler
            .query("SET idle_in_transaction_session_timeout = '1h'")
            .unwrap();
        handler
            .query("BEGIN; SELECT keyway_receipts('{claim,a,7}')")
            .unwrap();
        let impatient = format!("SET lock_timeout = '100ms'; {KEEP}");
        schema.session().query(&impatient).unwrap_err();
        handler.query(end).unwrap();
        schema.query(KEEP);
        let rows = schema.query("SELECT log || kafka_offset FROM receipts ORDER BY 1");
        assert_eq!(rows, receipts);
    }
}
