//! Sends a transaction's offsets while its messages are in flight, which saves two round trips to a distant broker.
//!
//! ```text
//!   in sequence   add partitions, produce, acks --> add offsets, offsets --> commit
//!
//!   overlapped    add partitions, produce, acks --.
//!                 add offsets, offsets -----------'--> commit
//! ```
//!
//! Either way, the commit waits for both. But librdkafka fails one side with the other's error, so a transaction overlaps
//! only after a quick commit. Each retry then runs in sequence, where an error has one cause.

use std::time::{Duration, Instant};

use super::Transactor;
use super::produce::ProduceProgress;
use super::staged::StagedWrites;
use crate::kafka::{CommitOffset, OffsetsFailure, StepError, TransactionMember};

/// A nearer coordinator may still be ending the previous transaction. librdkafka then retries the offsets after
/// `retry.backoff.ms`, which takes longer than the overlap saves.
const MIN_ROUND_TRIP: Duration = Duration::from_millis(20);

/// How long transactions run in sequence after such a retry, or after throttling, which would delay the offsets too.
const PAUSE: Duration = Duration::from_secs(60);

/// The offsets may queue behind the messages. So the previous transaction must have taken at most the timeout divided by this.
const QUICK_TIMEOUT_DIVISOR: u32 = 8;

/// In a debug build, this variable makes transactions overlap at any distance, for the fault tests.
const FORCE_ENV_VAR: &str = "FORCE_KEYWAY_TRANSACTION_OVERLAP";

/// Decides which transactions overlap.
#[derive(Debug)]
pub(super) struct Overlap {
    is_forced: bool,
    follows_quick_commit: bool,
    /// When librdkafka last had to retry overlapped offsets.
    retried_at: Option<Instant>,
}

impl Default for Overlap {
    fn default() -> Self {
        let is_forced = cfg!(debug_assertions) && std::env::var_os(FORCE_ENV_VAR).is_some();
        Self {
            is_forced,
            // Many tests have their fault in the first transaction.
            follows_quick_commit: is_forced,
            retried_at: None,
        }
    }
}

impl Overlap {
    /// Records that a transaction has committed after this long.
    pub(super) fn record_commit(&mut self, duration: Duration, timeout: Duration) {
        self.follows_quick_commit = duration <= timeout / QUICK_TIMEOUT_DIVISOR;
    }

    /// Records that a transaction begins, and returns true if it may overlap.
    fn begin(
        &mut self,
        round_trip: Duration,
        throttled_until: Option<Instant>,
        now: Instant,
    ) -> bool {
        let is_recent = |time: Option<Instant>| time.is_some_and(|time| now < time + PAUSE);
        let saves_time = round_trip >= MIN_ROUND_TRIP && !is_recent(self.retried_at);
        std::mem::take(&mut self.follows_quick_commit)
            && (saves_time || self.is_forced)
            && !is_recent(throttled_until)
    }
}

impl Transactor {
    /// Returns true if this transaction may overlap. Call it once for each, before its first step.
    pub(super) fn begin_overlap(&mut self, writes: &StagedWrites) -> bool {
        let producers = &self.producers;
        let (round_trip, throttled_until) =
            (producers.min_round_trip(), producers.throttled_until());
        // Causal members poll each other's offsets, and pending ones make them wait.
        self.state
            .overlap
            .begin(round_trip, throttled_until, Instant::now())
            && writes.stamp().is_none()
    }

    /// Adds offsets to the open transaction while its messages are in flight. After a failure it is still open.
    pub(super) fn send_offsets_early(
        &mut self,
        offsets: &[CommitOffset<'_>],
        member: TransactionMember,
        progress: &mut ProduceProgress,
    ) -> Result<(), OffsetsFailure> {
        let (sent_at, request_timeout) = (self.shared.clock().now(), self.offsets_timeout());
        let producer = self.producers.current();
        let producer = producer.map_err(|error| StepError::client("offsets", error))?;
        let (retries, mut reports) = (producer.offsets_retries(), Vec::new());
        // The offsets may wait for as long as the messages that are ahead of them on a connection. From the last report on,
        // they have their usual timeout.
        let on_poll = |polled| {
            reports.extend(polled);
            (reports.len() >= progress.in_flight).then(|| Instant::now() + request_timeout)
        };
        let timeout = self.transaction_timeout;
        let sent =
            producer.send_offsets_with_reports(offsets, &self.group, member, timeout, on_poll);
        if producer.offsets_retries() > retries {
            self.state.overlap.retried_at = Some(Instant::now());
        }
        self.producers.record_reports(&reports);
        progress.apply_reports(reports, &mut self.state.batches);
        sent.inspect(|()| self.commit_builder.owned.prove_membership(sent_at))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const TIMEOUT: Duration = Duration::from_secs(8);
    const DISTANT: Duration = MIN_ROUND_TRIP;

    fn after_commit(millis: u64) -> Overlap {
        let mut overlap = Overlap {
            is_forced: false,
            ..Overlap::default()
        };
        overlap.record_commit(Duration::from_millis(millis), TIMEOUT);
        overlap
    }

    #[test]
    fn only_distant_transactions_overlap() {
        let now = Instant::now();
        assert!(after_commit(100).begin(DISTANT, None, now));
        assert!(!after_commit(100).begin(DISTANT / 2, None, now));
    }

    #[test]
    fn each_overlap_needs_a_quick_commit() {
        let now = Instant::now();
        assert!(!after_commit(1_001).begin(DISTANT, None, now));
        let mut overlap = after_commit(1_000);
        assert!(overlap.begin(DISTANT, None, now));
        assert!(!overlap.begin(DISTANT, None, now), "that one was aborted");
    }

    #[test]
    fn throttling_and_retries_pause_the_overlap() {
        let start = Instant::now();
        for (seconds, overlaps) in [(0, false), (59, false), (60, true)] {
            let now = start + Duration::from_secs(seconds);
            assert_eq!(after_commit(100).begin(DISTANT, Some(start), now), overlaps);
            let mut retried = Overlap {
                retried_at: Some(start),
                ..after_commit(100)
            };
            assert_eq!(retried.begin(DISTANT, None, now), overlaps);
        }
    }
}
