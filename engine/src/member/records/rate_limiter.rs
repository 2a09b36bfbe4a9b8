//! The rate limiters, which decide when a record may start.
//!
//! A record has to pass five rate limits. If a later limit delays the record, the earlier limits must not count it
//! again. So the limits are checked in this order, and the result says how many the record has passed:
//!
//! ```text
//!   limit:    per key --> per tenant --> per topic --> engine-wide --> share of the group's --> the record starts
//!   delays:   its lane    its lane       its partition everything      everything
//! ```
//!
//! Only the member's thread uses them, so the mutex is never contended.
//!
//! The limits apply at dispatch: limiting the fetch allows no rate per key, and waiting in a worker blocks its queue.
//! The key's limit comes first because `governor` can't return a permit, so a hot key would use up those of the others.

mod keyed;

use std::collections::HashMap;
use std::fmt;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use governor::clock::Clock;
use governor::middleware::NoOpMiddleware;
use governor::nanos::Nanos;
use governor::state::{InMemoryState, NotKeyed};
use governor::{NotUntil, RateLimiter};
use keyway_core::{
    Epoch, LaneNames, RateLimitDecision, RateLimitPolicy, RateLimitScope, TaskRef, Timestamp,
};

use self::keyed::{KeyLimiter, TenantLimiter};
use crate::api::record::Message;
use crate::api::subscription::ByTopic;
use crate::config::limits::{Change, Rate, TopicRates};
use crate::config::resolved::Settings;
use crate::member::gate::EngineCore;

/// The min delay for a rate-limited record. It caps the member loop at 500 wake-ups a second, even at a rate of many
/// thousands of records. Throughput does not suffer, because the burst size far exceeds the records that become due
/// between two wake-ups.
const MIN_DELAY: Duration = Duration::from_millis(2);

/// How often records check whether the member's share of the group's rate is known.
const SHARE_POLL_INTERVAL: Duration = Duration::from_millis(50);

/// The limiters' clock. It is set to the loop's current time before each check.
#[derive(Clone, Debug, Default)]
struct LoopClock(Arc<AtomicU64>);

impl LoopClock {
    fn set(&self, now: Timestamp) {
        // Relaxed: only one thread uses the clock.
        self.0.store(now.as_nanos(), Ordering::Relaxed);
    }
}

impl Clock for LoopClock {
    type Instant = Nanos;

    fn now(&self) -> Nanos {
        Nanos::new(self.0.load(Ordering::Relaxed))
    }
}

type Middleware = NoOpMiddleware<Nanos>;
type DirectLimiter = RateLimiter<NotKeyed, InMemoryState, LoopClock, Middleware>;

/// The rate limiters of a topic.
struct TopicLimiters {
    rates: TopicRates,
    topic_limiter: Option<DirectLimiter>,
    keys: Option<KeyLimiter>,
    /// The index of the topic's route.
    route: Option<usize>,
}

struct Limiters {
    clock: LoopClock,
    hasher: LaneNames,
    /// The rates of topics that have their own route.
    by_route: ByTopic<TopicRates>,
    /// The rates of all other topics.
    default_rates: TopicRates,
    /// The routes of topics that have their own, and that of all others.
    routes: (ByTopic<usize>, Option<usize>),
    /// By route.
    tenants: Vec<Option<TenantLimiter>>,
    rate: Option<Rate>,
    engine_limiter: Option<DirectLimiter>,
    group_rate: Option<Rate>,
    group_share: f64,
    /// `None` while the share is 0.
    group_limiter: Option<DirectLimiter>,
    topics: Vec<TopicLimiters>,
    by_name: HashMap<String, usize>,
    /// Caches each partition's index into `topics`, by partition slot. An entry is valid for one assignment epoch,
    /// because the slot may be reused for another partition.
    topic_by_slot: Vec<Option<(Epoch, usize)>>,
}

impl Limiters {
    fn new_direct_limiter(&self, rate: Option<Rate>) -> Option<DirectLimiter> {
        rate.map(|rate| RateLimiter::direct_with_clock(rate.quota(), self.clock.clone()))
    }

    /// Returns the index of a topic, adding the topic if it is new.
    fn topic_index(&mut self, name: &str) -> usize {
        if let Some(index) = self.by_name.get(name) {
            return *index;
        }
        // Evict idle keys each time the number of topics doubles, so that the keys of deleted topics don't stay in
        // memory forever.
        if self.topics.len().is_power_of_two() {
            let keys = self
                .topics
                .iter_mut()
                .filter_map(|topic| topic.keys.as_mut());
            keys.for_each(KeyLimiter::evict_idle);
        }
        let rates = self.by_route.get(name).unwrap_or(self.default_rates);
        let index = self.topics.len();
        self.topics.push(TopicLimiters {
            rates,
            topic_limiter: self.new_direct_limiter(rates.topic),
            keys: self.new_key_limiter(rates.key),
            route: self.routes.0.get(name).or(self.routes.1),
        });
        self.by_name.insert(name.to_owned(), index);
        index
    }

    fn new_key_limiter(&self, rate: Option<Rate>) -> Option<KeyLimiter> {
        rate.map(|rate| KeyLimiter::new(rate, &self.clock, self.hasher.clone()))
    }

    fn change(&mut self, change: &Change) {
        match change {
            Change::Rate(rate) => {
                self.rate = *rate;
                self.engine_limiter = self.new_direct_limiter(*rate);
            }
            Change::TopicRate(topic, rate) => {
                let index = self.topic_index(topic);
                self.topics[index].rates.topic = *rate;
                self.topics[index].topic_limiter = self.new_direct_limiter(*rate);
            }
            Change::KeyRate(topic, rate) => {
                let index = self.topic_index(topic);
                self.topics[index].rates.key = *rate;
                self.topics[index].keys = self.new_key_limiter(*rate);
            }
            Change::Concurrency(..) => {}
        }
    }

    fn is_unlimited(&self) -> bool {
        let known = self.topics.iter().map(|topic| &topic.rates);
        let by_route = self.by_route.values().chain([&self.default_rates]);
        self.rate.is_none()
            && self.group_rate.is_none()
            && self.tenants.iter().all(Option::is_none)
            && known
                .chain(by_route)
                .all(|rates| *rates == TopicRates::default())
    }

    fn topic_index_of_record(&mut self, at: &TaskRef, message: &Message) -> usize {
        let slot = at.slot;
        if let Some(Some((epoch, index))) = self.topic_by_slot.get(slot.index())
            && *epoch == at.epoch
        {
            return *index;
        }
        let index = self.topic_index(message.topic_name());
        if self.topic_by_slot.len() <= slot.index() {
            self.topic_by_slot.resize(slot.index() + 1, None);
        }
        self.topic_by_slot[slot.index()] = Some((at.epoch, index));
        index
    }

    fn check(
        &mut self,
        at: &TaskRef,
        message: &Message,
        passed: u8,
        now: Timestamp,
    ) -> RateLimitDecision {
        self.clock.set(now);
        let index = self.topic_index_of_record(at, message);
        let topic = &mut self.topics[index];
        let check_key = |topic: &mut TopicLimiters| match (&mut topic.keys, message.key()) {
            (Some(keys), Some(key)) => keys.check(key),
            _ => Ok(()),
        };
        let check_direct = |direct: &Option<DirectLimiter>| {
            direct
                .as_ref()
                .map_or(Ok(()), |its| its.check().map_err(|until| earliest(&until)))
        };
        let wait = |until: Timestamp, whose, passed| RateLimitDecision::Wait {
            until: until.max(now.after(MIN_DELAY)),
            whose,
            passed,
        };
        if passed < 1
            && let Err(until) = check_key(topic)
        {
            return wait(until, RateLimitScope::Lane, 0);
        }
        let tenants = topic.route.and_then(|route| self.tenants[route].as_mut());
        let tenants = tenants.filter(|_| passed < 1);
        if let Some(until) = tenants.and_then(|tenants| tenants.reserve(message, now)) {
            return wait(until, RateLimitScope::Lane, 1);
        }
        if passed < 2
            && let Err(until) = check_direct(&topic.topic_limiter)
        {
            return wait(until, RateLimitScope::Partition, 1);
        }
        if passed < 3
            && let Err(until) = check_direct(&self.engine_limiter)
        {
            return wait(until, RateLimitScope::Member, 2);
        }
        if self.group_rate.is_some() && self.group_limiter.is_none() {
            return RateLimitDecision::Wait {
                until: now.after(SHARE_POLL_INTERVAL),
                whose: RateLimitScope::Member,
                passed: 3,
            };
        }
        match check_direct(&self.group_limiter) {
            Ok(()) => RateLimitDecision::Start,
            Err(until) => wait(until, RateLimitScope::Member, 3),
        }
    }
}

/// The engine's rate limits, owned by the member's thread.
pub(super) struct RateLimits(Arc<Mutex<Limiters>>);

impl RateLimits {
    /// Creates the rate limiters. `seed` is for hashing keys.
    pub(super) fn new(settings: &Settings, seed: u64) -> Self {
        let route_rates = |route: usize| settings.routes[route].rates;
        let by_route = settings.by_topic(route_rates);
        let default_rates = settings
            .default_route
            .map_or(TopicRates::default(), route_rates);
        let rate = settings.rate;
        let routes = settings.routes.iter();
        let tenants = routes.map(|route| TenantLimiter::new(route.tenants.as_ref()?));
        let mut limiters = Limiters {
            clock: LoopClock::default(),
            hasher: LaneNames::new(seed),
            tenants: tenants.collect(),
            routes: (settings.by_topic(|route| route), settings.default_route),
            by_route,
            default_rates,
            rate,
            engine_limiter: None,
            group_rate: settings.group_rate,
            group_share: 0.0,
            group_limiter: None,
            topics: Vec::new(),
            by_name: HashMap::new(),
            topic_by_slot: Vec::new(),
        };
        limiters.engine_limiter = limiters.new_direct_limiter(rate);
        Self(Arc::new(Mutex::new(limiters)))
    }

    /// Installs the limiters in the core, which then checks each record. Removes them while no rate is set.
    pub(super) fn apply_to(&self, core: &mut EngineCore) {
        let handle = LimiterHandle(Arc::clone(&self.0));
        core.set_rate_limiter((!lock(&self.0).is_unlimited()).then(|| Box::new(handle) as _));
    }

    /// Sets this member's share of the group's rate, from 0 to 1.
    pub(super) fn set_group_share(&self, share: f64, now: Timestamp) {
        let mut limiters = lock(&self.0);
        if std::mem::replace(&mut limiters.group_share, share)
            .total_cmp(&share)
            .is_ne()
        {
            limiters.clock.set(now);
            let quota = limiters
                .group_rate
                .filter(|_| share > 0.0)
                .map(|rate| rate.quota_of_share(share));
            limiters.group_limiter =
                quota.map(|quota| RateLimiter::direct_with_clock(quota, limiters.clock.clone()));
        }
    }

    pub(super) fn change(&self, change: &Change, core: &mut EngineCore, now: Timestamp) {
        let mut limiters = lock(&self.0);
        limiters.clock.set(now);
        limiters.change(change);
        let has_reservations = limiters.tenants.iter().any(Option::is_some);
        drop(limiters);
        // With a tenant's rate the limiters stay installed. Installing them again would void the reserved permits.
        if !has_reservations {
            self.apply_to(core);
        }
    }
}

fn earliest(until: &NotUntil<Nanos>) -> Timestamp {
    Timestamp::from_nanos(until.earliest_possible().as_u64())
}

fn lock(limiters: &Mutex<Limiters>) -> MutexGuard<'_, Limiters> {
    limiters.lock().unwrap_or_else(PoisonError::into_inner)
}

/// Adapts the limiters to the core's rate limiting trait.
struct LimiterHandle(Arc<Mutex<Limiters>>);

impl RateLimitPolicy<Message> for LimiterHandle {
    fn turn(
        &mut self,
        at: &TaskRef,
        message: &Message,
        passed: u8,
        now: Timestamp,
    ) -> RateLimitDecision {
        lock(&self.0).check(at, message, passed, now)
    }
}

impl fmt::Debug for LimiterHandle {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("LimiterHandle").finish_non_exhaustive()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn at(nanos: u64) -> Timestamp {
        Timestamp::from_nanos(nanos)
    }

    #[test]
    fn burst_is_a_tenth_of_a_second() {
        let clock = LoopClock::default();
        let direct: DirectLimiter =
            RateLimiter::direct_with_clock(Rate::per_second(1_000).quota(), clock.clone());
        let mut started = 0;
        for millis in 0..=2_000_u64 {
            clock.set(at(1 + millis * 1_000_000));
            while direct.check().is_ok() {
                started += 1;
            }
        }
        assert_eq!(started, 2_100);
    }
}
