//! Derives the *delivered past* of joining partitions: their highest offsets whose effects have run.
//!
//! Shards have the causes of every record that was received, which in a lagging group are far more. So the stamps are read again,
//! around each commit:
//!
//! ```text
//!   baseline ......... [ WINDOW | committed offset, hole map | WINDOW ] ......... log end
//! ```

use std::ops::{ControlFlow, Range};

use keyway_causal::{CarriesCauses, Causes, CausesView, Channel, GroupPartition, Lineage};
use keyway_offsets::{HoleMap, Offset};

use super::changes::GroupQueries;
use super::reader::{GroupSnapshot, Scope};
use crate::api::errors::group::GroupError;
use crate::api::hooks::{LogReader, Visited};
use crate::api::record::Record;
use crate::base::runbook;
use crate::kafka::{ClientError, TopicPartition};

/// How many offsets are read on either side of a commit. Stamps grow with time, so older records seldom name later causes, and
/// a whole log could take hours.
const WINDOW: i64 = 10_000;

#[derive(Default)]
pub(super) struct Joining {
    pub(super) partitions: Vec<Channel>,
    /// The causes in the group's shards.
    pub(super) received: Causes,
    /// True if the group may have received more than that.
    pub(super) is_frontier_lost: bool,
}

#[derive(Default)]
struct Scan {
    scope: Scope,
    of_complete: Causes,
    of_incomplete: Causes,
    /// True if some complete records were not read.
    is_partial: bool,
    records: u64,
}

/// Returns the causes of complete records in the joining partitions.
pub(super) fn delivered_past(
    joining: &Joining,
    group: &GroupSnapshot,
    scope: Scope,
    map_of: impl Fn(&GroupPartition) -> Option<HoleMap>,
    cluster: &impl GroupQueries,
) -> Result<Causes, ClientError> {
    if joining.partitions.is_empty() {
        return Ok(Causes::new());
    }
    tracing::info!(
        "a topic joins the causal group: reading the stamps around the committed offsets"
    );
    let logs = cluster
        .open_logs()
        .map_err(|error| ClientError::unsupported(&error.to_string()))?;
    let mut scan = Scan {
        scope,
        ..Scan::default()
    };
    for commit in &group.partitions {
        let Some(shard) = commit.shard() else {
            continue;
        };
        let name = TopicPartition::new(commit.topic.as_str(), commit.partition as i32);
        let map = map_of(commit).unwrap_or(HoleMap::caught_up(commit.committed));
        match scan.read(&*logs, &name, shard.baseline, &map) {
            // An open transaction can't hide a complete record.
            Ok(()) | Err(GroupError::Hidden { .. }) => {}
            Err(GroupError::NoAnswer { .. }) => return Err(ClientError::timed_out()),
            Err(_) => scan.is_partial = true,
        }
        if !cluster.report_progress(scan.records) {
            return Err(ClientError::Closed);
        }
        let is_found =
            |channel: &Channel| scan.of_complete.get(*channel) >= joining.received.get(*channel);
        if !joining.is_frontier_lost && joining.partitions.iter().all(is_found) {
            break;
        }
    }
    Ok(scan.delivered(joining))
}

impl Scan {
    fn read(
        &mut self,
        logs: &dyn LogReader,
        name: &TopicPartition,
        baseline: Offset,
        map: &HoleMap,
    ) -> Result<(), GroupError> {
        let log = logs.range(name)?;
        let offsets = Range {
            start: (map.base().get() - WINDOW)
                .max(baseline.get())
                .max(log.start),
            end: map.highest().saturating_add(WINDOW).min(log.end),
        };
        self.is_partial |= offsets.start > baseline.get();
        logs.visit(name, offsets, &mut |visited| {
            if let Visited::Record(record) = visited {
                self.records += 1;
                self.merge(
                    record,
                    Offset::new(record.offset()).is_some_and(|it| map.is_complete(it)),
                );
            }
            ControlFlow::Continue(())
        })
    }

    /// Merges the causes that the record would have waited for.
    fn merge(&mut self, record: &Record, is_complete: bool) -> Option<()> {
        let (message, scope) = (&record.message, self.scope);
        // An unreadable stamp stops the member when it arrives, or was accepted as having no causes.
        let stamp = CausesView::parse(message.causes().ok()??).ok()?;
        let headers = message.raw_headers().filter(|_| scope.follows_lineage);
        let causes = match headers.and_then(|headers| Lineage::find(headers, &stamp).ok()?) {
            Some(lineage) => {
                Vec::from_iter(lineage.ancestors().map(|it| (it.channel, it.position)))
            }
            None => Vec::from_iter(stamp.iter()),
        };
        let past = if is_complete {
            &mut self.of_complete
        } else {
            &mut self.of_incomplete
        };
        for (channel, position) in causes {
            if !scope.is_copartitioned || channel.partition() == record.partition().unsigned_abs() {
                past.merge(channel, position);
            }
        }
        Some(())
    }

    fn delivered(&self, joining: &Joining) -> Causes {
        let (mut delivered, mut unknown) = (Causes::new(), Vec::new());
        for &channel in &joining.partitions {
            let found = self.of_complete.get(channel);
            // Recent records that have run name the partition, and those that wait account for the rest.
            let is_explained = found.is_some() && self.of_incomplete.get(channel) > found;
            let assumed = joining
                .received
                .get(channel)
                .filter(|highest| self.is_partial && !is_explained && Some(*highest) > found);
            unknown.extend(assumed.map(|highest| format!("{channel}@{highest}")));
            if let Some(position) = assumed.or(found) {
                delivered.merge(channel, position);
            }
        }
        if !unknown.is_empty() {
            tracing::warn!(
                partitions = ?unknown,
                runbook = runbook::CAUSAL_DELIVERY,
                "the recent records don't show which effects of these joining partitions have run: assuming all that were received, so \
                 more may be skipped than necessary"
            );
        }
        delivered
    }
}
