//! The receipts that users of release 0.1.5 have copied, for rolling upgrades and as the benchmark's baseline.

use std::collections::HashSet;
use std::convert::Infallible;
use std::iter::zip;
use std::sync::Arc;
use std::time::Duration;

use deadpool_postgres::{Pool, Transaction};
use keyway::causality::TopicId;
use keyway::{Engine, Failure, PartitionStatus, Record};
use tokio::time::{sleep, timeout};
use tokio_postgres::Error;

use keyway_postgres::database::{CALL_TIMEOUT, classify, connect};

/// The tables and functions, with those of the ledger.
pub(crate) const SCHEMA: &str = include_str!("../../../compat/stored/0.1.5/postgres-schema.sql");

const PRUNE_INTERVAL: Duration = Duration::from_secs(1);

const NO_TOPIC_ID: &str = "receipts need the topic's id, and the brokers reported none: \
                           check that they run Kafka 2.8 or later, then restart";

/// The receipts of one consumer group.
#[derive(Clone)]
pub(crate) struct Receipts {
    group: Arc<str>,
}

impl Receipts {
    /// Returns the receipts of this group.
    pub(crate) fn new(group: &str) -> Self {
        let group = group.into();
        Self { group }
    }

    /// A recreated topic reuses its name and offsets, but not its id.
    fn log(&self, topic: TopicId, partition: i32) -> String {
        format!("{}/{topic}/{partition}", self.group)
    }

    /// Inserts the records' receipts. Returns the records that this transaction must apply, in their order.
    pub(crate) async fn claim<'r>(
        &self,
        tx: &Transaction<'_>,
        records: &'r [Record],
    ) -> Result<Vec<&'r Record>, Failure> {
        let log = |record: &Record| Some(self.log(record.topic_id()?, record.partition()));
        let logs: Option<Vec<_>> = records.iter().map(log).collect();
        let logs = logs.ok_or_else(|| Failure::stop(NO_TOPIC_ID))?;
        let offsets: Vec<_> = records.iter().map(Record::offset).collect();
        let claimed = insert_receipts(tx, &logs, &offsets)
            .await
            .map_err(classify)?;
        Ok(zip(records, claimed)
            .filter_map(|(record, is_new)| is_new.then_some(record))
            .collect())
    }

    /// Keeps deleting the receipts below the engine's committed offsets. Run it in a `select!` with the engine.
    pub(crate) async fn prune_forever(&self, pool: &Pool, engine: &Engine) -> Infallible {
        loop {
            sleep(PRUNE_INTERVAL).await;
            let mut last_failure = None;
            for partition in &engine.status().partitions {
                last_failure = self.prune(pool, partition).await.err().or(last_failure);
            }
            if let Some(failure) = last_failure {
                tracing::warn!("can't prune receipts, will retry: {}", failure.reason());
            }
        }
    }

    /// An outdated status is safe: all records below an offset that was ever committed are done.
    async fn prune(&self, pool: &Pool, status: &PartitionStatus) -> Result<(), Failure> {
        if let (Some(topic), Some(committed)) = (status.topic_id, status.committed) {
            let log = self.log(topic, status.partition.partition);
            let (client, prune) = (connect(pool).await?, "SELECT prune($1, $2)");
            timeout(CALL_TIMEOUT, client.execute(prune, &[&log, &committed])).await??;
        }
        Ok(())
    }
}

/// Returns for each position whether it is new.
async fn insert_receipts(
    tx: &Transaction<'_>,
    logs: &[String],
    offsets: &[i64],
) -> Result<Vec<bool>, Error> {
    // This is cheaper for the server than a batch of one.
    if let ([log], [offset]) = (logs, offsets) {
        let claim = tx.prepare_cached("SELECT claim($1, $2)").await?;
        return Ok(vec![tx.query_one(&claim, &[log, offset]).await?.get(0)]);
    }
    let claim = tx.prepare_cached("SELECT * FROM claim_batch($1, $2)");
    let rows = tx.query(&claim.await?, &[&logs, &offsets]).await?;
    let new: HashSet<(&str, i64)> = rows.iter().map(|row| (row.get(0), row.get(1))).collect();
    let is_new = zip(logs, offsets).map(|(log, offset)| new.contains(&(log.as_str(), *offset)));
    Ok(is_new.collect())
}

pub(crate) async fn book(
    (pool, receipts): (Pool, Receipts),
    batch: Vec<Record>,
) -> Result<(), Failure> {
    let mut client = connect(&pool).await?;
    let tx = client.transaction().await.map_err(classify)?;
    let claimed = receipts.claim(&tx, &batch).await?;
    let payments = claimed.iter().map(|record| (record.key(), record.value()));
    keyway_postgres::ledger::add_and_commit(tx, payments.collect())
        .await
        .map_err(classify)
}
