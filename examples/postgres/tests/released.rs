//! Today's handlers and pruner on the databases that earlier releases left, which are in `compat/stored/`.

use std::collections::BTreeMap;
use std::iter::zip;
use std::sync::mpsc;
use std::time::Duration;

use keyway::rdkafka::message::{Header, OwnedHeaders};
use keyway::rdkafka::producer::{BaseProducer, BaseRecord, Producer};
use keyway::{ClientConfig, Failure, Ordering, Outcome, Output, Record};
use keyway_examples::Cluster;
use keyway_postgres::database::configure;
use keyway_postgres::receipts::Receipts;
use keyway_postgres::{ledger, outbox};
use keyway_receipts::deadpool_postgres_0_15::prune_forever;
use keyway_tests::postgres::Postgres;
use serde_json::Value;

use crate::TIMEOUT;
use crate::handlers::{BALANCES, set_up, start, until_completed};
use crate::schema::{RUNTIME, SCHEMA_0_1_5, SCHEMA_0_1_6, SCHEMA_0_1_7, SCHEMA_0_1_8, Schema};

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
        let schema = Schema::with_tables(Postgres::shared(), SCHEMA_0_1_5);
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
/// Releases 0.1.6 and 0.1.7 have each read the first six.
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

/// `replays` is the file that has the payments' headers.
fn produce_payments(cluster: &Cluster, payments: &[(&str, Option<&str>)], replays: &str) {
    let mut client = ClientConfig::new();
    client.set("bootstrap.servers", cluster.bootstrap());
    let producer: BaseProducer = client.create().unwrap();
    for (offset, (account, replay)) in payments.iter().copied().enumerate() {
        let cents = (1 << offset).to_string();
        let mut record = BaseRecord::to(cluster.topic()).key(account).payload(&cents);
        if let Some(name) = replay {
            let mut lines = replays.lines().map(|it| it.parse::<Value>().unwrap());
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
    assert_outputs_are_returned(SCHEMA_0_1_6, ROWS_0_1_6, TOPIC_ID_0_1_6);
}

fn assert_outputs_are_returned(tables: &str, rows: &str, stored_topic_id: &str) {
    for batch_max in [1, 16] {
        let cluster = Cluster::in_process("payments", 1).unwrap();
        produce_payments(&cluster, &PAYMENTS_0_1_6, REPLAYS);
        let topic_id = u128::from_be_bytes(cluster.topic_id().unwrap().bytes());
        let schema = Schema::with_tables(Postgres::shared(), tables);
        schema.query(&rows.replace(stored_topic_id, &format!("{topic_id:032x}")));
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

// ---- 0.1.7 ----

const ROWS_0_1_7: &str = include_str!("../../../compat/stored/0.1.7/postgres-rows.sql");
const DEAD_LETTERS: &str = include_str!("../../../compat/stored/0.1.7/dead-letters.jsonl");

/// The id that the topic has in [`ROWS_0_1_7`].
const TOPIC_ID_0_1_7: &str = "5f880eb222764987bb406efbf176c05d";

/// The time of the confirmation in [`ROWS_0_1_7`], in microseconds since 1970.
const CONFIRMED_AT: i64 = 1_799_083_231_803_402;

#[test]
fn receipts_of_0_1_7_return_their_outputs() {
    assert_outputs_are_returned(SCHEMA_0_1_7, ROWS_0_1_7, TOPIC_ID_0_1_7);
}

/// Both replays are of one record. Without its mark the first would be applied, and the second skipped as a copy.
#[test]
fn replay_of_0_1_7_that_had_outputs_is_skipped() {
    let (cluster, schema) = set_up();
    let payments = [
        ("marked", Some("headers: had outputs")),
        ("unmarked", Some("headers: other cluster")),
    ];
    produce_payments(&cluster, &payments, DEAD_LETTERS);
    let state = (schema.pool(schema.server.port()), Receipts::new("ledger"));
    let engine = start(&cluster, "ledger", |builder| {
        configure(builder)
            .async_handler_with(state, ledger::book_one)
            .ordering(Ordering::Partition)
    });
    until_completed(&engine, 2);
    assert_eq!(schema.query(BALANCES), ["unmarked=2"]);
}

// ---- 0.1.8 ----

/// 0.1.8 has other functions than 0.1.7, which write the same rows.
#[test]
fn receipts_of_0_1_8_return_their_outputs() {
    assert_outputs_are_returned(SCHEMA_0_1_8, ROWS_0_1_7, TOPIC_ID_0_1_7);
}

/// A member of 0.1.8 that runs through the upgrade sends the progress counter and the confirmation that it has seen last.
#[test]
fn member_of_0_1_8_still_detects_restores() {
    let schema = Schema::with_tables(Postgres::shared(), SCHEMA_0_1_8);
    schema.query(ROWS_0_1_7);
    // The rows come from another server, and `confirm_receipts` would replace the stored confirmation.
    schema.query("UPDATE receipt_names SET history = receipts_history()");
    schema.query(keyway_receipts::SCHEMA);
    let (log, age_ms) = (
        format!("ledger/{TOPIC_ID_0_1_7}/0.progress"),
        TIMEOUT.as_millis(),
    );
    for (counter, confirmed_at, is_restored) in [
        (1, CONFIRMED_AT, false),
        (2, CONFIRMED_AT, true),
        (2, CONFIRMED_AT - 1, false),
    ] {
        let request = format!("is_restored,ledger,{log},0,{counter},{confirmed_at},{age_ms}");
        assert_eq!(
            schema.query(&format!("SELECT unnest(keyway_receipts('{{{request}}}'))")),
            [is_restored.to_string()],
            "{request}"
        );
    }
}
