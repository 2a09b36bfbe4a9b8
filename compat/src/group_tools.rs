//! Uses the additions of the release at commit `6c1cb27` for tools that look at a group from outside, and send records.

use std::ops::{ControlFlow, Range};

use keyway::group::{Commit, Group, GroupError, Rewrite, Rights, Sender, Transaction};
use keyway::{Output, TopicPartition};

/// Returns the logs of the matching topics' partitions in which the group has no commit.
pub fn unread(
    group: &Group,
    pattern: &str,
) -> Result<Vec<(TopicPartition, Range<i64>)>, GroupError> {
    let topics: Vec<String> = group.topics_matching(pattern)?;
    let mut partitions = group.all_partitions()?;
    partitions.retain(|place| topics.iter().any(|topic| **topic == *place.topic));
    let commits = group.commits_of(&partitions)?.into_iter();
    let new: Vec<_> = commits
        .filter_map(|(place, commit)| matches!(commit, Ok(None)).then_some(place))
        .collect();
    let logs = group.log_ranges(&new)?.into_iter();
    Ok(logs
        .filter_map(|(place, log)| Some((place, log.ok()?)))
        .collect())
}

/// Copies the records of these ranges to a topic.
pub fn copy(
    group: &Group,
    ranges: &[(TopicPartition, Range<i64>)],
    to: &str,
) -> Result<(), GroupError> {
    let mut copies = Vec::new();
    group.read_ranges(ranges, |record| {
        copies.extend(Output::copy_of(record, to));
        ControlFlow::Continue(())
    })?;
    let mut sender: Sender = group.sender()?;
    copies.iter().try_for_each(|copy| sender.send(copy))?;
    sender.flush()
}

/// Returns true if the group is new, and may copy records of this size to a topic. Needs a real broker.
pub fn may_begin(group: &Group, to: &str, bytes: u64) -> Result<bool, GroupError> {
    let Rights { read, .. } = group.rights()?;
    let write = group.topic_rights(to)?.and_then(|rights| rights.write);
    let fits = group
        .max_message_bytes(to)?
        .is_none_or(|most| bytes <= most);
    let is_new = group.all_groups()?.iter().all(|name| name != group.id());
    Ok(is_new && fits && read.zip(write) == Some((true, true)))
}

/// Places a new group at a time, and notes that in a topic, in one transaction. Needs a real broker.
pub fn begin_at(
    group: &Group,
    partitions: &[TopicPartition],
    millis: i64,
) -> Result<(), GroupError> {
    group.ensure_stopped_or_new()?;
    let mut changes = Vec::new();
    for (partition, offset) in group.offsets_at(partitions, millis)? {
        if let Ok(Some(offset)) = offset {
            changes.push(Rewrite {
                offset,
                ..Rewrite::text(partition, Commit::NONE, String::new())
            });
        }
    }
    let mut transaction: Transaction<'_> = group.transaction("billing-tools")?;
    transaction.send(&Output::to("audit").value(millis.to_string()))?;
    transaction.commit(&changes)
}
