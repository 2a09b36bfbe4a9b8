//! Reports records that retention deleted before the group had processed them. They can't be recovered.
//! With `auto.offset.reset=error` the member stops instead.

use std::collections::HashMap;
use std::ops::Range;
use std::time::Duration;

use keyway_core::{DeletedRecords, PartitionSlot};
use keyway_offsets::{HoleMap, Offset, Progress};

use super::Partitions;
use crate::api::errors::stop::StopReason;
use crate::base::metrics;
use crate::base::runbook;
use crate::cluster::jobs::restore::ResolvedStart;
use crate::config::resolved::OffsetResets;
use crate::member::context::Context;
use crate::status::snapshot::{Trouble, TroubleKind};

/// The hole maps of partitions whose fetch offset is out of range, kept until the partitions restart. These maps are
/// newer than the committed ones.
#[derive(Debug, Default)]
pub(super) struct OutOfRangeMaps(HashMap<PartitionSlot, Progress>);

/// The incomplete offsets below the log start offset.
#[derive(Debug, PartialEq, Eq)]
struct DeletedRange {
    first: i64,
    last: i64,
    /// How many of the offsets from `first` to `last` were incomplete.
    count: u64,
}

impl DeletedRange {
    fn of(map: &HoleMap, log_start: Offset) -> Option<Self> {
        let holes = map.holes().iter();
        let holes = holes.map(|hole| (hole.first.get(), hole.last.get()));
        let unread = (map.highest().saturating_add(1), i64::MAX);
        let below = holes.chain([unread]).filter_map(|(first, last)| {
            let last = last.min(log_start.get() - 1);
            let count = last.abs_diff(first) + 1;
            (first <= last).then_some(Self { first, last, count })
        });
        below.reduce(Self::merge)
    }

    /// Like [`DeletedRange::of`], with an estimate for deferred keys: their records are taken to be evenly spread.
    fn with_key_offsets(progress: &Progress, log_start: Offset) -> Option<Self> {
        let end = progress.map().highest().saturating_add(1);
        let overtaken = progress
            .key_offsets()
            .iter()
            .filter(|key| key.offset < log_start);
        let of_keys = overtaken.map(|key| {
            let (first, last) = (key.offset.get(), end.min(log_start.get()) - 1);
            let fraction = (last - first + 1) as f64 / (end - first) as f64;
            let count = ((key.remaining as f64 * fraction).round() as u64).max(1);
            Self { first, last, count }
        });
        of_keys
            .chain(Self::of(progress.map(), log_start))
            .reduce(Self::merge)
    }

    fn merge(self, other: Self) -> Self {
        Self {
            first: self.first.min(other.first),
            last: self.last.max(other.last),
            count: self.count.saturating_add(other.count),
        }
    }
}

impl OutOfRangeMaps {
    pub(super) fn insert(&mut self, slot: PartitionSlot, map: Progress) {
        self.0.insert(slot, map);
    }

    pub(super) fn remove(&mut self, slot: PartitionSlot) -> Option<Progress> {
        self.0.remove(&slot)
    }
}

impl Partitions {
    /// Reports the incomplete records below the offset at which an assignment starts.
    ///
    /// # Errors
    /// If there are any, and `auto.offset.reset` is `error`.
    pub(crate) fn report_deleted(
        &mut self,
        cx: &mut Context,
        slot: PartitionSlot,
        found: &ResolvedStart,
    ) -> Result<(), StopReason> {
        let (newer, restored) = (self.out_of_range.remove(slot), &found.restored);
        // Without a commit, either the topic was recreated or the group has not chosen its start offset yet.
        let Some(committed) = restored.committed else {
            return Ok(());
        };
        let progress = newer.or_else(|| restored.progress.clone());
        let progress = progress.unwrap_or_else(|| HoleMap::caught_up(committed).into());
        if let Some(deleted) = DeletedRange::with_key_offsets(&progress, restored.start) {
            self.check_deleted(cx, slot, committed..restored.start)?;
            deleted.report(cx, slot);
        }
        // The core counts the records of deferred keys.
        if let Some(deleted) = DeletedRange::of(progress.map(), restored.start) {
            metrics::series(metrics::OFFSETS_DELETED, &[]).add(deleted.count as f64);
        }
        Ok(())
    }

    /// Like [`Partitions::report_deleted`], for the unread records of deferred keys.
    pub(crate) fn report_deleted_unread(
        &self,
        cx: &mut Context,
        slot: PartitionSlot,
        deleted: &DeletedRecords,
    ) -> Result<(), StopReason> {
        let stored = cx
            .slots
            .epoch(slot)
            .and_then(|epoch| cx.owned.stored(slot, epoch));
        let committed = stored
            .and_then(|stored| Offset::new(stored.offset))
            .unwrap_or(deleted.offsets.first);
        self.check_deleted(cx, slot, committed..deleted.offsets.last.next())?;
        let deleted = DeletedRange {
            first: deleted.offsets.first.get(),
            last: deleted.offsets.last.get(),
            count: deleted.records,
        };
        deleted.report(cx, slot);
        Ok(())
    }

    fn check_deleted(
        &self,
        cx: &Context,
        slot: PartitionSlot,
        deleted: Range<Offset>,
    ) -> Result<(), StopReason> {
        if self.resets == OffsetResets::Always {
            return Ok(());
        }
        Err(StopReason::PositionsDiscardedUnread {
            partition: cx.slots.partition(slot).clone(),
            committed: deleted.start.get(),
            log_start: deleted.end.get(),
        })
    }
}

impl DeletedRange {
    fn report(self, cx: &mut Context, slot: PartitionSlot) {
        let Self { first, last, count } = self;
        let partition = cx.slots.partition(slot);
        tracing::warn!(
            topic = &*partition.topic,
            %partition,
            first,
            last,
            offsets = count,
            runbook = runbook::RECORDS_DELETED,
            "records were deleted before they were processed: continuing at the start of the log"
        );
        let text = format!(
            "{partition}: {count} unprocessed offsets from {first} to {last} were deleted from the log"
        );
        let trouble =
            Trouble::new(TroubleKind::RecordsDeleted, Duration::ZERO).at(partition, first);
        cx.record_incident(trouble.with_error(&text));
        cx.record_event("records_deleted", text);
    }
}

#[cfg(test)]
mod tests {
    use keyway_offsets::OffsetRange;

    use super::*;

    fn offset(offset: i64) -> Offset {
        Offset::new(offset).expect("not negative")
    }

    #[test]
    fn holes_and_unread_offsets_count_as_deleted() {
        let hole = |first, last| OffsetRange {
            first: offset(first),
            last: offset(last),
        };
        let map =
            HoleMap::new(offset(10), 30, [hole(10, 10), hole(20, 24)]).expect("a valid hole map");
        let deleted = |start| {
            let deleted = DeletedRange::of(&map, offset(start))?;
            Some((deleted.first, deleted.last, deleted.count))
        };
        assert_eq!(deleted(0), None);
        assert_eq!(deleted(10), None);
        assert_eq!(deleted(15), Some((10, 10, 1)));
        assert_eq!(deleted(22), Some((10, 21, 3)));
        assert_eq!(deleted(31), Some((10, 24, 6)));
        assert_eq!(deleted(40), Some((10, 39, 15)));
        let caught_up = HoleMap::caught_up(offset(100));
        assert_eq!(DeletedRange::of(&caught_up, offset(100)), None);
        let all = DeletedRange::of(&caught_up, offset(800)).expect("700 offsets");
        assert_eq!((all.first, all.last, all.count), (100, 799, 700));
    }
}
