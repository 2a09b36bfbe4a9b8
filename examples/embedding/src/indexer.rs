//! An indexer whose store owns the offsets. One transaction adds documents and moves their partition's offset, so each record
//! is indexed exactly once, whatever the group has committed.

use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use anyhow::Context as _;
use keyway::causality::TopicId;
use keyway::hooks::Preparation;
use keyway::{Builder, Failure, Ordering, Reason, Record};
use rusqlite::{Connection, OptionalExtension as _};

const SCHEMA: &str = "CREATE TABLE IF NOT EXISTS documents (body BLOB);
    CREATE TABLE IF NOT EXISTS offsets (log TEXT PRIMARY KEY, next INTEGER NOT NULL)";

pub(crate) fn configure(builder: Builder, database: Connection) -> anyhow::Result<Builder> {
    database.execute_batch(SCHEMA)?;
    let index = Arc::new(Index(Mutex::new(database)));
    let prepared = Arc::clone(&index);
    Ok(builder
        .external_offsets()
        .prepare(move |_, preparation| {
            let index = Arc::clone(&prepared);
            preparation.spawn(move |preparation| {
                preparation.seek(index.start_of(preparation).map_err(Reason::of)?)
            });
        })
        .batch_handler(move |records: Vec<Record>| {
            index.add(&records).map_err(Failure::unavailable)
        })
        // One offset can stand for a partition only in this order.
        .ordering(Ordering::Partition)
        .batch_same_lane(true)
        .batch_max(1_000)
        .concurrency(1))
}

struct Index(Mutex<Connection>);

impl Index {
    fn lock(&self) -> MutexGuard<'_, Connection> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn start_of(&self, preparation: &Preparation) -> anyhow::Result<i64> {
        let partition = preparation.partition();
        let stored = next_offset(
            &self.lock(),
            &log_name(preparation.topic_id(), partition.partition)?,
        )?;
        let log_start = || preparation.log_range(partition).map(|log| log.start);
        Ok(match (stored, preparation.committed()) {
            // Retention may have deleted the transaction markers between the two. A restored store needs a new group, since it may
            // lack records there.
            (Some(stored), Some(committed)) if stored < committed => Some(log_start()?)
                .filter(|start| (stored..=committed).contains(start))
                .unwrap_or(stored),
            (Some(stored), _) => stored,
            (None, _) => log_start()?,
        })
    }

    fn add(&self, records: &[Record]) -> anyhow::Result<()> {
        let mut database = self.lock();
        let transaction = database.transaction()?;
        for run in records.chunk_by(|one, next| one.assignment() == next.assignment()) {
            let log = log_name(run[0].topic_id(), run[0].partition())?;
            let mut next = next_offset(&transaction, &log)?.unwrap_or(0);
            let mut insert = transaction.prepare("INSERT INTO documents VALUES (?)")?;
            for record in run {
                // The partition's former owner may have added a late batch.
                if record.offset() >= next {
                    insert.execute([record.value()])?;
                    next = record.offset() + 1;
                }
            }
            transaction.execute("REPLACE INTO offsets VALUES (?, ?)", (log, next))?;
        }
        Ok(transaction.commit()?)
    }
}

/// A recreated topic has a new id, and so is read from its start.
fn log_name(topic: Option<TopicId>, partition: i32) -> anyhow::Result<String> {
    Ok(format!(
        "{}/{partition}",
        topic.context("the topic's id is unknown")?
    ))
}

fn next_offset(database: &Connection, log: &str) -> rusqlite::Result<Option<i64>> {
    database
        .query_row("SELECT next FROM offsets WHERE log = ?", [log], |row| {
            row.get(0)
        })
        .optional()
}
