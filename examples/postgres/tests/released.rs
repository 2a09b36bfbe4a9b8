//! Today's handler and pruner on the database that release 0.1.5 left, which is in `compat/stored/0.1.5/`.

use std::time::Duration;

use keyway_examples::Cluster;
use keyway_postgres::database::configure;
use keyway_postgres::ledger;
use keyway_postgres::receipts::Receipts;
use keyway_tests::postgres::Postgres;

use crate::handlers::{BALANCES, start, until_completed};
use crate::schema::{RUNTIME, Schema};
use crate::v0_1_5::SCHEMA;

const ROWS: &str = include_str!("../../../compat/stored/0.1.5/postgres-rows.sql");

/// The id that the topic has in [`ROWS`].
const TOPIC_ID: &str = "af0adb94626245098664c9022ca050bd";

/// What the release has read. The first two are below the floor, the third was stuck, and the others have receipts.
const PAYMENTS: [(&str, &str); 5] = [("a", "1"), ("b", "2"), ("c", "4"), ("a", "8"), ("d", "ten")];

#[test]
fn receipts_of_0_1_5_prevent_duplicates() {
    for batch_max in [1, 8] {
        let cluster = Cluster::in_process("payments", 1).unwrap();
        cluster.produce_all(PAYMENTS).unwrap();
        cluster.produce_all([("b", "16")]).unwrap();
        // Not with `Display`, whose format is under test.
        let topic_id = u128::from_be_bytes(cluster.topic_id().unwrap().bytes());
        let schema = Schema::with_tables(Postgres::shared(), SCHEMA);
        schema.query(&ROWS.replace(TOPIC_ID, &format!("{topic_id:032x}")));

        let (pool, receipts) = (schema.pool(schema.server.port()), Receipts::new("ledger"));
        let engine = start(&cluster, "ledger", |builder| {
            configure(builder)
                .async_batch_handler_with((pool.clone(), receipts.clone()), ledger::book)
                .batch_max(batch_max)
                .batch_wait(Duration::from_millis(100))
                .concurrency(1)
        });
        until_completed(&engine, 6);
        cluster.produce_all([("e", "11")]).unwrap();
        until_completed(&engine, 7);
        assert_eq!(schema.query(BALANCES), ["a=9", "b=18", "c=4", "e=11"]);
        let rejected = "SELECT convert_from(key, 'UTF8') FROM rejected ORDER BY 1";
        assert_eq!(schema.query(rejected), ["d"]);

        let pruner = RUNTIME.spawn(async move { receipts.prune_forever(&pool, &engine).await });
        schema.until_count("floor FROM floors", 7);
        assert_eq!(schema.query("SELECT count(*) FROM receipts"), ["0"]);
        pruner.abort();
        RUNTIME.block_on(pruner).unwrap_err();
    }
}
