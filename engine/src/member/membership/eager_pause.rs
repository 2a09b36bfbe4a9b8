//! Reports the first long pause that an eager rebalance causes.
//!
//! An eager rebalance revokes all partitions of all members, and assigns none until the group's slowest call has ended.
//! The remedy is a change of configuration, so one warning is enough.

use std::time::Duration;

use keyway_core::Timestamp;

use crate::base::runbook;
use crate::base::setting_names::Setting;

/// The shortest pause to report. Even an idle group takes a heartbeat interval to rebalance, 3 s by default.
const MIN_REPORTED_PAUSE: Duration = Duration::from_secs(5);

/// Times the pause from an eager revoke to the next assignment.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) enum EagerPause {
    #[default]
    None,
    Since(Timestamp),
    Reported,
}

impl EagerPause {
    pub(super) fn begin(&mut self, now: Timestamp) {
        if *self == Self::None {
            *self = Self::Since(now);
        }
    }

    /// Stops timing without a report. After lost partitions, any protocol would pause.
    pub(super) fn cancel(&mut self) {
        if let Self::Since(_) = self {
            *self = Self::None;
        }
    }

    pub(super) fn end(&mut self, now: Timestamp) {
        let Self::Since(since) = *self else {
            return;
        };
        let paused = now.since(since);
        if paused < MIN_REPORTED_PAUSE {
            return self.cancel();
        }
        *self = Self::Reported;
        tracing::warn!(
            ?paused,
            runbook = runbook::EAGER_REBALANCE,
            "an eager rebalance paused all partitions. To pause only the members that give up a partition, each for \
             up to {}, set `group.protocol=consumer`, or before Kafka 4.0 \
             `partition.assignment.strategy=cooperative-sticky`",
            Setting("revoke_wait")
        );
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn at(seconds: u64) -> Timestamp {
        Timestamp::ZERO.after(Duration::from_secs(seconds))
    }

    #[test]
    fn only_first_long_pause_is_reported() {
        let mut pause = EagerPause::default();
        for (from, to, state) in [
            (0, 4, EagerPause::None),
            (10, 14, EagerPause::None),
            (20, 25, EagerPause::Reported),
        ] {
            pause.begin(at(from));
            pause.end(at(to));
            assert_eq!(pause, state);
        }
        pause.cancel();
        pause.begin(at(30));
        assert_eq!(pause, EagerPause::Reported);
    }

    #[test]
    fn loss_is_not_reported() {
        let mut pause = EagerPause::default();
        pause.begin(at(0));
        pause.cancel();
        pause.end(at(60));
        assert_eq!(pause, EagerPause::None);
    }
}
