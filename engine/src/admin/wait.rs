//! Waits until a group has completed records, by polling its commits. The members take no part.

mod position;

use std::collections::{BTreeSet, HashMap};
use std::ops::ControlFlow;
use std::time::{Duration, Instant};
use std::{slice, thread};

use keyway_offsets::{Bound, Offset};
use keyway_rider::bound_of;

pub(crate) use self::position::Position;
use super::{Group, GroupError};
use crate::api::context::RecordId;
use crate::api::record::Record;
use crate::kafka::{ClientError, TopicId, TopicPartition};

/// The first and the max interval between polls. It doubles each time.
const POLL_INTERVAL: (Duration, Duration) = (Duration::from_millis(10), Duration::from_millis(200));

const SUBJECT: &str = "the group's position";

impl Group {
    /// Waits until the group has committed that a record is done, even if earlier ones of its partition are stuck. Use it to read
    /// your own writes, or in tests.
    ///
    /// *Done* means that the record will not run: it was handled, skipped, given up or deleted, or the group's offset was set
    /// beyond it. Behind a [deferred key](crate::Builder::defer_keys) this reads the record, to find its key. Without the ACL for
    /// that, it waits until the deferred key has passed the record.
    ///
    /// With [external offsets](crate::Builder::external_offsets), a commit from before the member's seek proves nothing: check your
    /// store instead.
    ///
    /// Blocks, and checks at least once. A check that has begun can exceed `within` by the timeouts of its requests.
    ///
    /// # Errors
    /// [`GroupError::Behind`] after `within`. Another error if the partition does not exist, or a request is rejected.
    #[doc(alias = "read_your_writes")]
    pub fn wait_for_record(&self, record: &RecordId, within: Duration) -> Result<(), GroupError> {
        let partition = TopicPartition::new(record.topic.as_str(), record.partition);
        // A producer that gets no acknowledgements reports negative offsets.
        let offset = Offset::new(record.offset).ok_or(GroupError::NegativeOffset(record.offset))?;
        let mut read = None;
        poll_until_empty(vec![partition.clone()], within, |behind| {
            for (_, position) in self.positions(slice::from_ref(&partition))? {
                let position = position?;
                if read.is_none() && position.depends_on_key(offset) {
                    read = Some(self.record_at(&partition, record.offset)?);
                }
                if position.is_done(offset, read.as_ref().and_then(Option::as_ref)) {
                    behind.clear();
                }
            }
            Ok(())
        })
    }

    /// Waits until all records below these offsets are [done](Self::wait_for_record). Pass the offsets of
    /// [`log_ends`](Self::log_ends) to wait for all that has been written so far.
    ///
    /// # Errors
    /// As [`wait_for_record`](Self::wait_for_record).
    pub fn wait_for_offsets(
        &self,
        ends: &[(TopicPartition, i64)],
        within: Duration,
    ) -> Result<(), GroupError> {
        let mut targets = OffsetTargets::new(ends);
        poll_until_empty(targets.behind(), within, |behind| {
            let result = targets.poll(self);
            *behind = targets.behind();
            result
        })
    }

    /// Returns `None` if the record may not be read, or the offset has none.
    fn record_at(
        &self,
        partition: &TopicPartition,
        offset: i64,
    ) -> Result<Option<Record>, GroupError> {
        let mut found = None;
        let range = (partition.clone(), offset..offset.saturating_add(1));
        let result = self.read_ranges(&[range], |record| {
            found = (record.offset() == offset).then(|| record.clone());
            ControlFlow::Break(())
        });
        match result {
            Err(error @ GroupError::NoAnswer { .. }) => Err(error),
            _ => Ok(found),
        }
    }

    fn positions(&self, partitions: &[TopicPartition]) -> Result<Positions, GroupError> {
        let commits = self.commits_of(partitions)?;
        // Logs only grow, so a commit that exceeds a later log end belongs to another log.
        let logs = self.log_ranges(partitions);
        if !logs
            .as_ref()
            .is_ok_and(|logs| logs.iter().all(|(_, log)| log.is_ok()))
        {
            self.reject_missing(partitions)?;
        }
        let (mut logs, mut ids) = (HashMap::<_, _>::from_iter(logs?), HashMap::new());
        let positions = commits.into_iter().map(|(partition, commit)| {
            let log = logs
                .remove(&partition)
                .unwrap_or_else(|| Err(ClientError::timed_out()));
            let position = commit.and_then(|commit| {
                let mut id = None;
                if commit
                    .as_ref()
                    .and_then(|commit| bound_of(&commit.metadata))
                    == Some(Bound::TopicId)
                {
                    let fetch = || self.topic_id(&partition.topic).ok()?.map(TopicId::bytes);
                    id = *ids.entry(partition.topic.clone()).or_insert_with(fetch);
                }
                Ok(Position::new(&partition, id, commit.as_ref(), log?))
            });
            (
                partition,
                position.map_err(|error| self.error_for(SUBJECT, error)),
            )
        });
        Ok(positions.collect())
    }

    /// A partition that does not exist looks like one without a leader.
    fn reject_missing(&self, partitions: &[TopicPartition]) -> Result<(), GroupError> {
        let mut existing = BTreeSet::new();
        for topic in BTreeSet::from_iter(partitions.iter().map(|partition| &partition.topic)) {
            existing.extend(self.partitions_of(topic)?);
        }
        match partitions
            .iter()
            .find(|partition| !existing.contains(partition))
        {
            Some(missing) => Err(GroupError::NoSuchPartition(missing.clone())),
            None => Ok(()),
        }
    }
}

type Positions = Vec<(TopicPartition, Result<Position, GroupError>)>;

/// The offsets that a group has yet to reach. It changes whenever the group gets closer to one.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct OffsetTargets(HashMap<TopicPartition, Target>);

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
struct Target {
    end: i64,
    /// As of the last poll.
    distance: Option<u64>,
}

impl OffsetTargets {
    /// Of several offsets for one partition, the highest counts.
    pub fn new(ends: &[(TopicPartition, i64)]) -> Self {
        let mut targets = HashMap::<_, Target>::new();
        for (partition, end) in ends {
            let target = targets.entry(partition.clone()).or_default();
            target.end = target.end.max(*end);
        }
        Self(targets)
    }

    /// Returns the partitions that are behind, sorted.
    pub fn behind(&self) -> Vec<TopicPartition> {
        let mut behind = Vec::from_iter(self.0.keys().cloned());
        behind.sort_unstable();
        behind
    }

    /// Reads the group's commits once. An error of one partition does not affect the others.
    pub fn poll(&mut self, group: &Group) -> Result<(), GroupError> {
        let mut result = Ok(());
        for (partition, position) in group.positions(&self.behind())? {
            match (position, self.0.get_mut(&partition)) {
                (Ok(position), Some(target)) => {
                    target.distance = Some(position.distance_to(target.end));
                }
                (position, _) => result = result.and(position.map(drop)),
            }
        }
        self.0.retain(|_, target| target.distance != Some(0));
        result
    }
}

/// Calls `poll` until it has removed all partitions. Requests that time out are repeated.
fn poll_until_empty(
    mut behind: Vec<TopicPartition>,
    within: Duration,
    mut poll: impl FnMut(&mut Vec<TopicPartition>) -> Result<(), GroupError>,
) -> Result<(), GroupError> {
    let (start, mut interval) = (Instant::now(), POLL_INTERVAL.0);
    loop {
        let last_error = match poll(&mut behind) {
            Ok(()) if behind.is_empty() => return Ok(()),
            Ok(()) => None,
            Err(error @ GroupError::NoAnswer { .. }) => Some(Box::new(error)),
            Err(error) => return Err(error),
        };
        let Some(remaining) = within.checked_sub(start.elapsed()) else {
            return Err(GroupError::Behind {
                partitions: behind,
                within,
                last_error,
            });
        };
        thread::sleep(interval.min(remaining));
        interval = POLL_INTERVAL.1.min(2 * interval);
    }
}
