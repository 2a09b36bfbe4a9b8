//! Keeps each key's latest value. The write is idempotent, so it needs no receipt.

use deadpool_postgres::Pool;
use keyway::{Builder, Failure, Record};
use tokio_postgres::types::Type;

use crate::database::{classify, configure, connect};

const UPSERT: &str = "INSERT INTO profiles (id, profile) VALUES ($1, $2)
                      ON CONFLICT (id) DO UPDATE SET profile = excluded.profile";

async fn save(pool: Pool, record: Record) -> Result<(), Failure> {
    let client = connect(&pool).await?;
    let (id, profile) = (record.key(), record.value());
    // An unnamed statement passes any pooler.
    let result = client
        .execute_typed(UPSERT, &[(&id, Type::BYTEA), (&profile, Type::BYTEA)])
        .await;
    result.map(drop).map_err(classify)
}

/// Writes to the table `profiles (id bytea PRIMARY KEY, profile bytea)`.
pub fn service(builder: Builder, pool: Pool) -> Builder {
    configure(builder).async_handler_with(pool, save)
}
