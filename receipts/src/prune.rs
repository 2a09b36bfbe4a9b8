//! Replaces committed receipts by ranges of offsets, and reports a database that may have lost writes.

use std::collections::HashMap;
use std::convert::Infallible;
use std::sync::Arc;
use std::time::Duration;

use keyway::for_receipts::{
    DATABASE_RESTORED, committed_range, group_of_member, log_start, report_trouble,
};
use keyway::{Engine, Failure, PartitionStatus, TroubleKind};
use tokio::time::{Instant, sleep, timeout};

use crate::Receipts;
use crate::executor::{Executor, call, unexpected_result};
use crate::restore::{OLD_SCHEMA, SeenRange};

const PRUNE_INTERVAL: Duration = Duration::from_secs(1);

/// For a statement, including the wait for a connection.
const QUERY_TIMEOUT: Duration = Duration::from_secs(30);

/// The min time between two warnings.
const WARNING_INTERVAL: Duration = Duration::from_secs(60);

/// How long a partition may fail to be pruned before the status shows it.
const TROUBLE_AFTER: Duration = Duration::from_secs(60);

/// How often a deletion covers its whole range, in which a former owner may have left a receipt. That is slow beside an old snapshot.
const RESCAN_INTERVAL: Duration = Duration::from_secs(30);

impl Receipts {
    /// Keeps deleting the receipts of records that the engine has committed. Run it in a `select!` with the engine, on an
    /// executor that commits each statement. Errors are logged and retried. If that executor is serializable, a busy
    /// partition is not pruned.
    ///
    /// After a failover or a restore it deletes nothing until you confirm. It logs an error, and the status has the trouble
    /// [`DatabaseRestored`](keyway::TroubleKind::DatabaseRestored), with the steps.
    ///
    /// A partition that could not be pruned for a minute is reported as [`PruningFails`](keyway::TroubleKind::PruningFails).
    pub async fn prune_forever(&self, mut pool: impl Executor, engine: &Engine) -> Infallible {
        let mut pruner = Pruner {
            receipts: self,
            engine,
            logs: HashMap::new(),
            latest_range: SeenRange::default(),
            completed: 0,
            confirmed_history: String::new(),
            is_restored: false,
            has_old_schema: false,
        };
        let (mut next_warning, mut logged_replays) = (Instant::now(), 0);
        loop {
            let failure = pruner.prune_all(&mut pool).await.err();
            let is_overdue = pruner
                .logs
                .values()
                .any(|log| log.pruned_at.elapsed() >= TROUBLE_AFTER);
            let overdue = failure.as_ref().filter(|_| is_overdue);
            pruner.report(
                TroubleKind::PruningFails,
                overdue.map(|it| it.reason().to_string()),
            );
            if let Some(failure) = failure.filter(|_| Instant::now() >= next_warning) {
                tracing::warn!("can't prune receipts, will retry: {}", failure.reason());
                next_warning = Instant::now() + WARNING_INTERVAL;
            }
            if self.skipped_replays() > logged_replays {
                logged_replays = self.skipped_replays();
                tracing::info!(
                    total = logged_replays,
                    "skipped replayed dead letters: those of other groups, or applied before"
                );
            }
            sleep(PRUNE_INTERVAL).await;
        }
    }
}

struct Pruner<'p> {
    receipts: &'p Receipts,
    engine: &'p Engine,
    /// Those of the assigned partitions.
    logs: HashMap<String, Progress>,
    /// Not that of `receipts`, which may have another pruner for another database.
    latest_range: SeenRange,
    /// How many records the member had completed before that range was written.
    completed: u64,
    /// As of the last response.
    confirmed_history: String,
    is_restored: bool,
    has_old_schema: bool,
}

/// How far a log is pruned.
struct Progress {
    range: SeenRange,
    /// The offset at which the last deletion has ended.
    resume_at: i64,
    rescanned_at: Instant,
    pruned_at: Instant,
}

impl Default for Progress {
    fn default() -> Self {
        Self {
            range: SeenRange::default(),
            resume_at: 0,
            rescanned_at: Instant::now(),
            pruned_at: Instant::now(),
        }
    }
}

impl Progress {
    /// Returns the offset at which the next deletion starts.
    fn next_start(&mut self) -> i64 {
        if self.rescanned_at.elapsed() < RESCAN_INTERVAL {
            return self.resume_at;
        }
        self.rescanned_at = Instant::now();
        0
    }
}

impl Pruner<'_> {
    /// An outdated status is safe: what was ever committed is done.
    async fn prune_all(&mut self, pool: &mut impl Executor) -> Result<(), Failure> {
        let (receipts, status) = (self.receipts, self.engine.status());
        let assigned = Vec::from_iter(
            status
                .partitions
                .iter()
                .filter_map(|it| Some((receipts.log(it.topic_id?, it.partition.partition), it))),
        );
        self.logs = HashMap::from_iter(
            assigned
                .iter()
                .map(|(log, _)| (log.clone(), self.logs.remove(log).unwrap_or_default())),
        );
        let owner = timeout(
            QUERY_TIMEOUT,
            receipts.refresh_owner(pool, group_of_member(&status)),
        )
        .await??;
        self.record_schema(owner.has_old_schema);
        let mut result = Ok(());
        for (log, partition) in assigned {
            result = self
                .prune(pool, log, partition, status.completed)
                .await
                .and(result);
        }
        // A member without partitions does not learn of a confirmation.
        let is_restored = self.is_restored && !status.partitions.is_empty();
        self.report(
            TroubleKind::DatabaseRestored,
            is_restored.then(|| receipts.restore_remedy()),
        );
        result
    }

    async fn prune(
        &mut self,
        pool: &mut impl Executor,
        log: String,
        status: &PartitionStatus,
        completed: u64,
    ) -> Result<(), Failure> {
        let (partition, committed) = (&status.partition, committed_range(status));
        let (progress, latest) = (
            self.logs.entry(log.clone()).or_default(),
            &mut self.latest_range,
        );
        let mut arguments = vec![
            self.receipts.0.name.clone(),
            log.clone(),
            format!("{}:{}", partition.topic, partition.partition),
            committed.start.to_string(),
            committed.end.to_string(),
            log_start(status).unwrap_or(0).to_string(),
            // The history that the member has left, so that a failback is seen.
            if self.is_restored {
                self.confirmed_history.clone()
            } else {
                String::new()
            },
        ];
        // The schema of 0.1.6 ignores these, and returns no numbers.
        arguments.extend(progress.range.arguments());
        arguments.extend(latest.arguments());
        arguments.push(progress.next_start().to_string());
        let counter_log = format!("{log}.progress");
        if completed != self.completed {
            arguments.push(counter_log.clone());
        }
        let result = timeout(QUERY_TIMEOUT, call(pool, "prune", arguments)).await??;
        let [state, history, numbers @ ..] = &result[..] else {
            return Err(unexpected_result());
        };
        let numbers = Vec::from_iter(numbers.iter().map_while(|it| it.parse::<i64>().ok()));
        (progress.pruned_at, progress.resume_at) = (Instant::now(), 0);
        if let [
            start,
            end,
            confirmed_at,
            resume_at,
            is_new,
            ref counter @ ..,
        ] = numbers[..]
        {
            let range = SeenRange {
                log,
                start,
                end,
                confirmed_at,
                seen_at: Some(std::time::Instant::now()),
            };
            let written = match *counter {
                [end, ..] => SeenRange {
                    log: counter_log,
                    start: 0,
                    end,
                    ..range
                },
                [] => range.clone(),
            };
            let is_new = is_new == 1 || !counter.is_empty();
            if !written.is_empty() && (is_new || latest.is_empty()) {
                latest.clone_from(&written);
                self.receipts.set_latest_range(written);
                if is_new {
                    self.completed = completed;
                }
            }
            (progress.range, progress.resume_at) = (range, resume_at);
        }
        self.confirmed_history.clone_from(history);
        self.record_restore(state == "restored");
        Ok(())
    }

    fn record_schema(&mut self, is_old: bool) {
        if is_old && !self.has_old_schema {
            tracing::warn!("{OLD_SCHEMA}");
            // This is a backup from before the upgrade. It can't check ranges, so the next prune marks it as a failback.
            if !self.confirmed_history.is_empty() {
                self.record_restore(true);
                self.receipts.set_latest_range(SeenRange::default());
                self.latest_range = SeenRange::default();
                self.logs.clear();
            }
        }
        self.has_old_schema = is_old;
    }

    fn record_restore(&mut self, is_restored: bool) {
        match (
            std::mem::replace(&mut self.is_restored, is_restored),
            is_restored,
        ) {
            (false, true) => tracing::error!(
                runbook = DATABASE_RESTORED,
                "the database may have lost writes: {}",
                self.receipts.restore_remedy()
            ),
            (true, false) => tracing::info!("the database is confirmed, so pruning resumes"),
            _ => {}
        }
    }

    fn report(&self, kind: TroubleKind, error: Option<String>) {
        report_trouble(
            self.engine,
            kind,
            Arc::as_ptr(&self.receipts.0).addr(),
            error,
        );
    }
}
