//! Connects `keyway-receipts` to tokio-postgres and deadpool.

use deadpool_postgres::{GenericClient, Pool, Transaction};
use keyway::Failure;
use keyway_receipts::Executor;

use crate::database::{classify, connect};

/// Wraps a transaction for claims, or the pool for pruning.
pub struct Adapter<T>(pub T);

impl Executor for Adapter<&Transaction<'_>> {
    async fn query(
        &mut self,
        sql: &'static str,
        parameter: &[String],
    ) -> Result<Vec<String>, Failure> {
        query(self.0, sql, parameter).await
    }
}

impl Executor for Adapter<&Pool> {
    async fn query(
        &mut self,
        sql: &'static str,
        parameter: &[String],
    ) -> Result<Vec<String>, Failure> {
        query(&connect(self.0).await?, sql, parameter).await
    }
}

async fn query(
    client: &impl GenericClient,
    sql: &str,
    parameter: &[String],
) -> Result<Vec<String>, Failure> {
    let statement = client.prepare_cached(sql).await.map_err(classify)?;
    let row = client.query_one(&statement, &[&parameter]).await;
    row.and_then(|row| row.try_get(0)).map_err(classify)
}
