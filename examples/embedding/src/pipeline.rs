//! A pipeline that gathers an ordered stream, and keeps each key's latest value in a table.
//!
//! Like a bulk API, its store rejects single rows at random and accepts the later ones. Each key still ends on its newest record.

use std::collections::HashMap;
use std::time::Duration;

use keyway::{Ack, Builder, Failure, Flush, Record, RecordStream};
use rusqlite::Connection;

const MAX_ROWS: usize = 10_000;
const FLUSH_INTERVAL: Duration = Duration::from_millis(100);

/// The store rejects one row in this many.
const ROWS_PER_REJECTION: u32 = 2_000;

pub(crate) fn configure(builder: Builder, database: Connection) -> anyhow::Result<Builder> {
    database
        .execute_batch("CREATE TABLE IF NOT EXISTS latest (key BLOB PRIMARY KEY, value BLOB)")?;
    let (builder, records) = builder
        .retry_delay(Duration::from_millis(10))
        .ordered_stream();
    tokio::spawn(gather(records, database));
    Ok(builder)
}

async fn gather(mut records: RecordStream, mut database: Connection) {
    let (mut rows, mut timer) = (Vec::new(), tokio::time::interval(FLUSH_INTERVAL));
    loop {
        let is_due = tokio::select! {
            () = records.flush_requested() => true,
            _ = timer.tick() => true,
            next = records.recv() => match next {
                Some(row) => {
                    rows.push(row);
                    rows.len() >= MAX_ROWS
                }
                None => return flush(&mut database, rows),
            },
        };
        if is_due && !rows.is_empty() {
            flush(&mut database, std::mem::take(&mut rows));
        }
    }
}

fn flush(database: &mut Connection, rows: Vec<(Record, Ack)>) {
    // Another member may own the cancelled rows by now, and have written newer ones.
    let rows = rows.into_iter().filter(|(record, _)| !record.cancelled());
    let (records, acks): (Vec<_>, Vec<_>) = rows.unzip();
    let flush = Flush::new(acks);
    let results =
        Vec::from_iter(
            records
                .iter()
                .map(|_| match fastrand::u32(..ROWS_PER_REJECTION) {
                    0 => Err(Failure::from("the store rejected this row")),
                    _ => Ok(()),
                }),
        );
    let accepted = records.iter().zip(&results);
    let accepted = accepted.filter_map(|(record, result)| result.is_ok().then_some(record));
    let written = tokio::task::block_in_place(|| upsert(database, accepted));
    flush.finish(written.map(|()| results).map_err(Failure::unavailable));
}

fn upsert<'r>(
    database: &mut Connection,
    rows: impl Iterator<Item = &'r Record>,
) -> rusqlite::Result<()> {
    // Of a key's rows, the last one stays.
    let latest: HashMap<_, _> = rows.map(|record| (record.key(), record.value())).collect();
    let transaction = database.transaction()?;
    for row in latest {
        transaction.execute("REPLACE INTO latest VALUES (?, ?)", row)?;
    }
    transaction.commit()
}
