//! The max size of a commit request that the coordinator accepts.
//!
//! A coordinator writes a request as one batch in its log. If the batch exceeds the offsets topic's
//! `max.message.bytes`, every partition of the request is rejected: with -1 (UNKNOWN_SERVER_ERROR) by Kafka 4, with
//! INVALID_COMMIT_OFFSET_SIZE by older versions. Brokers don't report that limit to members. So requests start at the
//! broker default, and are halved after a rejection.

use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use rdkafka::ClientConfig;
use rdkafka_sys::rd_kafka_resp_err_t as Rd;

use super::{CommitOffset, GroupClient};
use crate::base::runbook;
use crate::kafka::{ErrorCode, configured_duration};

/// The max bytes that one request may occupy in the coordinator's log. Brokers accept 1,048,588 by default.
const MAX_BYTES: usize = 1_000_000;

/// The bytes per partition in addition to its names and metadata: 85 in Kafka 4.1, plus a margin for later versions.
const PARTITION_OVERHEAD_BYTES: usize = 100;

/// A request up to this size is never rejected for its size: it holds four metadata strings of max length, and a broker
/// with a lower limit would be unusable.
const ALWAYS_ACCEPTED_BYTES: usize = 16 << 10;

/// How often librdkafka sends a commit that gets no response: once, plus two retries
/// (`RD_KAFKA_REQUEST_DEFAULT_RETRIES`).
const MAX_SENDS: u32 = 3;

/// Returns how long after its submission a commit may still be stored.
///
/// librdkafka first waits up to a session timeout for a missing coordinator. Then it waits for a response each time it
/// sends the request.
pub(crate) fn max_commit_lifetime(member: &ClientConfig) -> Duration {
    let time = |name, otherwise| configured_duration(member, name).unwrap_or(otherwise);
    // librdkafka's own defaults.
    time("socket.timeout.ms", Duration::from_secs(60)) * MAX_SENDS
        + time("session.timeout.ms", Duration::from_secs(45))
}

/// The request size limit, as learned from the coordinator's responses.
#[derive(Debug)]
pub(super) struct RequestLimit(Mutex<SizeLimits>);

#[derive(Clone, Copy, Debug)]
struct SizeLimits {
    /// The max bytes of the next request.
    max_bytes: usize,
    /// The last confirmed value of `max_bytes`. After a rejection `max_bytes` is a guess until the coordinator accepts a smaller
    /// request, which shows that size was the cause.
    confirmed_max_bytes: usize,
}

impl Default for RequestLimit {
    fn default() -> Self {
        Self(Mutex::new(SizeLimits {
            max_bytes: MAX_BYTES,
            confirmed_max_bytes: MAX_BYTES,
        }))
    }
}

impl RequestLimit {
    fn lock(&self) -> MutexGuard<'_, SizeLimits> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Returns how many leading offsets of these sizes fit in the next request: at least one.
    fn count_fitting(&self, sizes: impl Iterator<Item = usize>) -> usize {
        let max_bytes = self.lock().max_bytes;
        let sums = sizes.scan(0_usize, |sum, size| {
            *sum = sum.saturating_add(size);
            Some(*sum)
        });
        sums.take_while(|sum| *sum <= max_bytes).count().max(1)
    }

    /// Records that a request was stored.
    fn accepted(&self) {
        let mut bounds = self.lock();
        if bounds.confirmed_max_bytes != bounds.max_bytes {
            bounds.confirmed_max_bytes = bounds.max_bytes;
            tracing::warn!(
                bytes = bounds.max_bytes,
                runbook = runbook::CLIENT_ERRORS,
                "the coordinator accepts smaller commit requests than brokers do by default: splitting commits from now on"
            );
        }
    }

    /// Records that a whole request was rejected. `bytes` is its size, if that may be the cause.
    fn rejected(&self, bytes: Option<usize>) {
        let mut bounds = self.lock();
        bounds.max_bytes = bytes.map_or(bounds.confirmed_max_bytes, |bytes| bytes / 2);
    }
}

impl GroupClient {
    /// Returns how many leading offsets fit in one request: at least one.
    pub(crate) fn count_fitting(&self, offsets: &[CommitOffset<'_>]) -> usize {
        let shared = self.shared();
        let limit = &shared.request_limit;
        limit.count_fitting(self.stored_bytes(offsets))
    }

    /// Returns the bytes that a request with these offsets occupies in the coordinator's log, rounded up.
    pub(crate) fn request_bytes(&self, offsets: &[CommitOffset<'_>]) -> usize {
        self.stored_bytes(offsets).sum()
    }

    fn stored_bytes(&self, offsets: &[CommitOffset<'_>]) -> impl Iterator<Item = usize> {
        let overhead = PARTITION_OVERHEAD_BYTES + self.shared().group_id().len();
        let sizes = offsets.iter();
        sizes.map(move |offset| overhead + offset.tp.topic.len() + offset.metadata.len())
    }

    /// Records that a request was stored.
    pub(crate) fn record_accepted(&self) {
        self.shared().request_limit.accepted();
    }

    /// Adjusts the limit after all partitions of a request were rejected with this code. Returns true if size may be
    /// the cause, in which case resend the offsets in smaller requests.
    pub(crate) fn is_too_large(&self, request: &[CommitOffset<'_>], code: &ErrorCode) -> bool {
        let may_be_too_large = self.may_be_too_large(request, code);
        self.shared()
            .request_limit
            .rejected(may_be_too_large.then(|| self.request_bytes(request)));
        may_be_too_large
    }

    /// Returns true if a request rejected with this code may have been too large. A small or single-partition request
    /// never is.
    pub(crate) fn may_be_too_large(&self, request: &[CommitOffset<'_>], code: &ErrorCode) -> bool {
        is_size_error(code)
            && request.len() > 1
            && self.request_bytes(request) > ALWAYS_ACCEPTED_BYTES
    }
}

fn is_size_error(code: &ErrorCode) -> bool {
    let codes = [
        Rd::RD_KAFKA_RESP_ERR_UNKNOWN,
        Rd::RD_KAFKA_RESP_ERR_INVALID_COMMIT_OFFSET_SIZE,
        Rd::RD_KAFKA_RESP_ERR_MSG_SIZE_TOO_LARGE,
        Rd::RD_KAFKA_RESP_ERR_RECORD_LIST_TOO_LARGE,
    ];
    codes
        .iter()
        .any(|&size_code| code.number == size_code as i32)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Sends to a coordinator that accepts `limit` bytes per request. Returns the number of partitions in each request.
    fn send(requests: &RequestLimit, partitions: usize, each: usize, limit: usize) -> Vec<usize> {
        let (mut sent, mut remaining) = (Vec::new(), partitions);
        while remaining > 0 {
            let count = requests.count_fitting(std::iter::repeat_n(each, remaining));
            sent.push(count);
            assert!(sent.len() < 100, "{sent:?}");
            if count * each <= limit {
                requests.accepted();
            } else {
                let bytes = count * each;
                let may_be_too_large = count > 1 && bytes > ALWAYS_ACCEPTED_BYTES;
                requests.rejected(may_be_too_large.then_some(bytes));
                if may_be_too_large {
                    continue;
                }
            }
            remaining -= count;
        }
        sent
    }

    /// If the lifetime covered only one request timeout, a partition could start from an offset that a late commit
    /// retry then replaces.
    #[test]
    fn commit_lifetime_includes_retries() {
        let mut member = ClientConfig::new();
        assert_eq!(max_commit_lifetime(&member), Duration::from_secs(225));
        member.set("socket.timeout.ms", "10000");
        member.set("session.timeout.ms", "6000");
        assert_eq!(max_commit_lifetime(&member), Duration::from_secs(36));
        // librdkafka ignores what follows the number.
        member.set("socket.timeout.ms", "300000ms");
        assert_eq!(max_commit_lifetime(&member), Duration::from_secs(906));
    }

    #[test]
    fn large_commit_is_split() {
        let requests = RequestLimit::default();
        assert_eq!(send(&requests, 600, 4_000, 1_048_588), [250, 250, 100]);
        assert_eq!(send(&requests, 3, 2_000_000, usize::MAX), [1, 1, 1]);
    }

    #[test]
    fn lower_limit_is_learned_once() {
        let requests = RequestLimit::default();
        let sent = send(&requests, 100, 4_000, 120_000);
        assert_eq!(sent, [100, 50, 25, 25, 25, 25]);
        assert_eq!(send(&requests, 100, 4_000, 120_000), [25, 25, 25, 25]);
    }

    /// If the limit stayed halved, every later commit would be sent in requests of four partitions.
    #[test]
    fn unrelated_rejections_keep_the_limit() {
        let requests = RequestLimit::default();
        assert_eq!(send(&requests, 32, 4_000, 0)[..4], [32, 16, 8, 4]);
        assert_eq!(send(&requests, 200, 4_000, usize::MAX), [200]);
    }
}
