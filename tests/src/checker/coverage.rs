//! Decodes which records a commit marks complete.

use std::collections::HashMap;
use std::rc::Rc;

use keyway_offsets::{DEFAULT_MAX_WINDOW, HoleMap, Offset, Progress};

use super::{Commit, TopicPartition, lane};
use crate::event_log::{EventLog, Kind};

/// Returns a commit's hole map, or the decode error. It ends at the lowest offset of a deferred key.
pub(super) fn of(offset: Offset, metadata: &[u8]) -> Result<HoleMap, String> {
    progress(offset, metadata).map(|progress| progress.clipped())
}

fn progress(offset: Offset, metadata: &[u8]) -> Result<Progress, String> {
    keyway_rider::read(offset, metadata, DEFAULT_MAX_WINDOW)
        .into_progress()
        .map_err(|error| format!("the committed metadata is not a hole map: {error}"))
}

/// The keys of one partition's records.
type Keys = HashMap<Offset, Option<Vec<u8>>>;

/// Decodes commits exactly, also with deferred keys: it knows each record's key from the events of the whole run.
#[derive(Clone)]
pub(super) struct Decoder(HashMap<TopicPartition, Rc<Keys>>);

/// The records that one commit marks complete.
pub(super) struct Coverage {
    progress: Progress,
    keys: Rc<Keys>,
}

impl Decoder {
    pub(super) fn new(log: &EventLog) -> Self {
        let mut keys = HashMap::<_, Keys>::new();
        for event in log.events.iter().filter(|event| event.kind == Kind::Start) {
            if let Some((partition, offset)) = lane::record(event) {
                keys.entry(partition)
                    .or_default()
                    .insert(offset, event.key.clone());
            }
        }
        Self(
            keys.into_iter()
                .map(|(partition, keys)| (partition, Rc::new(keys)))
                .collect(),
        )
    }

    pub(super) fn decode(
        &self,
        partition: &TopicPartition,
        offset: Offset,
        metadata: &[u8],
    ) -> Result<Coverage, String> {
        Ok(Coverage {
            progress: progress(offset, metadata)?,
            keys: self.0.get(partition).cloned().unwrap_or_default(),
        })
    }

    pub(super) fn of(&self, commit: &Commit) -> Result<Coverage, String> {
        self.decode(&commit.topic_partition, commit.offset, &commit.metadata)
    }
}

impl Coverage {
    pub(super) fn base(&self) -> Offset {
        self.progress.committed()
    }

    pub(super) fn highest_complete(&self) -> i64 {
        self.progress.map().highest_complete()
    }

    /// A record that never started is taken to be deferred if it could be.
    pub(super) fn is_complete(&self, offset: Offset) -> bool {
        match (self.keys.get(&offset), self.progress.key_offsets().first()) {
            (None, Some(lowest)) if offset >= lowest.offset => false,
            (key, _) => self
                .progress
                .is_complete(offset, key.and_then(Option::as_deref)),
        }
    }
}
