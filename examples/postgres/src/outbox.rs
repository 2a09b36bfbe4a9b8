//! The [ledger](crate::ledger) with an event for each payment. With Kafka transactions, each event appears exactly once.

use std::sync::Arc;

use deadpool_postgres::Pool;
use keyway::{Failure, Outcome, Output, Record};
use keyway_receipts::{Claim, Receipts};

use crate::database::{classify, connect};
use crate::ledger::add_and_commit;

/// Books a batch in one transaction, and publishes to the topic `events`.
pub async fn book(
    (pool, receipts, events): (Pool, Receipts, Arc<str>),
    batch: Vec<Record>,
) -> Result<Vec<Outcome>, Failure> {
    let mut client = connect(&pool).await?;
    let mut tx = client.transaction().await.map_err(classify)?;
    let claims = receipts.claim_batch(&mut tx, &batch).await?;
    let (mut new, mut outcomes) = (Vec::new(), Vec::new());
    for (record, claim) in batch.iter().zip(claims) {
        outcomes.push(match claim {
            Claim::Repeat(outcome) => outcome,
            Claim::New => {
                let event = Output::copy_of(record, Arc::clone(&events))?;
                new.push((record, [event.clone()]));
                event.into()
            }
        });
    }
    receipts.store_batch(&mut tx, &new).await?;
    let payments = new.iter().map(|(it, _)| (it.key(), it.value())).collect();
    add_and_commit(tx, payments).await.map_err(classify)?;
    Ok(outcomes)
}
