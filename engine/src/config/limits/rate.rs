//! The rate at which records may start.

use std::fmt;
use std::num::NonZeroU32;
use std::time::Duration;

use governor::Quota;

use crate::api::errors::build::{BuildError, in_range};

/// A rate limit: how many records may start per second or per minute. Use it with
/// [`Builder::rate`](crate::Builder::rate), [`Route::topic_rate`](crate::Route::topic_rate) or
/// [`Route::key_rate`](crate::Route::key_rate).
///
/// A record starts when it is handed to a worker. Every attempt counts, since a retry costs a service as much as the first
/// call.
///
/// The burst size is a tenth of a second's worth of records, and at least one. That is enough to absorb millisecond
/// delays without lowering the rate, and too small for the downstream service to notice.
///
/// Delayed records take up no worker and keep their order. A key over its rate delays only the records of its own lane.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[doc(alias("RateLimit", "throttle"))]
pub struct Rate {
    per_minute: u64,
}

/// Seconds in a minute.
const SECONDS_PER_MINUTE: u64 = 60;

impl fmt::Display for Rate {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.per_minute % SECONDS_PER_MINUTE {
            0 => write!(f, "{}/s", self.per_minute / SECONDS_PER_MINUTE),
            _ => write!(f, "{}/min", self.per_minute),
        }
    }
}

/// Maximum rate, in records per minute: more than one thread can dispatch.
const MAX_PER_MINUTE: u64 = 10_000_000 * SECONDS_PER_MINUTE;

/// The number of bursts that make up a second's worth of records.
const BURSTS_PER_SECOND: u64 = 10;

impl Rate {
    /// Returns a rate in records per second, from 1 to 10,000,000.
    pub const fn per_second(records: u32) -> Self {
        Self {
            per_minute: records as u64 * SECONDS_PER_MINUTE,
        }
    }

    /// Returns a rate in records per minute, at least 1, for services that accept less than one per second.
    pub const fn per_minute(records: u32) -> Self {
        Self {
            per_minute: records as u64,
        }
    }

    /// The rate in records a minute.
    pub const fn records_per_minute(self) -> u64 {
        self.per_minute
    }

    pub(crate) fn check(self, setting: &'static str) -> Result<(), BuildError> {
        in_range(
            setting,
            self.per_minute / SECONDS_PER_MINUTE,
            (1..=MAX_PER_MINUTE).contains(&self.per_minute),
            "from 1 record a minute to 10,000,000 a second; leave it out for no limit",
        )
    }

    /// Returns the quota for a share of this rate, above 0 and at most 1.
    pub(crate) fn quota_of_share(self, share: f64) -> Quota {
        let whole = self.quota();
        let burst = NonZeroU32::new((f64::from(whole.burst_size().get()) * share) as u32);
        let quota = Quota::with_period(whole.replenish_interval().div_f64(share));
        quota
            .unwrap_or(whole)
            .allow_burst(burst.unwrap_or(NonZeroU32::MIN))
    }

    pub(crate) fn quota(self) -> Quota {
        let each = Duration::from_secs(SECONDS_PER_MINUTE)
            / u32::try_from(self.per_minute).unwrap_or(u32::MAX).max(1);
        let burst = u32::try_from(self.per_minute / SECONDS_PER_MINUTE / BURSTS_PER_SECOND).ok();
        let burst = burst.and_then(NonZeroU32::new).unwrap_or(NonZeroU32::MIN);
        // The period is never zero: at the maximum rate it is 100 ns.
        Quota::with_period(each)
            .unwrap_or(Quota::per_second(NonZeroU32::MAX))
            .allow_burst(burst)
    }
}

/// The rates that a route sets for its topics.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct TopicRates {
    /// The rate of all records of a topic.
    pub(crate) topic: Option<Rate>,
    /// The rate of each key.
    pub(crate) key: Option<Rate>,
}

impl TopicRates {
    pub(crate) fn check(&self) -> Result<(), BuildError> {
        for (setting, rate) in [("topic_rate", self.topic), ("key_rate", self.key)] {
            if let Some(rate) = rate {
                rate.check(setting)?;
            }
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn quota_has_interval_and_burst() {
        for (rate, each, burst) in [
            (Rate::per_minute(30), Duration::from_secs(2), 1),
            (Rate::per_minute(1), Duration::from_secs(60), 1),
            (Rate::per_second(1), Duration::from_secs(1), 1),
            (Rate::per_second(500), Duration::from_millis(2), 50),
            (
                Rate::per_second(10_000_000),
                Duration::from_nanos(100),
                1_000_000,
            ),
        ] {
            let quota = rate.quota();
            assert_eq!(quota.replenish_interval(), each, "{rate:?}");
            assert_eq!(quota.burst_size().get(), burst, "{rate:?}");
            assert_eq!(rate.check("rate"), Ok(()));
        }
        assert_eq!(Rate::per_minute(60), Rate::per_second(1));
        assert!(Rate::per_second(0).check("rate").is_err());
        assert!(Rate::per_second(10_000_001).check("rate").is_err());
    }
}
