//! Finds records whose database transactions keep conflicting.
//!
//! A conflict only postpones its record, so the core sees no failure. Time decides, and not a count: on a busy row, each healthy
//! record conflicts about ten times. Nothing here changes when a record runs.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use keyway_core::{
    Epoch, FailureCause, LaneSnapshot, PartitionSlot, Pushback, TaskRef, Timestamp, Verdict,
    WorkerReport,
};
use keyway_offsets::Offset;

use crate::api::record::Message;
use crate::base::log_limit::{LineKind, log};
use crate::base::runbook;
use crate::config::resolved::Settings;
use crate::member::context::Context;
use crate::status::snapshot::{Trouble, TroubleKind};

/// A record that has only conflicted for this long is stuck, unless its route's `stuck_after` is shorter.
const MAX_STUCK_AFTER: Duration = Duration::from_secs(60);

/// A record is forgotten this long after its last conflict. No report names one that is shed, or done on a pinned worker.
const FORGET_AFTER: Duration = Duration::from_secs(60);

const ERROR: &str = "its database transaction keeps conflicting with others (SQLSTATE 40001), which uses no attempt";

/// The records whose latest call has conflicted.
pub(crate) struct Conflicts {
    /// For each route.
    stuck_after: Vec<Duration>,
    records: BTreeMap<(PartitionSlot, Offset), Streak>,
}

/// The consecutive conflicts of one record.
struct Streak {
    epoch: Epoch,
    first_at: Timestamp,
    last_at: Timestamp,
    is_stuck: bool,
    key: Option<Arc<str>>,
}

impl Conflicts {
    pub(super) fn new(settings: &Settings) -> Self {
        let routes = settings.routes.iter();
        Self {
            stuck_after: routes
                .map(|route| route.stuck_after.min(MAX_STUCK_AFTER))
                .collect(),
            records: BTreeMap::new(),
        }
    }

    pub(super) fn on_report(
        &mut self,
        report: &WorkerReport<Message>,
        cx: &Context,
        now: Timestamp,
    ) {
        let mut lanes = BTreeSet::new();
        for result in &report.finished {
            let at = &result.at;
            match &result.verdict {
                Verdict::Failed {
                    payload,
                    cause: FailureCause::Pushback(Pushback::Conflict),
                    ..
                } => {
                    // In a batch, a key's later records conflict with its first.
                    if lanes.insert(at.lane) && !cx.shared.is_assignment_over(at.slot, at.epoch) {
                        self.on_conflict(
                            at,
                            payload,
                            self.stuck_after[report.route.index()],
                            cx,
                            now,
                        );
                    }
                }
                Verdict::Returned { .. } => {}
                _ => drop(self.records.remove(&(at.slot, at.offset))),
            }
        }
    }

    fn on_conflict(
        &mut self,
        at: &TaskRef,
        message: &Message,
        stuck_after: Duration,
        cx: &Context,
        now: Timestamp,
    ) {
        let new = || Streak {
            epoch: at.epoch,
            first_at: now,
            last_at: now,
            is_stuck: false,
            key: None,
        };
        let streak = self.records.entry((at.slot, at.offset)).or_insert_with(new);
        if streak.epoch != at.epoch {
            *streak = new();
        }
        streak.last_at = now;
        if streak.is_stuck || now.since(streak.first_at) < stuck_after {
            return;
        }
        streak.is_stuck = true;
        streak.key = message.logged_key(&cx.shared).map(Into::into);
        let (partition, offset) = (cx.slots.partition(at.slot), at.offset.get());
        let position = Some((partition.partition, offset));
        let limiter = cx.shared.log_limiter();
        log!(
            limiter.should_log_record(LineKind::Failed, &partition.topic, position, ERROR, now),
            warn,
            topic = &*partition.topic,
            %partition,
            offset,
            key = streak.key.as_deref(),
            runbook = runbook::A_KEY_FAILS,
            "a key is stuck: {ERROR}"
        );
    }

    pub(super) fn forget_old(&mut self, now: Timestamp) {
        self.records
            .retain(|_, streak| now.since(streak.last_at) < FORGET_AFTER);
    }

    fn stuck(&self) -> impl Iterator<Item = (&(PartitionSlot, Offset), &Streak)> {
        self.records.iter().filter(|(_, streak)| streak.is_stuck)
    }

    pub(crate) fn stuck_records(&self) -> impl Iterator<Item = (PartitionSlot, Offset)> {
        self.stuck().map(|(record, _)| *record)
    }

    /// Adds the stuck records to the failing keys of `lanes`, and returns their problems. The scan of the lanes must have been
    /// given [`Self::stuck_records`]: it finds those that still block a lane.
    pub(crate) fn add_failing_keys(
        &self,
        lanes: &mut LaneSnapshot,
        cx: &Context,
        now: Timestamp,
    ) -> Vec<Trouble> {
        let mut troubles = Vec::new();
        for (&(slot, offset), streak) in self.stuck() {
            let behind = lanes.behind_hanging.get(&(slot, offset));
            let Some((&behind, part)) = behind.zip(lanes.partitions.get_mut(slot.index())) else {
                continue;
            };
            // A record that has also failed is listed already.
            if cx.shared.is_assignment_over(slot, streak.epoch) || part.failing.contains(&offset) {
                continue;
            }
            let since = streak.first_at;
            part.failing.push(offset);
            part.behind_failures += behind;
            part.failing_since = Some(part.failing_since.map_or(since, |first| first.min(since)));
            let trouble = Trouble::new(TroubleKind::KeyFails, now.since(since)).with_error(ERROR);
            troubles.push(Trouble {
                key: streak.key.clone(),
                behind: Some(behind as u64),
                ..trouble.at(cx.slots.partition(slot), offset.get())
            });
        }
        troubles
    }
}
