//! `--until-idle`: decides whether the run has reached the end of its topics, or can't reach it.
//!
//! The engine is idle only when every partition that it fetches is caught up. A partition whose fetches return nothing
//! would therefore keep the run alive forever, so that wait has a timeout here.

use std::time::{Duration, Instant};

use keyway::__private::hidden_by_transaction;
use keyway::{PartitionStatus, Status, TroubleKind};

/// How long to wait, on top of the idle time, for a partition that delivers neither a record nor EOF. This is
/// librdkafka's `socket.timeout.ms`, after which a fetch has failed. A fetch quota throttles for seconds at a time.
const FETCH_TIMEOUT: Duration = Duration::from_secs(60);

/// How long partitions may be without an owner. By then an eager group or a sole member has tried all its repairs. A cooperative
/// group waits longer, but this member's exit starts a rebalance too.
const REPAIR_TIMEOUT: Duration = Duration::from_secs(120);

/// The state of `--until-idle`.
pub(super) struct UntilIdle {
    idle: Duration,
    /// The completed and buffered counts, and since when they have been unchanged while waiting for a fetch.
    stalled: Option<((u64, usize), Instant)>,
}

impl UntilIdle {
    pub(super) fn new(idle: Duration) -> Self {
        Self {
            idle,
            stalled: None,
        }
    }

    /// Returns true if the engine has been idle long enough. Partitions paused by an operator may have records, so they
    /// keep the run alive.
    pub(super) fn is_reached(&self, status: &Status) -> bool {
        status.idle_for.is_some_and(|idle| idle >= self.idle)
            && !status.partitions.iter().any(|part| part.paused_by_user)
    }

    /// Returns an error if a partition has had no owner for too long, or is not caught up and makes no progress.
    pub(super) fn check_stall(&mut self, status: &Status, now: Instant) -> Option<String> {
        let mut unowned = status
            .troubles
            .iter()
            .filter(|it| it.kind == TroubleKind::Unowned);
        if let Some(trouble) =
            unowned.find(|it| it.lasting >= REPAIR_TIMEOUT && status.buffered == 0)
        {
            return Some(format!(
                "gave up after {:.0?}: in {}, {}, so records may be left. Check that all brokers list the topic, then run again",
                trouble.lasting,
                trouble.topic.as_deref()?,
                trouble.error.as_deref()?
            ));
        }
        let is_fetched = |part: &&PartitionStatus| !(part.paused || part.paused_by_user);
        let mut fetched = status.partitions.iter().filter(is_fetched);
        let behind = fetched.find(|part| !part.caught_up);
        // Don't count a stall while the engine is busy or not ready: an unavailable broker or topic has its own
        // timeouts.
        let is_busy = status.full
            || status.running > 0
            || status.retries > 0
            || !status.health.not_ready.is_empty();
        let counts = behind
            .filter(|_| !is_busy)
            .map(|_| (status.completed, status.buffered));
        let stalled_for = self.timed_out(counts, now)?;
        Some(format!(
            "gave up after {stalled_for:.0?}: {} has delivered neither a record nor the end of its log, so records \
             may be left. Check its leader, open transactions and this client's fetch quota, then run again",
            behind?.partition
        ))
    }

    /// Returns how long `counts` have been unchanged, if that exceeds the timeout. `counts` is `None` unless a fetch is
    /// pending.
    fn timed_out(&mut self, counts: Option<(u64, usize)>, now: Instant) -> Option<Duration> {
        let unchanged = self.stalled.filter(|(before, _)| Some(*before) == counts);
        self.stalled = unchanged.or(counts.map(|counts| (counts, now)));
        let stalled_for = now.duration_since(self.stalled?.1);
        (stalled_for >= FETCH_TIMEOUT.saturating_add(self.idle)).then_some(stalled_for)
    }
}

/// Warns of offsets beyond the last stable offset, where a log ends for a `read_committed` consumer.
pub(super) fn warn_of_open_transactions(status: &Status) {
    for part in &status.partitions {
        if let Some(offsets) = hidden_by_transaction(part) {
            tracing::warn!(
                partition = %part.partition,
                offsets,
                runbook = crate::output::log::SETTINGS,
                "the run ends before an open transaction: a later run reads the records from there on"
            );
        }
    }
}

#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests {
    use keyway::testing::TestEngine;
    use keyway::{ClientConfig, Keyway, Record, TopicPartition};

    use super::*;

    const SECOND: Duration = Duration::from_secs(1);

    /// Returns an engine that has been idle for some seconds.
    fn idle_engine() -> TestEngine {
        let builder = Keyway::builder(ClientConfig::new())
            .group("g")
            .topics(["t"]);
        let mut engine = TestEngine::new(builder.handler(|_: &Record| ())).unwrap();
        engine.feed("t", 0, "a", "").advance(5 * SECOND);
        engine
    }

    #[test]
    fn paused_partition_prevents_idle() {
        let (mut engine, mut idle) = (idle_engine(), UntilIdle::new(SECOND));
        assert!(idle.is_reached(&engine.status()));
        engine.pause(&[TopicPartition::new("t", 0)]);
        let status = engine.advance(5 * SECOND).status();
        assert!(!idle.is_reached(&status));
        let begin = Instant::now();
        for now in [begin, begin + 10 * FETCH_TIMEOUT] {
            assert_eq!(idle.check_stall(&status, now), None);
        }
    }

    #[test]
    fn stall_error_names_the_partition() {
        let (mut engine, mut idle) = (idle_engine(), UntilIdle::new(SECOND));
        let (status, begin) = (engine.feed("t", 0, "b", "").status(), Instant::now());
        assert_eq!(idle.check_stall(&status, begin), None);
        let error = idle.check_stall(&status, begin + FETCH_TIMEOUT + SECOND);
        assert!(error.unwrap().contains("t-0 has delivered neither"));
    }

    #[test]
    fn only_continuous_stall_times_out() {
        let (mut idle, begin) = (UntilIdle::new(Duration::from_secs(3)), Instant::now());
        let mut at = |seconds, counts| {
            let stalled_for = idle.timed_out(counts, begin + Duration::from_secs(seconds));
            stalled_for.map(|time| time.as_secs())
        };
        assert_eq!(at(0, Some((0, 0))), None);
        assert_eq!(at(100, Some((5, 0))), None);
        assert_eq!(at(200, None), None);
        assert_eq!(at(300, Some((5, 0))), None);
        assert_eq!(at(362, Some((5, 0))), None);
        assert_eq!(at(363, Some((5, 0))), Some(63));
    }
}
