//! Offset commits, with one result for each partition.

use std::collections::HashMap;
use std::time::{Duration, Instant};

use super::queries::{Committed, OMITTED_PARTITION_CODE};
use super::{GroupClient, NotSent, joined};
use crate::kafka::TopicPartition;
use crate::kafka::errors::{ClientError, CommitCode, ErrorCode};
use crate::kafka::native::{CommitReply, Element, Failure, PartitionList};

/// The min timeout for reading offsets back, even if the commit's own timeout has expired. The coordinator has just
/// responded, so it is reachable.
const MIN_READ_BACK_TIMEOUT: Duration = Duration::from_secs(5);

/// One partition's part of a commit request.
#[derive(Clone, Debug)]
pub(crate) struct CommitOffset<'a> {
    pub(crate) tp: TopicPartition,
    /// The next offset to read.
    pub(crate) offset: i64,
    /// The leader epoch of the record before `offset`, where known.
    pub(crate) leader_epoch: Option<i32>,
    /// The offset metadata.
    pub(crate) metadata: &'a str,
}

/// One partition's result in a commit response.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) struct PartitionResult {
    pub(crate) tp: TopicPartition,
    pub(crate) code: CommitCode,
    /// True if a success was inferred from the committed offsets, and is not the coordinator's own response.
    pub(crate) is_inferred: bool,
}

/// The outcome of a commit.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) enum CommitResponse {
    /// Each partition's result, in the order of the request.
    Responded(Vec<PartitionResult>),
    /// The outcome is unknown: the request may still reach a broker, even after later ones. The code is present if
    /// librdkafka gave up, and absent if the caller's timeout expired first.
    TimedOut(Option<ErrorCode>),
    /// This commit was stored, but an older one is still in flight and may overwrite it.
    OlderInDoubt,
    /// The request was never passed to librdkafka and has no effect.
    NotSent(NotSent),
}

impl GroupClient {
    /// Commits these offsets.
    ///
    /// `guard` runs under the group lock, just before the membership is checked and the request is submitted. If it
    /// returns false, nothing is sent. It must not block.
    ///
    /// Commit one request at a time: one that takes longer than `timeout` may still take effect afterwards.
    pub(crate) fn commit(
        &self,
        offsets: &[CommitOffset<'_>],
        timeout: Duration,
        guard: impl FnOnce() -> bool,
    ) -> CommitResponse {
        let list = match list_with(offsets) {
            Ok(list) => list,
            Err(failure) => {
                return CommitResponse::NotSent(NotSent::Refused(ClientError::of(failure)));
            }
        };
        let partitions = offsets.iter().map(|offset| &offset.tp);
        self.commit_list(&list, partitions, timeout, guard)
    }

    /// Commits a prepared list, following the rules of [`GroupClient::commit`].
    pub(in crate::kafka) fn commit_list<'a>(
        &self,
        list: &PartitionList,
        partitions: impl Iterator<Item = &'a TopicPartition>,
        timeout: Duration,
        guard: impl FnOnce() -> bool,
    ) -> CommitResponse {
        // Check for older in-flight commits before sending. If an older response arrived only afterwards, the order in
        // which the two commits were stored would be unknown.
        let has_older = self.has_matching_commit_in_doubt(|_| true);
        let shared = self.shared();
        let submitted = shared.under_lock(guard, |client| match joined(client) {
            None => Err(NotSent::NotAMember),
            Some(_) => client
                .submit_commit(list)
                .map_err(|failure| NotSent::Refused(ClientError::of(failure))),
        });
        let submitted = match submitted {
            Ok(submitted) => submitted,
            Err(why) => return CommitResponse::NotSent(why),
        };
        let Some(reply) = submitted.wait(timeout) else {
            let partitions = partitions.cloned().collect();
            shared.in_doubt.add(submitted, partitions);
            return CommitResponse::TimedOut(None);
        };
        if CommitCode::is_in_doubt(reply.code) {
            return CommitResponse::TimedOut(Some(ErrorCode::of(reply.code)));
        }
        let mut results = results_of(&reply, partitions);
        if results.len() > 1 && CommitCode::may_be_partition_error(reply.code) {
            self.find_stored(list, reply.code, &mut results, Instant::now() + timeout);
        }
        let is_stored = |result: &PartitionResult| result.code == CommitCode::Success;
        if has_older && results.iter().any(is_stored) {
            return CommitResponse::OlderInDoubt;
        }
        CommitResponse::Responded(results)
    }

    /// Returns true if a timed-out commit of any of these partitions may still take effect.
    pub(crate) fn has_commit_in_doubt(&self, partitions: &[TopicPartition]) -> bool {
        self.has_matching_commit_in_doubt(|open| partitions.contains(open))
    }

    fn has_matching_commit_in_doubt(&self, is_wanted: impl Fn(&TopicPartition) -> bool) -> bool {
        let shared = self.shared();
        shared
            .enter()
            .is_ok_and(|_call| shared.in_doubt.any_matching(is_wanted))
    }

    /// Reads the committed offsets back to find out which partitions were stored.
    ///
    /// librdkafka (2.16.0) reports the error of one partition for the successful ones too. Call this when `code` may be such
    /// an error.
    fn find_stored(
        &self,
        list: &PartitionList,
        code: i32,
        results: &mut [PartitionResult],
        deadline: Instant,
    ) {
        let is_suspect =
            |result: &PartitionResult| result.code == CommitCode::of(code, &result.tp.topic);
        let suspects: Vec<TopicPartition> = results
            .iter()
            .filter(|result| is_suspect(result))
            .map(|result| result.tp.clone())
            .collect();
        let timeout = deadline
            .saturating_duration_since(Instant::now())
            .max(MIN_READ_BACK_TIMEOUT);
        let committed = self.committed(&suspects, timeout);
        let stored: HashMap<&TopicPartition, Option<&Committed>> = committed
            .iter()
            .flatten()
            .map(|(tp, committed)| (tp, committed.as_ref().ok()))
            .collect();
        let elements: Vec<Element<'_>> = list.iter().collect();
        let sent: HashMap<(&str, i32), &Element<'_>> = elements
            .iter()
            .map(|element| ((&*element.topic, element.partition), element))
            .collect();
        for result in results.iter_mut().filter(|result| is_suspect(result)) {
            let sent = sent.get(&(&*result.tp.topic, result.tp.partition));
            match (stored.get(&result.tp), sent) {
                (Some(Some(stored)), Some(sent)) => {
                    if stored.offset == Some(sent.offset) && stored.metadata == sent.metadata {
                        (result.code, result.is_inferred) = (CommitCode::Success, true);
                    }
                }
                // A partition that can't be read was not stored either.
                (Some(None), _) => {}
                // Without a response the partition counts as neither stored nor rejected.
                _ => result.code = CommitCode::Retry(ErrorCode::of(code)),
            }
        }
    }
}

/// Returns the reply's result for each partition. A partition that the reply omits gets the code of the whole request.
fn results_of<'a>(
    reply: &CommitReply,
    partitions: impl Iterator<Item = &'a TopicPartition>,
) -> Vec<PartitionResult> {
    let codes: HashMap<(&str, i32), i32> = reply
        .partitions
        .iter()
        .map(|(topic, partition, code)| ((topic.as_str(), *partition), *code))
        .collect();
    let missing_code = if reply.code == 0 {
        OMITTED_PARTITION_CODE
    } else {
        reply.code
    };
    let result = |tp: &TopicPartition| {
        let code = codes.get(&(&*tp.topic, tp.partition)).copied();
        PartitionResult {
            tp: tp.clone(),
            code: CommitCode::of(code.unwrap_or(missing_code), &tp.topic),
            is_inferred: false,
        }
    };
    partitions.map(result).collect()
}

/// Builds librdkafka's list of these offsets, with their leader epochs and metadata.
pub(in crate::kafka) fn list_with(offsets: &[CommitOffset<'_>]) -> Result<PartitionList, Failure> {
    let mut list = PartitionList::with_capacity(offsets.len());
    for CommitOffset {
        tp,
        offset,
        leader_epoch,
        metadata,
    } in offsets
    {
        let metadata = metadata.as_bytes();
        list.push(&tp.topic, tp.partition, *offset, *leader_epoch, metadata)?;
    }
    Ok(list)
}
