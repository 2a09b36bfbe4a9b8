//! `keyway-receipts` for a handler without outputs, on this example's pool.

use std::convert::Infallible;
use std::iter::zip;
use std::sync::Arc;
use std::time::Duration;

use deadpool_postgres::{Pool, Transaction};
use keyway::{Engine, Failure, Record};
use keyway_receipts::Claim;
pub use keyway_receipts::SCHEMA;
use keyway_receipts::deadpool_postgres_0_15::prune_forever;
use tokio::sync::OnceCell;

use crate::database::{classify, connect};

const INSTALL_RETRY_DELAY: Duration = Duration::from_secs(1);

/// The receipts of one consumer group.
#[derive(Clone)]
pub struct Receipts {
    receipts: keyway_receipts::Receipts,
    installed: Arc<OnceCell<()>>,
}

impl Receipts {
    /// Returns the receipts of this group.
    pub fn new(group: &str) -> Self {
        Self {
            receipts: keyway_receipts::Receipts::new(group),
            installed: Arc::default(),
        }
    }

    /// Installs or upgrades the schema, once.
    pub(crate) async fn install(&self, pool: &Pool) -> Result<(), Failure> {
        let install = || async {
            connect(pool)
                .await?
                .batch_execute(SCHEMA)
                .await
                .map_err(classify)
        };
        self.installed.get_or_try_init(install).await.copied()
    }

    /// Inserts the records' receipts. Returns the records that this transaction must apply, in their order.
    pub async fn claim<'r>(
        &self,
        mut tx: &Transaction<'_>,
        records: &'r [Record],
    ) -> Result<Vec<&'r Record>, Failure> {
        let claims = self.receipts.claim_batch(&mut tx, records).await?;
        let new = zip(records, claims).filter(|(_, claim)| *claim == Claim::New);
        Ok(new.map(|(record, _)| record).collect())
    }

    /// Keeps deleting the receipts that the engine has committed. Run it in a `select!` with the engine.
    pub async fn prune_forever(&self, pool: &Pool, engine: &Engine) -> Infallible {
        while let Err(failure) = self.install(pool).await {
            tracing::warn!(
                "can't install the receipts' schema, will retry: {}",
                failure.reason()
            );
            tokio::time::sleep(INSTALL_RETRY_DELAY).await;
        }
        prune_forever(&self.receipts, pool, engine).await
    }
}
