//! Today's handlers and pruner on the databases that earlier releases left, which are in `compat/stored/`.

use std::collections::BTreeMap;
use std::iter::zip;
use std::sync::mpsc;
use std::time::Duration;

use keyway::rdkafka::message::{Header, OwnedHeaders};
use keyway::rdkafka::producer::{BaseProducer, BaseRecord, Producer};
use keyway::{ClientConfig, Failure, Outcome, Output, Record};
use keyway_examples::Cluster;
use keyway_postgres::database::configure;
use keyway_postgres::receipts::Receipts;
use keyway_postgres::{ledger, outbox};
use keyway_receipts::deadpool_postgres_0_15::prune_forever;
use keyway_tests::postgres::Postgres;
use serde_json::Value;

use crate::TIMEOUT;
use crate::handlers::{BALANCES, start, until_completed};
use crate::schema::{RUNTIME, SCHEMA_0_1_6, Schema};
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

// ---- 0.1.6 ----

const ROWS_0_1_6: &str = include_str!("../../../compat/stored/0.1.6/postgres-rows.sql");
const REPLAYS: &str = include_str!("../../../compat/stored/0.1.6/replays.jsonl");

/// The id that the topic has in [`ROWS_0_1_6`].
const TOPIC_ID_0_1_6: &str = "2ae0cd2c5ebf484aba59255fe1b42756";

/// Each payment's account, and its name in [`REPLAYS`] if it is a replay. The amount is 2 to the power of its offset.
/// The release has read the first six.
const PAYMENTS_0_1_6: [(&str, Option<&str>); 10] = [
    ("floor", None),
    ("reset past", None),
    ("range", None),
    ("stuck", None),
    ("receipt", None),
    ("replay", Some("headers: first replay")),
    ("second copy", Some("headers: first replay")),
    ("not ours", Some("headers: another group")),
    ("no topic id", Some("headers: no topic id")),
    ("new", None),
];

/// After the first payment, the group `ledger` got this name and skipped one offset.
const RENAMED_GROUP: &str = "bookkeeping";

fn produce_payments(cluster: &Cluster) {
    let mut client = ClientConfig::new();
    client.set("bootstrap.servers", cluster.bootstrap());
    let producer: BaseProducer = client.create().unwrap();
    for (offset, (account, replay)) in PAYMENTS_0_1_6.into_iter().enumerate() {
        let cents = (1 << offset).to_string();
        let mut record = BaseRecord::to(cluster.topic()).key(account).payload(&cents);
        if let Some(name) = replay {
            let mut lines = REPLAYS.lines().map(|it| it.parse::<Value>().unwrap());
            let line = lines.find(|line| line["name"] == name).unwrap();
            record = record.headers(OwnedHeaders::new().insert(Header {
                key: "keyway.replay",
                value: line["header"].as_str(),
            }));
        }
        producer.send(record).unwrap();
    }
    producer.flush(TIMEOUT).unwrap();
}

/// Returns the outputs that the release has stored for a payment: one with every field, and one with none.
fn stored_outputs(account: &str) -> Vec<Output> {
    let full = Output::to("booked")
        .partition(2)
        .timestamp(1_700_000_000_000);
    let full = full.key(account).value([0, 255]);
    vec![full.header("a", "").null_header("b"), Output::to("ticks")]
}

#[test]
fn receipts_of_0_1_6_return_their_outputs() {
    for batch_max in [1, 16] {
        let cluster = Cluster::in_process("payments", 1).unwrap();
        produce_payments(&cluster);
        let topic_id = u128::from_be_bytes(cluster.topic_id().unwrap().bytes());
        let schema = Schema::with_tables(Postgres::shared(), SCHEMA_0_1_6);
        schema.query(&ROWS_0_1_6.replace(TOPIC_ID_0_1_6, &format!("{topic_id:032x}")));
        // The rows come from another server. Confirming before the upgrade shows that the upgrade is not taken for a restore.
        schema.query("SELECT confirm_receipts('ledger')");
        schema.query(keyway_receipts::SCHEMA);

        let pool = schema.pool(schema.server.port());
        let receipts = keyway_receipts::Receipts::new("ledger");
        let (sender, outputs) = mpsc::channel();
        let state = (pool.clone(), receipts.clone(), "events".into());
        let book = move |state, batch: Vec<Record>| {
            let sender = sender.clone();
            async move {
                let offsets = Vec::from_iter(batch.iter().map(Record::offset));
                let outcomes = outbox::book(state, batch).await?;
                sender.send(Vec::from_iter(zip(offsets, outcomes.clone())))?;
                Ok::<_, Failure>(outcomes)
            }
        };
        let engine = start(&cluster, RENAMED_GROUP, |builder| {
            configure(builder)
                .async_batch_handler_with(state, book)
                .batch_max(batch_max)
                .batch_wait(Duration::from_millis(100))
                .concurrency(1)
        });
        until_completed(&engine, PAYMENTS_0_1_6.len() as u64);
        let outcomes = BTreeMap::from_iter(outputs.try_iter().flatten());
        let stored = |account| Outcome::Send(stored_outputs(account));
        for (offset, expected) in [
            (0, Outcome::Done),
            (2, Outcome::Done),
            (4, stored("receipt")),
            (5, stored("replay")),
            (6, Outcome::Skip),
            (7, Outcome::Skip),
        ] {
            assert_eq!(outcomes[&offset], expected, "offset {offset}");
        }
        assert_eq!(
            schema.query(BALANCES),
            [
                "floor=1",
                "new=512",
                "no topic id=256",
                "range=4",
                "receipt=16",
                "replay=32",
                "reset past=2",
                "stuck=8"
            ]
        );

        let pruner = RUNTIME.spawn(async move { prune_forever(&receipts, &pool, &engine).await });
        schema.until_count(
            "floor FROM floors WHERE log NOT LIKE '%.replayed'",
            PAYMENTS_0_1_6.len(),
        );
        // A replay's receipt is never pruned.
        for (table, rows) in [
            ("receipts", "1"),
            ("receipt_outputs", "0"),
            ("receipt_ranges", "0"),
        ] {
            assert_eq!(
                schema.query(&format!("SELECT count(*) FROM {table}")),
                [rows],
                "{table}"
            );
        }
        pruner.abort();
        RUNTIME.block_on(pruner).unwrap_err();
    }
}
