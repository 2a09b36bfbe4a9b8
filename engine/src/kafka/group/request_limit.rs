//! The size of commit requests that a coordinator takes.
//!
//! A coordinator writes a request as one batch of its log. If the batch exceeds the `max.message.bytes` of the offsets topic,
//! every partition of the request is refused: with -1 (UNKNOWN_SERVER_ERROR) by Kafka 4, with INVALID_COMMIT_OFFSET_SIZE by
//! older versions. No broker tells a member that limit. So requests begin at the default of brokers, and halve after a refusal.

use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use rdkafka::ClientConfig;
use rdkafka_sys::rd_kafka_resp_err_t as Rd;

use super::{CommitOffset, GroupClient};
use crate::kafka::{ErrorCode, chosen_time};
use crate::runbook;

/// The most bytes of the coordinator's log that one request takes. Brokers accept 1,048,588 by default.
const MOST_BYTES: usize = 1_000_000;

/// The bytes that a partition takes beside its names and metadata: 85 in Kafka 4.1, and some for later versions.
const OVERHEAD: usize = 100;

/// A request up to this size was refused for another reason than its size: it has room for four metadata texts of the greatest
/// length, and a broker with a lower limit would be of no use.
const NEVER_TOO_LARGE: usize = 16 << 10;

/// The number of times that librdkafka sends a commit that nobody answers: once, and two retries
/// (`RD_KAFKA_REQUEST_DEFAULT_RETRIES`).
const TIMES_SENT: u32 = 3;

/// Returns how long after its hand-over a commit may still be stored.
///
/// librdkafka first waits for a missing coordinator, up to a session timeout. Then it waits for an answer each time that it
/// sends the request.
pub(crate) fn longest_commit(member: &ClientConfig) -> Duration {
    let time = |name, otherwise| chosen_time(member, name).unwrap_or(otherwise);
    // librdkafka's own defaults.
    time("socket.timeout.ms", Duration::from_secs(60)) * TIMES_SENT
        + time("session.timeout.ms", Duration::from_secs(45))
}

/// The size limit of a request, as learned from the coordinator's answers.
#[derive(Debug)]
pub(super) struct RequestLimit(Mutex<Bounds>);

#[derive(Clone, Copy, Debug)]
struct Bounds {
    /// The bytes that the next request may take.
    most: usize,
    /// The last value of `most` that is certain. After a refusal `most` is a guess until the coordinator takes a smaller
    /// request: only then was the size the reason.
    known: usize,
}

impl Default for RequestLimit {
    fn default() -> Self {
        Self(Mutex::new(Bounds {
            most: MOST_BYTES,
            known: MOST_BYTES,
        }))
    }
}

impl RequestLimit {
    fn lock(&self) -> MutexGuard<'_, Bounds> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Returns how many offsets of these sizes go into the next request, from the first on: at least one.
    fn first(&self, sizes: impl Iterator<Item = usize>) -> usize {
        let most = self.lock().most;
        let sums = sizes.scan(0_usize, |sum, size| {
            *sum = sum.saturating_add(size);
            Some(*sum)
        });
        sums.take_while(|sum| *sum <= most).count().max(1)
    }

    /// Learns that a request was stored.
    fn taken(&self) {
        let mut bounds = self.lock();
        if bounds.known != bounds.most {
            bounds.known = bounds.most;
            tracing::warn!(
                bytes = bounds.most,
                runbook = runbook::CLIENT_ERRORS,
                "the coordinator accepts smaller commit requests than brokers do by default: splitting commits from now on"
            );
        }
    }

    /// Learns that a request was refused as a whole. `bytes` is its size if that may be the reason.
    fn refused(&self, bytes: Option<usize>) {
        let mut bounds = self.lock();
        bounds.most = bytes.map_or(bounds.known, |bytes| bytes / 2);
    }
}

impl GroupClient {
    /// Returns how many of these offsets go into one request, from the first on: at least one.
    pub(crate) fn fitting(&self, offsets: &[CommitOffset<'_>]) -> usize {
        let limit = &self.shared.request_limit;
        limit.first(offsets.iter().map(|offset| self.stored_bytes(offset)))
    }

    /// Returns the bytes that a request of these offsets takes in the coordinator's log, rounded up.
    pub(crate) fn request_bytes(&self, offsets: &[CommitOffset<'_>]) -> usize {
        offsets.iter().map(|offset| self.stored_bytes(offset)).sum()
    }

    fn stored_bytes(&self, offset: &CommitOffset<'_>) -> usize {
        OVERHEAD + self.shared.group_id().len() + offset.tp.topic.len() + offset.metadata.len()
    }

    /// Notes that a request was stored.
    pub(crate) fn note_taken(&self) {
        self.shared.request_limit.taken();
    }

    /// Learns from a request whose partitions were all refused with this code. Returns true if the size may be the reason:
    /// send the offsets again then, in smaller requests.
    pub(crate) fn is_too_large(&self, request: &[CommitOffset<'_>], code: &ErrorCode) -> bool {
        let may_be = self.may_be_for_size(request, code);
        self.shared
            .request_limit
            .refused(may_be.then(|| self.request_bytes(request)));
        may_be
    }

    /// Returns true if a request that was refused with this code may have been too large. One with a single partition, or
    /// a small one, was not.
    pub(crate) fn may_be_for_size(&self, request: &[CommitOffset<'_>], code: &ErrorCode) -> bool {
        is_of_size(code) && request.len() > 1 && self.request_bytes(request) > NEVER_TOO_LARGE
    }
}

fn is_of_size(code: &ErrorCode) -> bool {
    let codes = [
        Rd::RD_KAFKA_RESP_ERR_UNKNOWN,
        Rd::RD_KAFKA_RESP_ERR_INVALID_COMMIT_OFFSET_SIZE,
        Rd::RD_KAFKA_RESP_ERR_MSG_SIZE_TOO_LARGE,
        Rd::RD_KAFKA_RESP_ERR_RECORD_LIST_TOO_LARGE,
    ];
    codes.iter().any(|&of_size| code.number == of_size as i32)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Sends to a coordinator that takes `limit` bytes at once. Returns how many partitions each request had.
    fn send(requests: &RequestLimit, partitions: usize, each: usize, limit: usize) -> Vec<usize> {
        let (mut sent, mut left) = (Vec::new(), partitions);
        while left > 0 {
            let count = requests.first(std::iter::repeat_n(each, left));
            sent.push(count);
            assert!(sent.len() < 100, "{sent:?}");
            if count * each <= limit {
                requests.taken();
            } else {
                let bytes = count * each;
                let may_be_for_size = count > 1 && bytes > NEVER_TOO_LARGE;
                requests.refused(may_be_for_size.then_some(bytes));
                if may_be_for_size {
                    continue;
                }
            }
            left -= count;
        }
        sent
    }

    /// With the time of a single request, a partition could start from an offset that a late commit then replaces.
    #[test]
    fn a_commit_may_be_sent_three_times() {
        let mut member = ClientConfig::new();
        assert_eq!(longest_commit(&member), Duration::from_secs(225));
        member.set("socket.timeout.ms", "10000");
        member.set("session.timeout.ms", "6000");
        assert_eq!(longest_commit(&member), Duration::from_secs(36));
        // librdkafka ignores what follows the number.
        member.set("socket.timeout.ms", "300000ms");
        assert_eq!(longest_commit(&member), Duration::from_secs(906));
    }

    #[test]
    fn what_is_too_much_for_one_request_goes_in_several() {
        let requests = RequestLimit::default();
        assert_eq!(send(&requests, 600, 4_000, 1_048_588), [250, 250, 100]);
        assert_eq!(send(&requests, 3, 2_000_000, usize::MAX), [1, 1, 1]);
    }

    #[test]
    fn a_lower_limit_is_found_once_and_kept_to() {
        let requests = RequestLimit::default();
        let sent = send(&requests, 100, 4_000, 120_000);
        assert_eq!(sent, [100, 50, 25, 25, 25, 25]);
        assert_eq!(send(&requests, 100, 4_000, 120_000), [25, 25, 25, 25]);
    }

    /// If the limit stayed halved, every later plan would go in requests of four partitions.
    #[test]
    fn a_coordinator_that_refuses_whatever_it_is_sent_teaches_nothing() {
        let requests = RequestLimit::default();
        assert_eq!(send(&requests, 32, 4_000, 0)[..4], [32, 16, 8, 4]);
        assert_eq!(send(&requests, 200, 4_000, usize::MAX), [200]);
    }
}
