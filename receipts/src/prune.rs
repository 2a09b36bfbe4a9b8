//! Replaces committed receipts by ranges of offsets, and reports a database that may have lost writes.

use std::convert::Infallible;
use std::sync::Arc;
use std::time::Duration;

use keyway::for_receipts::{committed_range, group_of_member, log_start, report_restore};
use keyway::{Engine, Failure, PartitionStatus};
use tokio::time::{Instant, sleep, timeout};

use crate::Receipts;
use crate::executor::{Executor, call, unexpected_result};
use crate::owner::literal;

const PRUNE_INTERVAL: Duration = Duration::from_secs(1);

/// For a statement, including the wait for a connection.
const QUERY_TIMEOUT: Duration = Duration::from_secs(30);

/// The min time between two warnings.
const WARNING_INTERVAL: Duration = Duration::from_secs(60);

impl Receipts {
    /// Keeps deleting the receipts of records that the engine has committed. Run it in a `select!` with the engine, on an
    /// executor that commits each statement. Errors are logged and retried.
    ///
    /// After a failover or a restore it deletes nothing until you confirm. The engine's status then has the trouble
    /// [`DatabaseRestored`](keyway::TroubleKind::DatabaseRestored), with the steps.
    pub async fn prune_forever(&self, mut pool: impl Executor, engine: &Engine) -> Infallible {
        let (mut next_warning, mut logged_replays) = (Instant::now(), 0);
        let mut left_history = None;
        loop {
            let result = self.prune_all(&mut pool, engine, &mut left_history).await;
            if let (Err(failure), true) = (result, Instant::now() >= next_warning) {
                tracing::warn!("can't prune receipts, will retry: {}", failure.reason());
                next_warning = Instant::now() + WARNING_INTERVAL;
            }
            if self.skipped_replays() > logged_replays {
                logged_replays = self.skipped_replays();
                tracing::info!(
                    total = logged_replays,
                    "skipped replayed dead letters: those of other groups, or second copies"
                );
            }
            sleep(PRUNE_INTERVAL).await;
        }
    }

    /// `left_history` is the confirmed history, while the database has another.
    async fn prune_all(
        &self,
        pool: &mut impl Executor,
        engine: &Engine,
        left_history: &mut Option<String>,
    ) -> Result<(), Failure> {
        let status = engine.status();
        timeout(
            QUERY_TIMEOUT,
            self.refresh_owner(pool, group_of_member(&status)),
        )
        .await??;
        let mut result = Ok(());
        for partition in &status.partitions {
            result = self.prune(pool, partition, left_history).await.and(result);
        }
        // A member without partitions does not learn of a confirmation.
        let is_restored = left_history.is_some() && !status.partitions.is_empty();
        report_restore(
            engine,
            Arc::as_ptr(&self.0).addr(),
            is_restored.then(|| self.remedy()),
        );
        result
    }

    /// An outdated status is safe: what was ever committed is done.
    async fn prune(
        &self,
        pool: &mut impl Executor,
        status: &PartitionStatus,
        left_history: &mut Option<String>,
    ) -> Result<(), Failure> {
        let Some(topic_id) = status.topic_id else {
            return Ok(());
        };
        let (partition, committed) = (&status.partition, committed_range(status));
        let arguments = vec![
            self.0.name.clone(),
            self.log(topic_id, partition.partition),
            format!("{}:{}", partition.topic, partition.partition),
            committed.start.to_string(),
            committed.end.to_string(),
            log_start(status).unwrap_or(0).to_string(),
            left_history.clone().unwrap_or_default(),
        ];
        let result = timeout(QUERY_TIMEOUT, call(pool, "prune", arguments)).await??;
        let [state, confirmed]: [String; 2] = result.try_into().map_err(|_| unexpected_result())?;
        *left_history = (state == "restored").then_some(confirmed);
        Ok(())
    }

    fn remedy(&self) -> String {
        let name = literal(&self.0.name);
        format!(
            "it has failed over or was restored. Stop the group, run the commands that `SELECT receipt_resets({name})` prints, \
             confirm with `SELECT confirm_receipts({name})`, and start the group. After a switchover without loss, only confirm"
        )
    }
}
