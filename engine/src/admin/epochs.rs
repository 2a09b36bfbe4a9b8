//! Finds the commits that lack a leader epoch which a member would have committed.
//!
//! A member commits the newest leader epoch of the records that it has read. MirrorMaker 2 commits none, and neither does a
//! member on a broker without epochs. Only the log tells the two apart. Both the broker and a record must show an epoch: a
//! broker reports one also for a log in a format that has none, and one without epochs may return what the producer wrote.

use std::collections::{BTreeMap, HashMap};
use std::ops::ControlFlow;

use super::{Commit, Group, GroupError};
use crate::kafka::TopicPartition;

impl Group {
    /// Returns the current leader epoch of each partition whose commit has none, although the log's records have them.
    ///
    /// A [compact](crate::MapFormat::Compact) hole map in such a commit was copied from another cluster, and members discard it.
    /// So don't add an epoch to that map, and don't write a new one without. Reads one record of each topic with such a commit.
    ///
    /// # Errors
    /// As [`Group::read`].
    pub fn missing_epochs<'c>(
        &self,
        commits: impl IntoIterator<Item = (&'c TopicPartition, &'c Commit)>,
    ) -> Result<BTreeMap<TopicPartition, i32>, GroupError> {
        let offsets: HashMap<_, _> = commits
            .into_iter()
            .filter(|(_, commit)| commit.leader_epoch.is_none())
            .map(|(partition, commit)| (partition.clone(), commit.offset))
            .collect();
        let mut missing = BTreeMap::new();
        if offsets.is_empty() {
            return Ok(missing);
        }
        let mut has_epochs = HashMap::new();
        for (partition, end) in self.log_ends(&Vec::from_iter(offsets.keys().cloned()))? {
            let end = end.map_err(|error| self.error_for("the log end offset", error))?;
            let Some(epoch) = end.leader_epoch else {
                continue;
            };
            if !has_epochs.contains_key(&partition.topic) {
                self.read(&[(partition.clone(), offsets[&partition])], |record| {
                    let has_epoch = record.message.native().leader_epoch().is_some();
                    has_epochs.insert(partition.topic.clone(), has_epoch);
                    ControlFlow::Break(())
                })?;
            }
            missing.insert(partition, epoch);
        }
        missing.retain(|partition, _| has_epochs.get(&partition.topic) == Some(&true));
        Ok(missing)
    }
}
