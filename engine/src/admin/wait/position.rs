//! What a commit proves about the records of its partition. Where it leaves a doubt, they are not done.

use std::ops::Range;

use keyway_offsets::{DEFAULT_MAX_WINDOW, HoleMap, Offset, Partition, Progress};

use crate::admin::Commit;
use crate::api::record::Record;
use crate::kafka::TopicPartition;

/// A group's progress in one partition. Deleted records count as complete.
pub(crate) struct Position(Progress);

impl Position {
    /// `log` must have been read after `commit`.
    pub(crate) fn new(
        name: &TopicPartition,
        topic_id: Option<[u8; 16]>,
        commit: Option<&Commit>,
        log: Range<i64>,
    ) -> Self {
        let commit = commit.filter(|commit| commit.offset <= log.end);
        let committed = at(commit.map_or(0, |commit| commit.offset));
        let partition = Partition {
            topic: &name.topic,
            topic_id,
            number: name.partition,
        };
        // A map without a leader epoch may be a copy from another cluster, which the members discard.
        let progress = commit
            .filter(|commit| commit.leader_epoch.is_some())
            .and_then(|commit| {
                keyway_rider::Metadata::decode(
                    Some(&partition),
                    committed,
                    &commit.metadata,
                    DEFAULT_MAX_WINDOW,
                )
                .into_progress()
                .ok()
            })
            .filter(|progress| progress.map().highest() < log.end)
            .unwrap_or_else(|| HoleMap::caught_up(committed).into());
        Self(progress.clip_below(at(log.start)))
    }

    /// Returns true if the record is done unless its key is deferred.
    pub(crate) fn depends_on_key(&self, offset: Offset) -> bool {
        self.0.map().is_complete(offset) && !self.0.clipped().is_complete(offset)
    }

    /// `record` is the one at `offset`, if it has been read.
    pub(crate) fn is_done(&self, offset: Offset, record: Option<&Record>) -> bool {
        if !self.depends_on_key(offset) {
            return self.0.map().is_complete(offset);
        }
        record.is_some_and(|record| {
            let header = |name: &str| record.message.native().last_header(name);
            self.0
                .deferring_record(offset, record.key(), header)
                .is_none()
        })
    }

    /// Returns a number that changes with each completion below `end`, and is zero after the last.
    pub(crate) fn distance_to(&self, end: i64) -> u64 {
        let from = |offset: i64| end.saturating_sub(offset).max(0).unsigned_abs();
        let map = self.0.map();
        let holes = map
            .holes()
            .iter()
            .map(|hole| from(hole.first.get()) - from(hole.last.next().get()));
        let deferred = self
            .0
            .key_offsets()
            .iter()
            .map(|key| from(key.offset.get()));
        holes
            .chain(deferred)
            .fold(from(map.highest() + 1), u64::saturating_add)
    }
}

fn at(offset: i64) -> Offset {
    Offset::new(offset).unwrap_or(Offset::ZERO)
}
