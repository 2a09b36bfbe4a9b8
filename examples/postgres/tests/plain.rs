//! The ledger's handler without receipts, as a control.

use std::convert::Infallible;
use std::time::Duration;

use deadpool_postgres::Pool;
use keyway::{Engine, Failure, Record};
use keyway_postgres::database::{CALL_TIMEOUT, classify, connect};
use keyway_postgres::ledger::add_and_commit;
use tokio_postgres::types::ToSql;

pub(crate) async fn book(pool: Pool, batch: Vec<Record>) -> Result<(), Failure> {
    let mut client = connect(&pool).await?;
    let tx = client.transaction().await.map_err(classify)?;
    let payments = batch.iter().map(|record| (record.key(), record.value()));
    add_and_commit(tx, payments.collect())
        .await
        .map_err(classify)
}

/// Keeps the floors at the committed offsets, as a pruner does. The tests wait for them.
pub(crate) async fn raise_floors(name: &str, pool: &Pool, engine: &Engine) -> Infallible {
    const RAISE: &str = "INSERT INTO floors VALUES ($1, $2)
        ON CONFLICT (log) DO UPDATE SET floor = greatest(floors.floor, excluded.floor)";
    loop {
        tokio::time::sleep(Duration::from_secs(1)).await;
        for status in &engine.status().partitions {
            if let (Some(topic), Some(committed)) = (status.topic_id, status.committed)
                && let Ok(client) = connect(pool).await
            {
                let log = format!("{name}/{topic}/{}", status.partition.partition);
                // The next round repeats a statement that fails or hangs.
                let parameters: [&(dyn ToSql + Sync); 2] = [&log, &committed];
                _ = tokio::time::timeout(CALL_TIMEOUT, client.execute(RAISE, &parameters)).await;
            }
        }
    }
}
