//! The rate limiters that have a state for each key or tenant.

use std::collections::HashMap;
use std::time::Duration;

use governor::RateLimiter;
use governor::state::keyed::DashMapStateStore;
use keyway_core::{LaneNames, PartitionSlot, Timestamp};
use keyway_offsets::KeySelector;

use super::{LoopClock, Middleware, earliest};
use crate::api::record::Message;
use crate::config::limits::Rate;
use crate::config::tenants::Tenants;

/// The number of keys per topic at which idle keys are evicted. A key is idle if its next record could start
/// immediately. At a rate of one record a second or more, that takes at most a second. A key uses about 50 bytes.
const MAX_KEYS: usize = 65_536;

type KeyedLimiter = RateLimiter<u64, DashMapStateStore<u64>, LoopClock, Middleware>;

/// The per-key rate limiter of a topic.
pub(super) struct KeyLimiter {
    limiter: KeyedLimiter,
    hasher: LaneNames,
    /// The number of checks since the keys were last counted. At most that many keys can have been added.
    checks_since_key_count: usize,
}

impl KeyLimiter {
    pub(super) fn new(rate: Rate, clock: &LoopClock, hasher: LaneNames) -> Self {
        Self {
            limiter: RateLimiter::dashmap_with_clock(rate.quota(), clock.clone()),
            hasher,
            checks_since_key_count: 0,
        }
    }

    /// Evicts the keys whose next record could start immediately. A fresh limiter behaves the same for them.
    pub(super) fn evict_idle(&mut self) {
        self.limiter.retain_recent();
        self.limiter.shrink_to_fit();
    }

    pub(super) fn check(&mut self, key: &[u8]) -> Result<(), Timestamp> {
        self.checks_since_key_count += 1;
        if self.checks_since_key_count >= MAX_KEYS {
            self.checks_since_key_count = 0;
            if self.limiter.len() >= MAX_KEYS {
                self.evict_idle();
            }
        }
        // A key has one limit across all partitions. Two keys whose hashes collide share a limit.
        let name = self.hasher.keyed(PartitionSlot(0), key);
        self.limiter
            .check_key(&name.0)
            .map_err(|until| earliest(&until))
    }
}

/// The per-tenant rate limiter of a route. A delayed record reserves its permit, which governor can't do: if a tenant's
/// lanes raced for each permit, the same ones would always win.
pub(super) struct TenantLimiter {
    selector: KeySelector,
    /// The time between two permits.
    interval: Duration,
    /// For how long unused permits are saved.
    burst: Duration,
    /// The time of each tenant's next permit, by its hash.
    next_permits: HashMap<u64, Timestamp>,
}

impl TenantLimiter {
    /// Returns `None` if the tenants have no rate.
    pub(super) fn new(tenants: &Tenants) -> Option<Self> {
        let quota = tenants.rate?.quota();
        Some(Self {
            selector: tenants.selector(),
            interval: quota.replenish_interval(),
            burst: quota.replenish_interval() * (quota.burst_size().get() - 1),
            next_permits: HashMap::new(),
        })
    }

    /// Reserves a permit for a record. Returns its time, if that is after `now`.
    pub(super) fn reserve(&mut self, message: &Message, now: Timestamp) -> Option<Timestamp> {
        let tenant = KeySelector::hash(Message::tenant(&self.selector, message)?);
        let oldest = now.before(self.burst);
        if self.next_permits.len() == self.next_permits.capacity() {
            // Idle tenants are like new ones. The spare capacity keeps these scans rare.
            self.next_permits.retain(|_, next| *next > oldest);
            self.next_permits.reserve(self.next_permits.len());
        }
        let next = self.next_permits.entry(tenant).or_default();
        let permit = oldest.max(*next);
        *next = permit.after(self.interval);
        (permit > now).then_some(permit)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::kafka::{NativeRecord, RecordParts};

    fn at(nanos: u64) -> Timestamp {
        Timestamp::from_nanos(nanos)
    }

    fn of_tenant(tenant: u64) -> Message {
        Message::from(NativeRecord::synthetic(RecordParts {
            key: Some(tenant.to_be_bytes().to_vec()),
            ..RecordParts::new("t", 0, 0)
        }))
    }

    /// Timers fire late. That must not cost permits, nor must idle tenants use memory.
    #[test]
    fn tenants_permits_are_evenly_spaced() {
        const SECOND: u64 = 1_000_000_000;
        let tenants = Tenants::by(KeySelector::Key).rate(Rate::per_second(1));
        let mut limiter = TenantLimiter::new(&tenants).expect("a rate");
        assert_eq!(limiter.reserve(&of_tenant(0), at(0)), None);
        for number in 1..10_000 {
            let now = at((number - 1) * SECOND + number % 7 * 1_000);
            assert_eq!(
                limiter.reserve(&of_tenant(0), now),
                Some(at(number * SECOND))
            );
            assert_eq!(limiter.reserve(&of_tenant(number), now), None);
        }
        assert!(limiter.next_permits.len() < 20);
    }

    // Without `retain_recent`, all of the million keys would still be stored at the end.
    #[test]
    fn idle_keys_are_evicted() {
        const NANOS_BETWEEN: u64 = 100_000; // ten thousand starts a second
        let clock = LoopClock::default();
        let mut keys = KeyLimiter::new(Rate::per_second(10), &clock, LaneNames::new(1));
        let mut max_keys = 0;
        for number in 0..1_000_000_u64 {
            clock.set(at(1 + number * NANOS_BETWEEN));
            assert!(keys.check(&number.to_be_bytes()).is_ok(), "each key is new");
            if number % 1_000 == 0 {
                max_keys = max_keys.max(keys.limiter.len());
            }
        }
        assert!(max_keys < 2 * MAX_KEYS, "{max_keys}");
    }

    #[test]
    fn throttled_key_is_not_evicted() {
        let clock = LoopClock::default();
        let mut keys = KeyLimiter::new(Rate::per_second(1), &clock, LaneNames::new(1));
        clock.set(at(1));
        assert!(keys.check(b"hot").is_ok());
        for number in 0..2 * MAX_KEYS as u64 {
            let _ = keys.check(&number.to_be_bytes());
        }
        assert!(keys.check(b"hot").is_err());
        clock.set(at(1_000_000_001));
        assert!(keys.check(b"hot").is_ok());
    }
}
