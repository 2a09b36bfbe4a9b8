//! Each variant of the ledger behind one interface, for the fault tests and the benchmark.

use std::convert::Infallible;
use std::sync::Arc;

use deadpool_postgres::Pool;
use keyway::{Builder, Engine, Failure, Outcome, Record};
use keyway_postgres::{database, ledger, outbox, receipts};
use keyway_receipts::{deadpool_postgres_0_15, sqlx_0_9};
use serde::{Deserialize, Serialize};

use crate::payments::{self, Payments};
use crate::plain;

#[derive(Clone, Copy, Debug, PartialEq, Serialize, Deserialize)]
pub(crate) enum Variant {
    /// Without receipts.
    Plain,
    Ledger,
    /// With stored events.
    Outbox,
    /// The same with sqlx.
    Sqlx,
}

pub(crate) struct Service {
    variant: Variant,
    pool: Pool,
    ledger: receipts::Receipts,
    name: String,
    pub(crate) payments: Payments,
}

impl Service {
    /// Call it within a runtime. The pools connect only if they are used.
    pub(crate) fn new(variant: Variant, url: &str, name: &str, events: &str) -> Arc<Self> {
        Arc::new(Self {
            variant,
            pool: database::pool(url.parse().unwrap()).unwrap(),
            ledger: receipts::Receipts::new(name),
            name: name.to_owned(),
            payments: Payments {
                pool: sqlx_0_9::pool(url, 32).unwrap(),
                receipts: keyway_receipts::Receipts::new(name),
                events: events.into(),
            },
        })
    }

    /// Sets the handler. `on_end` gets the number of records that a call has booked, or its failure.
    pub(crate) fn handle(
        self: &Arc<Self>,
        builder: Builder,
        batch_max: usize,
        on_start: fn(),
        on_end: fn(Result<usize, &Failure>),
    ) -> Builder {
        let book = move |service: Arc<Self>, batch| async move {
            on_start();
            let result = service.book(batch, batch_max > 1).await;
            on_end(result.as_ref().map(Vec::len));
            result
        };
        match batch_max {
            1 => builder.async_handler_with(Arc::clone(self), move |service, record| async move {
                book(service, vec![record])
                    .await
                    .map(|mut outcomes| outcomes.remove(0))
            }),
            _ => builder
                .async_batch_handler_with(Arc::clone(self), book)
                .batch_max(batch_max),
        }
    }

    async fn book(
        &self,
        mut batch: Vec<Record>,
        is_batched: bool,
    ) -> Result<Vec<Outcome>, Failure> {
        let (pool, app, count) = (self.pool.clone(), self.payments.clone(), batch.len());
        let done = |()| vec![Outcome::Done; count];
        match self.variant {
            Variant::Plain => plain::book(pool, batch).await.map(done),
            Variant::Ledger => ledger::book((pool, self.ledger.clone()), batch)
                .await
                .map(done),
            Variant::Outbox => outbox::book((pool, app.receipts, app.events), batch).await,
            Variant::Sqlx if is_batched => payments::book_batch(app, batch).await,
            Variant::Sqlx => Ok(vec![payments::book(app, batch.remove(0)).await?]),
        }
    }

    pub(crate) async fn prune_forever(&self, engine: &Engine) -> Infallible {
        let (pool, app) = (&self.pool, &self.payments);
        match self.variant {
            Variant::Plain => plain::raise_floors(&self.name, pool, engine).await,
            Variant::Ledger => self.ledger.prune_forever(pool, engine).await,
            Variant::Outbox => {
                deadpool_postgres_0_15::prune_forever(&app.receipts, pool, engine).await
            }
            Variant::Sqlx => sqlx_0_9::prune_forever(&app.receipts, &app.pool, engine).await,
        }
    }
}
