//! Change data capture: keeps an SQLite table equal to a source table, from a topic of Debezium's change events in Avro.
//!
//! ```sh
//! cargo run -p keyway-registry --example cdc -- BROKERS REGISTRY_URL TOPIC GROUP DATABASE_FILE
//! ```
//!
//! The changes of one row have one key, so they are applied in order while other rows proceed. After a crash the changes since
//! the last commit are applied again, in order. Upserts and deletes are idempotent, so the table ends up the same.

use std::error::Error;
use std::sync::{Arc, Mutex, PoisonError};

use keyway::{ClientConfig, Failure, Keyway, Record, Route};
use keyway_registry::{Avro, Codec, Registry};
use rusqlite::Connection;
use serde::Deserialize;

#[derive(Deserialize)]
struct Key {
    id: i64,
}

/// Debezium's envelope. Its other fields are skipped.
#[derive(Deserialize)]
struct Change {
    /// Null in a delete event.
    after: Option<Account>,
}

#[derive(Deserialize)]
struct Account {
    owner: Option<String>,
    /// A decimal. As text it is exact at any precision.
    balance: String,
}

struct Sink {
    keys: Codec<Key, Avro>,
    changes: Codec<Change, Avro>,
    database: Mutex<Connection>,
}

async fn apply(sink: Arc<Sink>, record: Record) -> Result<(), Failure> {
    let Key { id } = sink.keys.key(&record).await?;
    // A tombstone follows each delete event. After compaction it may be all that is left of the row.
    let change = sink.changes.value_or_null(&record).await?;
    let write = move || {
        let database = sink.database.lock().unwrap_or_else(PoisonError::into_inner);
        match change.and_then(|change| change.after) {
            Some(row) => database.execute(
                "INSERT OR REPLACE INTO accounts VALUES (?, ?, ?)",
                (id, row.owner, row.balance),
            ),
            None => database.execute("DELETE FROM accounts WHERE id = ?", [id]),
        }
    };
    tokio::task::spawn_blocking(write).await??;
    Ok(())
}

fn main() -> Result<(), Box<dyn Error>> {
    let arguments = Vec::from_iter(std::env::args().skip(1));
    let [brokers, registry, topic, group, file] = arguments.as_slice() else {
        return Err("usage: cdc BROKERS REGISTRY_URL TOPIC GROUP DATABASE_FILE".into());
    };
    let database = Connection::open(file)?;
    database.execute_batch(
        "PRAGMA journal_mode = WAL;
         CREATE TABLE IF NOT EXISTS accounts (id INTEGER PRIMARY KEY, owner TEXT, balance TEXT NOT NULL)",
    )?;
    let registry = Registry::new(registry)?;
    let sink = Sink {
        keys: registry.avro(),
        changes: registry.avro(),
        database: Mutex::new(database),
    };
    let mut client = ClientConfig::new();
    // After a crash, the group waits this long for the dead member.
    client
        .set("bootstrap.servers", brokers)
        .set("session.timeout.ms", "10000");
    let engine = Keyway::builder(client)
        .group(group)
        .topics([topic])
        .route(Route::async_handler_with(Arc::new(sink), apply))
        .build()?
        .start()?;
    engine.wait()?;
    Ok(())
}
