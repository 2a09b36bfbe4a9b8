//! The restorer: resolves each partition's start offset, hole map and rider before it is assigned.
//!
//! ```text
//!   topics and offsets before joining --+
//!   committed offsets ------------------+--> start_offset::resolve --> Restored, or a metadata error
//!   log range and leader epoch ---------+
//!   topic id ---------------------------+
//! ```
//!
//! A failed request is retried for as long as the assignment lasts. A timeout is never treated as "nothing committed".
//! That includes the topic id: without it, a record that runs again would have another origin.
//! The bad metadata policy applies only to metadata that can't be decoded, or a hole map that does not fit the log.
//!
//! Under an eager protocol librdkafka takes an assignment as a whole, so one missing leader would block every
//! partition. Late partitions are therefore assigned paused, and start when their response arrives.

#[cfg(feature = "serde")]
pub(crate) mod dry_run;
mod epochs;
mod pending_job;
mod pre_join;
mod queries;
mod reset_check;
mod start_offset;
mod topic_ids;

use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

use crossbeam_channel::{Receiver, RecvTimeoutError};
use keyway_core::RiderSource;
use keyway_offsets::Offset;
use keyway_rider::BadMetadata;

pub(crate) use self::epochs::EpochCheck;
use self::pending_job::PendingJob;
use self::pre_join::PreJoinSnapshot;
use self::start_offset::{PartitionOffsets, resolve};
use crate::api::errors::stop::StopReason;
use crate::api::subscription::Subscription;
use crate::base::metrics;
use crate::base::replies::Replies;
use crate::base::runbook;
use crate::cluster::Response;
use crate::cluster::jobs::restore::{PRE_JOIN_ID, ResolvedStart, RestoreJob, RestoreResponse};
use crate::cluster::owned::StoredCommit;
use crate::config::resolved::{MapsWithoutEpoch, OffsetResets, Settings, StartAt};
use crate::kafka::{ClientError, DeniedWhat, GroupClient, TopicId, TopicPartition};

/// Settings for choosing a partition's start offset.
#[derive(Clone, Copy, Debug)]
pub(crate) struct RestorePolicy {
    pub(crate) start: StartAt,
    pub(crate) resets: OffsetResets,
    pub(crate) bad_metadata: BadMetadata,
    pub(crate) maps_without_epoch: Option<MapsWithoutEpoch>,
    pub(crate) max_window: u64,
    /// True for a member with a supplier or a rider state. Any other would answer an unreadable rider with the marker.
    pub(crate) expects_rider: bool,
}

impl RestorePolicy {
    pub(crate) fn of(settings: &Settings) -> Self {
        Self {
            start: settings.start,
            resets: settings.resets,
            bad_metadata: settings.bad_metadata,
            maps_without_epoch: settings.maps_without_epoch,
            max_window: settings.limits.max_window,
            expects_rider: settings.riders.source() != RiderSource::None,
        }
    }
}

/// The timeout of one request, after which it is retried.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(10);

/// The initial and max backoff between two attempts. It doubles each time.
const BACKOFF: (Duration, Duration) = (Duration::from_millis(50), Duration::from_secs(1));

/// How long a committed offset or hole map must stay beyond the log end offset before it is treated as belonging to a
/// different log. A new leader may not know its log end offset yet, and a former one may be cut off from the other brokers.
const LOG_END_GRACE: Duration = Duration::from_secs(2);

/// The thread that resolves start offsets.
pub(crate) struct Restorer {
    pub(crate) group: GroupClient,
    pub(crate) policy: RestorePolicy,
    pub(crate) epoch_check: EpochCheck,
    /// How long to wait for a timed-out commit of the same partitions before fetching their offsets. By then librdkafka
    /// has dropped the commit, unless it found no coordinator, in which case the offset fetch would fail too.
    pub(crate) in_doubt_wait: Duration,
    pub(crate) responses: Replies<Response>,
}

impl Restorer {
    /// Runs the thread until the job sender is dropped.
    pub(crate) fn run(self, jobs: &Receiver<RestoreJob>) {
        let mut pre_join = PreJoinSnapshot::default();
        let mut pending: Vec<PendingJob> = Vec::new();
        loop {
            let wait = pending.iter().map(|job| job.next_attempt_at).min();
            let job = match wait {
                None => jobs.recv().map_err(|_| RecvTimeoutError::Disconnected),
                Some(at) => jobs.recv_deadline(at),
            };
            match job {
                Ok(RestoreJob::ResolveStarts(job)) => pending.push(PendingJob::new(job)),
                Ok(RestoreJob::PreJoin(subscription)) => {
                    match self.take_snapshot(&subscription, jobs) {
                        Some(snapshot) => pre_join = snapshot,
                        None => return,
                    }
                }
                Err(RecvTimeoutError::Timeout) => {}
                Err(RecvTimeoutError::Disconnected) => return,
            }
            pending.retain(|job| !job.job.cancelled.load(Ordering::Relaxed));
            for job in &mut pending {
                if job.next_attempt_at <= Instant::now() {
                    self.attempt(job, &pre_join);
                }
                let restored = job.take_resolved();
                for (_, name, found) in &restored {
                    pre_join.record_assigned(
                        name,
                        found.as_ref().ok().and_then(|found| found.topic_id),
                    );
                }
                let restored = restored.into_iter();
                if !self.send_response(RestoreResponse {
                    id: job.job.id,
                    restored: restored.map(|(slot, _, found)| (slot, found)).collect(),
                    failure: job.failure.take(),
                }) {
                    return;
                }
            }
            pending.retain(|job| !job.unresolved.is_empty() || !job.resolved.is_empty());
        }
    }

    /// Sends a response unless it is empty. Returns false if the member has stopped.
    fn send_response(&self, result: RestoreResponse) -> bool {
        let has_content = !result.restored.is_empty() || result.failure.is_some();
        !has_content || self.responses.send(Response::Restored(result))
    }

    /// Takes the pre-join snapshot, retrying until it succeeds. Returns `None` if the engine has stopped.
    fn take_snapshot(
        &self,
        subscription: &Subscription,
        jobs: &Receiver<RestoreJob>,
    ) -> Option<PreJoinSnapshot> {
        let mut backoff = BACKOFF.0;
        loop {
            let snapshot = match self.policy.start {
                // With `Earliest` no snapshot is needed: every partition without a commit is read from its beginning.
                StartAt::Earliest if self.policy.resets != OffsetResets::Never => {
                    Ok(PreJoinSnapshot::default())
                }
                _ => PreJoinSnapshot::take(&self.group, subscription),
            };
            let (snapshot, failure) = match snapshot {
                Ok(snapshot) => (Some(snapshot), None),
                Err(error) => (None, Some(error)),
            };
            let result = RestoreResponse {
                id: PRE_JOIN_ID,
                restored: Vec::new(),
                failure,
            };
            if !self.responses.send(Response::Restored(result)) {
                return None;
            }
            if snapshot.is_some() {
                return snapshot;
            }
            // The member sends no other job before it has joined.
            match jobs.recv_timeout(backoff) {
                Err(RecvTimeoutError::Disconnected) => return None,
                Err(RecvTimeoutError::Timeout) | Ok(_) => backoff = (backoff * 2).min(BACKOFF.1),
            }
        }
    }

    /// Makes one attempt to resolve the job's remaining partitions.
    fn attempt(&self, job: &mut PendingJob, pre_join: &PreJoinSnapshot) {
        job.next_attempt_at = Instant::now() + job.backoff;
        job.backoff = (job.backoff * 2).min(BACKOFF.1);
        let names: Vec<_> = job
            .unresolved
            .iter()
            .map(|(_, name)| name.clone())
            .collect();
        // A timed-out commit could be stored after the fetch. The partitions would start from the commit before it, and
        // their next commit would move the offsets backwards.
        if job.started_at.elapsed() < self.in_doubt_wait && self.group.has_commit_in_doubt(&names) {
            job.failure = Some(ClientError::commit_in_doubt());
            return;
        }
        let unresolved = std::mem::take(&mut job.unresolved);
        let offsets = self.fetch_offsets(&names, &job.job.truncations, pre_join);
        if let Err(error) = &offsets {
            tracing::warn!(
                %error,
                partitions = names.len(),
                runbook = runbook::RESTORING,
                "could not fetch the committed offsets: retrying"
            );
            job.failure = Some(error.clone());
        }
        let mut offsets = offsets.unwrap_or_default();
        job.missing_topic_partitions = 0;
        let is_grace_over = job.is_cross_checked && job.started_at.elapsed() >= LOG_END_GRACE;
        for (slot, name) in unresolved {
            let entry = offsets.remove(&name);
            job.missing_topic_partitions +=
                usize::from(matches!(&entry, Some(Err(error)) if is_missing(error)));
            let result = match entry {
                Some(Ok(offsets)) => {
                    let result = self.resolve(&name, &offsets, pre_join, is_grace_over);
                    if result.is_none() && !std::mem::replace(&mut job.is_cross_checked, true) {
                        self.group.cross_check_metadata(&name.topic);
                    }
                    result
                }
                Some(Err(error)) => {
                    tracing::debug!(partition = %name, %error, "could not resolve the partition's start offset: retrying");
                    job.failure = Some(error);
                    None
                }
                None => None,
            };
            match result {
                Some(result) => job.resolved.push((slot, name, result)),
                None => job.unresolved.push((slot, name)),
            }
        }
        // A request that used up its timeout needs no further backoff.
        job.next_attempt_at = job.next_attempt_at.max(Instant::now());
    }

    /// Chooses a partition's start offset, and logs and counts discarded metadata. Returns `None` to retry.
    fn resolve(
        &self,
        partition: &TopicPartition,
        offsets: &PartitionOffsets,
        pre_join: &PreJoinSnapshot,
        is_grace_over: bool,
    ) -> Option<Result<ResolvedStart, StopReason>> {
        let resolution = resolve(offsets, &self.policy);
        if resolution.exceeds_log_end && !is_grace_over {
            return None;
        }
        let has_metadata = !offsets.committed.metadata.is_empty();
        let is_from_other_log = has_metadata && resolution.restored.committed.is_none();
        let found = ResolvedStart {
            log_truncated: resolution.truncated_at.is_some(),
            map_discarded: resolution.discarded.is_some() || is_from_other_log,
            skips_backlog: resolution.restored.committed.is_none()
                && resolution.restored.start.get() > offsets.range.start,
            stored: resolution.restored.committed.map(|offset| StoredCommit {
                offset: offset.get(),
                leader_epoch: offsets.committed.leader_epoch,
                // Kafka's strings are UTF-8, so the lossy conversion changes nothing.
                metadata: String::from_utf8_lossy(&offsets.committed.metadata).into_owned(),
            }),
            topic_id: offsets.topic_id.and_then(TopicId::new),
            restored: resolution.restored,
            epoch_bound: resolution.epoch_bound,
            log_end: Offset::new(offsets.range.end),
            forbidden_reset: reset_check::forbidden_reset(offsets, self.policy.resets, pre_join),
        };
        if found.forbidden_reset.is_some() {
            return Some(Ok(found));
        }
        if let Some(from) = resolution.truncated_at {
            tracing::warn!(
                topic = &*partition.topic,
                %partition,
                committed = offsets.committed.offset,
                %from,
                runbook = runbook::LOG_CUT_OFF,
                "the log was truncated, or its topic was recreated: reading from this offset regardless of the \
                 committed one"
            );
        }
        let Some(discarded) = resolution.discarded else {
            return Some(Ok(found));
        };
        let offset = offsets.committed.offset.unwrap_or_default();
        if self.policy.bad_metadata == BadMetadata::Fail {
            return Some(Err(discarded.into_stop_reason(offsets)));
        }
        metrics::count_one(metrics::METADATA_DISCARDED, discarded.reason);
        metrics::count_metadata_loss(&partition.topic, partition.partition, "map_discarded");
        tracing::warn!(
            topic = &*partition.topic,
            %partition,
            offset,
            reason = discarded.reason,
            detail = discarded.detail,
            runbook = runbook::METADATA_DISCARDED,
            "ignoring the offset metadata: records above the committed offset are processed again, including \
             completed ones"
        );
        Some(Ok(found))
    }
}

/// Returns true if a partition can't be resolved until its topic is created.
fn is_missing(error: &ClientError) -> bool {
    matches!(
        error,
        ClientError::Denied {
            what: DeniedWhat::MissingTopic(_),
            ..
        }
    )
}
