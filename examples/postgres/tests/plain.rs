//! The ledger's handler without receipts, as a control.

use deadpool_postgres::Pool;
use keyway::{Failure, Record};
use keyway_postgres::database::{classify, connect};
use keyway_postgres::ledger::add_and_commit;

pub(crate) async fn book(pool: Pool, batch: Vec<Record>) -> Result<(), Failure> {
    let mut client = connect(&pool).await?;
    let tx = client.transaction().await.map_err(classify)?;
    let payments = batch.iter().map(|record| (record.key(), record.value()));
    add_and_commit(tx, payments.collect())
        .await
        .map_err(classify)
}
