//! Replaces committed receipts by ranges of offsets, and reports a database that may have lost writes.

use std::collections::HashMap;
use std::convert::Infallible;
use std::sync::atomic::Ordering;
use std::time::Duration;

use keyway::__private::{
    DATABASE_RESTORED, PrunedRange, commit_ranges, committed_range, fingerprint, group_of_member,
    log_start, ranges_of_member, report_trouble,
};
use keyway::{Engine, Failure, PartitionStatus, TopicId, TroubleKind};
use tokio::time::{Instant, sleep, timeout};

use crate::Receipts;
use crate::executor::{Executor, call, unexpected_result};
use crate::restore::{RESTORED, counter_log};

const SECOND_PRUNER: &str = "two pruners run on one `Receipts` or its clones: call `Receipts::new` for each database and \
                             each engine, with the same name as before";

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
    /// A `Receipts` has one pruner. While a second one runs, neither prunes, and a claim stops the engine.
    ///
    /// A partition that could not be pruned for a minute is reported as [`PruningFails`](keyway::TroubleKind::PruningFails).
    pub async fn prune_forever(&self, mut pool: impl Executor, engine: &Engine) -> Infallible {
        let mut pruner = Pruner::start(self, engine);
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

    /// Each pruner would take the other's database for a restored one.
    pub(crate) fn reject_second_pruner(&self) -> Result<(), Failure> {
        if self.0.pruners.load(Ordering::Relaxed) > 1 {
            return Err(Failure::stop(SECOND_PRUNER));
        }
        Ok(())
    }
}

struct Pruner<'p> {
    receipts: &'p Receipts,
    engine: &'p Engine,
    /// Those of the assigned partitions.
    logs: HashMap<String, Progress>,
    /// How many records the member had completed before this pruner's last write, if it has written.
    completed: Option<u64>,
    /// As of the last response.
    confirmed_history: String,
    is_restored: bool,
}

/// How far a log is pruned.
struct Progress {
    range: Option<PrunedRange>,
    /// The partition's base, highest complete offset and number of holes, when its commit was last given a range.
    position: Option<(i64, i64, u64)>,
    /// The offset at which the last deletion has ended.
    resume_at: i64,
    rescanned_at: Instant,
    pruned_at: Instant,
}

impl Default for Progress {
    fn default() -> Self {
        Self {
            range: None,
            position: None,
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

impl Drop for Pruner<'_> {
    fn drop(&mut self) {
        ranges_of_member(self.engine).end_pruner(self.receipts.id());
        self.receipts.0.pruners.fetch_sub(1, Ordering::Relaxed);
    }
}

impl<'p> Pruner<'p> {
    fn start(receipts: &'p Receipts, engine: &'p Engine) -> Self {
        if receipts.0.pruners.fetch_add(1, Ordering::Relaxed) > 0 {
            tracing::error!("{SECOND_PRUNER}");
        }
        ranges_of_member(engine).start_pruner(receipts.id(), &receipts.0.name);
        Self {
            receipts,
            engine,
            logs: HashMap::new(),
            completed: None,
            confirmed_history: String::new(),
            is_restored: false,
        }
    }

    /// An outdated status is safe: what was ever committed is done.
    async fn prune_all(&mut self, pool: &mut impl Executor) -> Result<(), Failure> {
        let (receipts, status) = (self.receipts, self.engine.status());
        let assigned = Vec::from_iter(status.partitions.iter().filter_map(|it| {
            let topic = it.topic_id?;
            Some((receipts.log(topic, it.partition.partition), topic, it))
        }));
        self.logs = HashMap::from_iter(
            assigned
                .iter()
                .map(|(log, ..)| (log.clone(), self.logs.remove(log).unwrap_or_default())),
        );
        timeout(
            QUERY_TIMEOUT,
            receipts.refresh_owner(pool, group_of_member(&status)),
        )
        .await??;
        receipts.reject_second_pruner()?;
        let (mut result, mut outdated) = (Ok(()), Vec::new());
        for (log, topic, partition) in assigned {
            match self
                .prune(pool, (log, topic), partition, status.completed)
                .await
            {
                Ok(true) => outdated.push(partition.partition.clone()),
                other => result = other.map(drop).and(result),
            }
        }
        // A prune follows its commit, so the last range before a lull would otherwise never be stored.
        if !outdated.is_empty() {
            commit_ranges(self.engine, outdated);
        }
        // A member without partitions does not learn of a confirmation.
        let is_restored = self.is_restored && !status.partitions.is_empty();
        self.report(
            TroubleKind::DatabaseRestored,
            is_restored.then(|| receipts.restore_remedy()),
        );
        result
    }

    /// Prunes one partition. Returns true if its commit should store the newest range, since its records have moved on.
    async fn prune(
        &mut self,
        pool: &mut impl Executor,
        (log, topic): (String, TopicId),
        status: &PartitionStatus,
        completed: u64,
    ) -> Result<bool, Failure> {
        let (receipts, ranges) = (self.receipts, ranges_of_member(self.engine));
        let (partition, committed) = (&status.partition, committed_range(status));
        let keep = receipts.keep_dead_letters(pool, self.engine, partition, &log);
        timeout(QUERY_TIMEOUT, keep).await??;
        let (inherited, generation) = ranges.unchecked(receipts.id(), &receipts.0.name);
        let newest = || receipts.newest().map(|(range, _)| range);
        let progress = self.logs.entry(log.clone()).or_default();
        let mut arguments = vec![
            receipts.0.name.clone(),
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
        arguments.extend(receipts.range_arguments(progress.range.as_ref()));
        arguments.extend(receipts.range_arguments(newest().as_ref()));
        arguments.push(progress.next_start().to_string());
        // The newest range must be younger than each completed record, and than each inherited range.
        let must_write = self.completed != Some(completed) || !inherited.is_empty();
        arguments.push(if must_write {
            counter_log(&log)
        } else {
            String::new()
        });
        arguments.extend(receipts.inherited_arguments(&inherited));

        let result = timeout(QUERY_TIMEOUT, call(pool, "prune", arguments)).await??;
        let [state, history, numbers @ ..] = &result[..] else {
            return Err(unexpected_result());
        };
        let numbers = Vec::from_iter(numbers.iter().map_while(|it| it.parse::<i64>().ok()));
        (progress.pruned_at, progress.resume_at) = (Instant::now(), 0);
        let mut is_outdated = false;
        if let [
            start,
            end,
            confirmed_at,
            resume_at,
            is_new,
            ref counter @ ..,
        ] = numbers[..]
        {
            let range = PrunedRange {
                name: fingerprint(receipts.0.name.as_bytes()),
                topic_id: topic.bytes(),
                partition: partition.partition,
                is_counter: false,
                start,
                end,
                confirmed_at,
                history: history.clone(),
            };
            let written = match *counter {
                [end, ..] => Some(PrunedRange {
                    is_counter: true,
                    start: 0,
                    end,
                    ..range.clone()
                }),
                [] => (is_new == 1 && start < end).then(|| range.clone()),
            };
            let position = Some((status.base, status.highest_complete, status.holes));
            is_outdated = written.is_some() || progress.position != position;
            if let Some(written) = written {
                receipts.set_newest(written);
                self.completed = Some(completed);
            }
            ranges.set_newest(receipts.id(), generation, newest());
            (progress.range, progress.position, progress.resume_at) =
                (Some(range), position, resume_at);
        }
        self.confirmed_history.clone_from(history);
        self.record_restore(state == RESTORED);
        Ok(is_outdated)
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
        report_trouble(self.engine, kind, self.receipts.id(), error);
    }
}
