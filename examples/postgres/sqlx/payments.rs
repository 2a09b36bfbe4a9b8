//! Books a payment and publishes an event. A record's key is the account, and its value is the amount in cents, as text.

use std::sync::Arc;

use keyway::{Failure, Outcome, Output, Record};
use keyway_receipts::sqlx_0_9::{classify, connect};
use keyway_receipts::{Claim, Receipts};
use sqlx::{PgConnection, PgPool};

const ADD: &str = "
    INSERT INTO accounts VALUES (convert_from($1, 'UTF8'), convert_from($2, 'UTF8')::bigint)
    ON CONFLICT (account) DO UPDATE SET balance = accounts.balance + excluded.balance";

#[derive(Clone)]
pub(crate) struct Payments {
    pub(crate) pool: PgPool,
    pub(crate) receipts: Receipts,
    /// The topic of the events.
    pub(crate) events: Arc<str>,
}

pub(crate) async fn book(app: Payments, record: Record) -> Result<Outcome, Failure> {
    let mut connection = connect(&app.pool).await?;
    let mut tx = connection.begin().await?;
    if let Claim::Repeat(outcome) = app.receipts.claim(&mut tx, &record).await? {
        return Ok(outcome);
    }
    add_to_balance(&mut tx, &record).await?;
    let event = booked_event(&app, &record);
    let outcome = app.receipts.store(&mut tx, &record, vec![event]).await?;
    tx.commit().await.map_err(classify)?;
    Ok(outcome)
}

pub(crate) async fn book_batch(app: Payments, batch: Vec<Record>) -> Result<Vec<Outcome>, Failure> {
    let mut connection = connect(&app.pool).await?;
    let mut tx = connection.begin().await?;
    let claims = app.receipts.claim_batch(&mut tx, &batch).await?;
    let (mut new, mut outcomes) = (Vec::new(), Vec::new());
    for (record, claim) in batch.iter().zip(claims) {
        outcomes.push(match claim {
            Claim::Repeat(outcome) => outcome,
            Claim::New => {
                let event = booked_event(&app, record);
                new.push((record, [event.clone()]));
                event.into()
            }
        });
    }
    // Batches that lock their accounts in the same order can't deadlock.
    new.sort_by_key(|(record, _)| record.key());
    for (record, _) in &new {
        add_to_balance(&mut tx, record).await?;
    }
    app.receipts.store_batch(&mut tx, &new).await?;
    tx.commit().await.map_err(classify)?;
    Ok(outcomes)
}

pub(crate) async fn add_to_balance(tx: &mut PgConnection, record: &Record) -> Result<(), Failure> {
    let add = sqlx::query(ADD).bind(record.key()).bind(record.value());
    add.execute(tx).await.map(drop).map_err(classify)
}

pub(crate) fn booked_event(app: &Payments, record: &Record) -> Output {
    let cents = record.value().unwrap_or_default();
    Output::to(app.events.clone()).key_of(record).value(cents)
}
