//! Derives the *delivered past* of joining partitions: their highest offsets whose effects have run.
//!
//! Shards have the causes of every record that was received, which in a lagging group are far more. So the stamps are read again,
//! around each commit:
//!
//! ```text
//!   baseline ......... [ window | committed offset, hole map | window ] ......... log end
//! ```

use std::collections::BTreeMap;
use std::ops::{ControlFlow, Range};

use keyway_causal::{
    CarriesCauses, Causes, CausesView, Channel, GroupPartition, Lineage, Position, Scope,
};
use keyway_offsets::{HoleMap, Offset};

use super::changes::GroupQueries;
use crate::api::errors::group::GroupError;
use crate::api::hooks::{LogReader, Visited};
use crate::api::record::Record;
use crate::base::runbook;
use crate::cluster::jobs::causal::{GroupSnapshot, name_of};
use crate::kafka::{ClientError, TopicPartition};

/// The delivered past of each joining partition that has one.
pub(crate) type DeliveredPast = BTreeMap<Channel, Delivered>;

/// The highest offset of a joining partition whose effects have run.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Delivered {
    Exactly(Position),
    /// The scan was partial and showed nothing, so this is the highest cause that the group has received.
    AtMost(Position),
    /// The scan was partial, and the group has received higher causes. An older record may name one.
    AtLeast(Position),
}

impl Delivered {
    pub(crate) fn position(self) -> Position {
        let (Self::Exactly(position) | Self::AtMost(position) | Self::AtLeast(position)) = self;
        position
    }
}

#[derive(Default)]
pub(super) struct Joining<'a> {
    /// Each has a commit if its topic returns to the group.
    pub(super) partitions: BTreeMap<Channel, Option<&'a GroupPartition>>,
    /// The causes in the group's shards.
    pub(super) received: Causes,
    /// True if the group may have received more than that.
    pub(super) is_frontier_lost: bool,
}

#[derive(Default)]
struct Scan {
    scope: Scope,
    window: i64,
    /// The hole maps of the returning partitions.
    maps: BTreeMap<Channel, HoleMap>,
    of_complete: Causes,
    of_incomplete: Causes,
    /// True if some complete records were not read.
    is_partial: bool,
    records: u64,
}

/// Returns the causes of complete records in the joining partitions.
pub(super) fn delivered_past(
    joining: &Joining<'_>,
    group: &GroupSnapshot,
    scope: Scope,
    map_of: impl Fn(&GroupPartition) -> Option<HoleMap>,
    cluster: &impl GroupQueries,
) -> Result<DeliveredPast, ClientError> {
    if joining.partitions.is_empty() {
        return Ok(DeliveredPast::new());
    }
    let logs = cluster
        .open_logs()
        .map_err(|error| ClientError::unsupported(&error.to_string()))?;
    let log_of = |channel: Channel| logs.range(&group.name_of(channel)?).ok();
    let is_read = |(channel, commit): (&Channel, &Option<&GroupPartition>)| {
        let committed = commit.map(|it| it.committed.get());
        log_of(*channel).is_some_and(|log| committed.unwrap_or(log.start) >= log.end)
    };
    if joining.partitions.iter().all(is_read) {
        return Ok(DeliveredPast::new());
    }
    tracing::info!(
        "a topic joins the causal group: reading the stamps around the committed offsets"
    );
    let maps = joining.partitions.iter();
    let maps = maps.filter_map(|(channel, commit)| Some((*channel, map_of((*commit)?)?)));
    let mut scan = Scan {
        scope,
        maps: maps.collect(),
        window: cluster.scan_window(),
        ..Scan::default()
    };
    for commit in &group.partitions {
        let Some(shard) = commit.shard() else {
            continue;
        };
        let name = name_of(commit);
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
        if !joining.is_frontier_lost && joining.partitions.keys().all(is_found) {
            break;
        }
    }
    scan.warn_of_unchecked_holes(joining, group);
    let channels = joining.partitions.keys();
    let past = channels.filter_map(|&channel| Some((channel, scan.delivered(joining, channel)?)));
    // Causes that retention has deleted can't run late.
    let is_deleted = |(channel, past): &(Channel, Delivered)| {
        joining.partitions[channel].is_none()
            && log_of(*channel).is_some_and(|log| past.position().get() < log.start)
    };
    Ok(past.filter(|it| !is_deleted(it)).collect())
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
            start: (map.base().get() - self.window)
                .max(baseline.get())
                .max(log.start),
            end: map.highest().saturating_add(self.window).min(log.end),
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
        let headers = message.raw_headers();
        let causes = match headers.and_then(|headers| Lineage::find(headers, &stamp).ok()?) {
            Some(lineage) => {
                // An ancestor that its own map shows complete does not run again, and says nothing of the holes below it.
                let open = lineage.ancestors().filter(|it| {
                    let map = self.maps.get(&it.channel);
                    it.is_prefix || !map.is_some_and(|map| map.is_complete(it.position.offset()))
                });
                Vec::from_iter(open.map(|it| (it.channel, it.position)))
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

    /// A returning partition resumes from its hole map, although a record outside the scan may have been the effect of a hole.
    fn warn_of_unchecked_holes(&self, joining: &Joining<'_>, group: &GroupSnapshot) {
        let is_unchecked = |(channel, map): &(&Channel, &HoleMap)| {
            let delivered = self.delivered(joining, **channel);
            self.is_partial
                && map.highest() > map.base().get()
                && delivered.is_none_or(|it| it.position().next() <= map.base())
        };
        let unchecked = self.maps.iter().filter(is_unchecked);
        for partition in unchecked.filter_map(|(channel, _)| group.name_of(*channel)) {
            tracing::warn!(
                topic = &*partition.topic,
                %partition,
                runbook = runbook::CAUSAL_DELIVERY,
                "this partition returns with unfinished records, and only recent records were searched for their effects. If an \
                 older one was such an effect, its cause now runs after it. To rule that out, start a new group"
            );
        }
    }

    fn delivered(&self, joining: &Joining<'_>, channel: Channel) -> Option<Delivered> {
        let found = self.of_complete.get(channel);
        // When a topic leaves, its highest complete offset is copied to other shards for their stamps. That is no record's cause.
        let shard = joining.partitions[&channel].and_then(GroupPartition::shard);
        let copied = shard.and_then(|shard| shard.highest_complete);
        let received = joining.received.get(channel);
        if !self.is_partial || received <= found.max(copied) {
            return found.map(Delivered::Exactly);
        }
        // Recent records that have run name the partition, and those that wait account for the rest.
        if found.is_some() && self.of_incomplete.get(channel) > found {
            found.map(Delivered::AtLeast)
        } else {
            received.map(Delivered::AtMost)
        }
    }
}
