//! Settings that an application reads from its own configuration.

mod values;

use std::time::Duration;

use serde::Deserialize;

use self::values::{ByteRate, Bytes, Fraction, Parsed};
use super::Builder;
use crate::config::circuit_breaker::Circuit;
use crate::config::limits::Rate;
use crate::config::retry::Retry;
use crate::config::route::RouteSettings;
use crate::config::tenants::Tenants;
use keyway_core::{Adaptive, Exhausted};
use keyway_offsets::KeySelector;
use keyway_rider::MapFormat;

/// The settings that operators tune, as a part of your own configuration in any self-describing format of serde.
/// [`Builder::settings`] applies them. Needs the feature `serde`.
///
/// Every name may be left out, and may have underscores in place of hyphens. An unknown name is an error.
///
/// | name | example | sets |
/// |---|---|---|
/// | `concurrency` | `64` | [`Builder::concurrency`] |
/// | `rate`, `topic-rate`, `key-rate` | `"500/s"`, `"30/min"` | [`Builder::rate`], [`Builder::topic_rate`], [`Builder::key_rate`] |
/// | `group-rate` | `"2000/s"` | [`Builder::group_rate`] |
/// | `adaptive` | `"off"`, `"observe"`, `"enforce"` | [`Builder::adaptive`] |
/// | `delay` | `"10m"` | [`Builder::delay`] |
/// | `expire-after`, `expired` | `"1h"`, and `"skip"` (the default) or `"dead-letter"` | [`Builder::expire_after`] |
/// | `latest-wins` | `true` | [`Builder::latest_wins`] |
/// | `memory` | `"256MiB"` | [`Builder::memory_budget`] |
/// | `commit-interval` | `"1s"` | the interval of the [`CommitMode`](crate::CommitMode). A transactional mode stays transactional |
/// | `lease` | `"30s"` | [`Builder::lease`] |
/// | `map-format` | `"compact"`, `"java"` | [`Builder::map_format`] |
/// | `defer-keys` | `true` | [`Builder::defer_keys`] |
/// | `remember-failures` | `true` | [`Builder::remember_failures`] |
/// | `catch-up-rate` | `"16MiB/s"` | [`Builder::catch_up_rate`] |
/// | `tenants` | `{ by = "header:tenant", lanes = 16, rate = "100/s" }` | [`Tenants`]. `by` is required, and may also be `prefix:DELIMITER` or `key` |
/// | `retry` | `{ first = "1s", factor = 2, up-to = "1m", jitter = "20%", attempts = 10, then = "dead-letter", strict = true }` | [`Retry`]. `then` is `hold`, `skip`, `dead-letter` or `stop` |
/// | `circuit` | `{ share = "50%", of-last = 50, at-least = 20, window = "10s", open-for = "5s", up-to = "1m", probes = 1 }` | [`Circuit`]. An empty table enables the default circuit breaker |
///
/// ```
/// # fn main() -> Result<(), serde_json::Error> {
/// let text = r#"{"concurrency": 64, "rate": "500/s", "retry": {"first": "200ms", "attempts": 10}}"#;
/// let settings: keyway::Settings = serde_json::from_str(text)?;
/// let builder = keyway::Keyway::builder(keyway::ClientConfig::new()).settings(&settings);
/// # Ok(())
/// # }
/// ```
#[derive(Clone, Debug, Default, PartialEq, Deserialize)]
#[serde(deny_unknown_fields, rename_all = "kebab-case")]
pub struct Settings {
    concurrency: Option<Parsed<u32>>,
    rate: Option<Parsed<Rate>>,
    #[serde(alias = "topic_rate")]
    topic_rate: Option<Parsed<Rate>>,
    #[serde(alias = "key_rate")]
    key_rate: Option<Parsed<Rate>>,
    #[serde(alias = "group_rate")]
    group_rate: Option<Parsed<Rate>>,
    adaptive: Option<Parsed<Adaptive>>,
    delay: Option<Parsed<Duration>>,
    #[serde(alias = "expire_after")]
    expire_after: Option<Parsed<Duration>>,
    expired: Option<Parsed<Exhausted>>,
    #[serde(alias = "latest_wins")]
    latest_wins: Option<Parsed<bool>>,
    memory: Option<Parsed<Bytes>>,
    #[serde(alias = "commit_interval")]
    commit_interval: Option<Parsed<Duration>>,
    lease: Option<Parsed<Duration>>,
    #[serde(alias = "map_format")]
    map_format: Option<Parsed<MapFormat>>,
    #[serde(alias = "defer_keys")]
    defer_keys: Option<Parsed<bool>>,
    #[serde(alias = "remember_failures")]
    remember_failures: Option<Parsed<bool>>,
    #[serde(alias = "catch_up_rate")]
    catch_up_rate: Option<Parsed<ByteRate>>,
    retry: Option<RetrySettings>,
    circuit: Option<CircuitSettings>,
    tenants: Option<TenantSettings>,
}

#[derive(Clone, Debug, PartialEq, Deserialize)]
#[serde(deny_unknown_fields)]
struct TenantSettings {
    by: Parsed<KeySelector>,
    lanes: Option<Parsed<u32>>,
    rate: Option<Parsed<Rate>>,
}

#[derive(Clone, Copy, Debug, PartialEq, Deserialize)]
#[serde(deny_unknown_fields, rename_all = "kebab-case")]
struct RetrySettings {
    first: Option<Parsed<Duration>>,
    factor: Option<Parsed<f64>>,
    #[serde(alias = "up_to")]
    up_to: Option<Parsed<Duration>>,
    jitter: Option<Parsed<Fraction>>,
    attempts: Option<Parsed<u32>>,
    then: Option<Parsed<Exhausted>>,
    strict: Option<Parsed<bool>>,
}

#[derive(Clone, Copy, Debug, PartialEq, Deserialize)]
#[serde(deny_unknown_fields, rename_all = "kebab-case")]
struct CircuitSettings {
    share: Option<Parsed<Fraction>>,
    #[serde(alias = "of_last")]
    of_last: Option<Parsed<u32>>,
    #[serde(alias = "at_least")]
    at_least: Option<Parsed<u32>>,
    window: Option<Parsed<Duration>>,
    #[serde(alias = "open_for")]
    open_for: Option<Parsed<Duration>>,
    #[serde(alias = "up_to")]
    up_to: Option<Parsed<Duration>>,
    probes: Option<Parsed<u32>>,
}

/// # Settings from a file
impl Builder {
    /// Applies settings on top of the builder's current ones, so call it last. Unset fields keep their values, also
    /// within a retry policy and a circuit breaker. [`Builder::build`] checks the ranges.
    ///
    /// The settings apply to all routes, like [`Builder::defaults`]: a setting that was made on a
    /// [`Route`](crate::Route) itself wins.
    pub fn settings(mut self, settings: &Settings) -> Self {
        settings.apply_to_route(&mut self.defaults, true);
        settings.apply_to_route(&mut self.route_settings, false);
        self = set_if_some(self, settings.rate, Self::rate);
        self = set_if_some(self, settings.group_rate, Self::group_rate);
        self = set_if_some(self, settings.lease, Self::lease);
        self = set_if_some(self, settings.map_format, Self::map_format);
        self = set_if_some(self, settings.defer_keys, Self::defer_keys);
        self = set_if_some(self, settings.remember_failures, |mut it, is_on| {
            it.remembers_failures = is_on;
            it
        });
        self = set_if_some(self, settings.catch_up_rate, |it, ByteRate(rate)| {
            it.catch_up_rate(rate)
        });
        self = set_if_some(self, settings.memory, |it, Bytes(bytes)| {
            it.memory_budget(bytes)
        });
        set_if_some(self, settings.commit_interval, Self::commit_interval)
    }
}

impl Settings {
    /// Overrides the settings that a route already has. With `fill_unset`, also sets those that it lacks.
    fn apply_to_route(&self, route: &mut RouteSettings, fill_unset: bool) {
        fn replace<T>(old: &mut Option<T>, new: Option<T>, fill_unset: bool) {
            if new.is_some() && (fill_unset || old.is_some()) {
                *old = new;
            }
        }
        let retry = self.retry.map(|it| it.apply_to(route.retry));
        let backoff = self.retry.map(|it| it.apply_to(route.retry_delay));
        let circuit = self.circuit.map(|it| it.apply_to(route.circuit));
        let tenants = self
            .tenants
            .as_ref()
            .map(|it| it.apply_to(route.tenants.clone()));
        replace(&mut route.tenants, tenants, fill_unset);
        replace(&mut route.retry, retry, fill_unset);
        replace(&mut route.retry_delay, backoff, fill_unset);
        replace(&mut route.circuit, circuit, fill_unset);
        replace(
            &mut route.adaptive,
            self.adaptive.map(|it| it.0),
            fill_unset,
        );
        replace(&mut route.delay, self.delay.map(|it| it.0), fill_unset);
        replace(
            &mut route.expire_after,
            self.expire_after.map(|it| it.0),
            fill_unset,
        );
        replace(&mut route.expired, self.expired.map(|it| it.0), fill_unset);
        replace(
            &mut route.latest_wins,
            self.latest_wins.map(|it| it.0),
            fill_unset,
        );
        replace(
            &mut route.concurrency,
            self.concurrency.map(|it| it.0),
            fill_unset,
        );
        replace(
            &mut route.topic_rate,
            self.topic_rate.map(|it| it.0),
            fill_unset,
        );
        replace(
            &mut route.key_rate,
            self.key_rate.map(|it| it.0),
            fill_unset,
        );
    }
}

impl RetrySettings {
    fn apply_to(self, retry: Option<Retry>) -> Retry {
        let retry = set_if_some(retry.unwrap_or_default(), self.first, Retry::first);
        let retry = set_if_some(retry, self.factor, Retry::factor);
        let retry = set_if_some(retry, self.up_to, Retry::up_to);
        let retry = set_if_some(retry, self.jitter, |it, Fraction(share)| it.jitter(share));
        let retry = set_if_some(retry, self.then, Retry::then);
        let retry = set_if_some(retry, self.strict, Retry::with_strict);
        set_if_some(retry, self.attempts, |it, max| {
            it.attempts(max, it.policy().exhausted)
        })
    }
}

impl CircuitSettings {
    fn apply_to(self, circuit: Option<Circuit>) -> Circuit {
        let circuit = set_if_some(circuit.unwrap_or_default(), self.window, Circuit::window);
        let circuit = set_if_some(circuit, self.share, |it, Fraction(share)| it.share(share));
        let circuit = set_if_some(circuit, self.of_last, Circuit::of_last);
        let circuit = set_if_some(circuit, self.at_least, Circuit::at_least);
        let circuit = set_if_some(circuit, self.open_for, Circuit::open_for);
        let circuit = set_if_some(circuit, self.up_to, Circuit::up_to);
        set_if_some(circuit, self.probes, Circuit::probes)
    }
}

impl TenantSettings {
    fn apply_to(&self, tenants: Option<Tenants>) -> Tenants {
        let mut tenants = tenants.unwrap_or_else(|| Tenants::by(KeySelector::Key));
        tenants.by = self.by.0.clone();
        let tenants = set_if_some(tenants, self.lanes, Tenants::lanes);
        set_if_some(tenants, self.rate, Tenants::rate)
    }
}

/// Calls a setter if there is a value for it.
fn set_if_some<T, V>(whole: T, value: Option<Parsed<V>>, setter: impl FnOnce(T, V) -> T) -> T {
    match value {
        Some(Parsed(value)) => setter(whole, value),
        None => whole,
    }
}

#[cfg(test)]
mod tests {
    use serde_json::{from_value, json};

    use super::*;
    use crate::{ClientConfig, CommitMode, Keyway, Record, Route};

    const SECOND: Duration = Duration::from_secs(1);

    #[test]
    fn settings_override_only_named_fields() {
        let settings = json!({
            "concurrency": "64", "rate": 500, "key_rate": "30/min", "memory": "64Mi", "commit-interval": "5s",
            "map_format": "Java", "retry": {"first": "2s", "attempts": 7}, "circuit": {"share": "70%", "probes": 2},
            "tenants": {"by": "Header: tenant", "rate": "5/s"},
        });
        let route = || Route::handler(|_: &Record| ());
        let mut builder = Keyway::builder(ClientConfig::new())
            .topics(["a"])
            .route(route())
            .topic("b", route())
            .topic("c", route().concurrency(4))
            .concurrency(8)
            .tenants(Tenants::by(KeySelector::Key).lanes(4))
            .retry(Retry::every(SECOND).attempts(3, Exhausted::Skip))
            .commit_mode(CommitMode::Transactional(SECOND))
            .settings(&from_value(settings).expect("settings"));
        assert_eq!(builder.commit, Some(CommitMode::Transactional(5 * SECOND)));
        assert_eq!(builder.rate, Some(Rate::per_second(500)));
        assert_eq!(builder.memory_budget, 64 << 20);
        assert_eq!(builder.map_format, MapFormat::Java);
        let (routes, ..) = builder.take_routes().expect("routes");
        let calls: Vec<u32> = routes.iter().map(|route| route.concurrency).collect();
        assert_eq!(calls, [64, 64, 4]);
        assert_eq!(
            routes[0].retry,
            Retry::every(2 * SECOND).attempts(7, Exhausted::Skip)
        );
        assert_eq!(
            routes[1].retry,
            Retry::exponential(2 * SECOND).attempts(7, Exhausted::Hold)
        );
        assert_eq!(
            routes[2].circuit,
            Some(Circuit::default().share(0.7).probes(2))
        );
        assert_eq!(routes[0].rates.key, Some(Rate::per_minute(30)));
        let tenants = Tenants::by(KeySelector::Header("tenant".into())).rate(Rate::per_second(5));
        assert_eq!(routes[0].tenants, Some(tenants.clone().lanes(4)));
        assert_eq!(routes[1].tenants, Some(tenants));
    }

    #[test]
    fn strict_can_be_turned_on_and_off() {
        let (plain, strict) = (Retry::default(), Retry::default().strict());
        for (before, retry, after) in [
            (plain, json!({"strict": "yes"}), strict),
            (strict, json!({"strict": false}), plain),
            (strict, json!({"first": "1s"}), strict),
        ] {
            let settings = from_value(json!({ "retry": retry })).expect("settings");
            let builder = Keyway::builder(ClientConfig::new())
                .topics(["a"])
                .handler(|_: &Record| ());
            let (routes, ..) = builder
                .retry(before)
                .settings(&settings)
                .take_routes()
                .expect("routes");
            assert_eq!(routes[0].retry, after);
        }
    }

    #[test]
    fn invalid_settings_give_a_hint() {
        for (settings, expected) in [
            (json!({"concurency": 1}), "`concurrency`"),
            (json!({"concurrency": -1}), "a whole number"),
            (json!({"commit-interval": 500}), "500ms or 500s"),
            (json!({"retry": {"then": "drop"}}), "dead-letter"),
            (json!({"map-format": "dense"}), "`compact` or `java`"),
            (json!({"tenants": {"by": "tenant"}}), "header:NAME"),
            (json!({"tenants": {"lanes": 4}}), "`by`"),
            (json!({"circuit": {"share": 50}}), "50%"),
        ] {
            let error = from_value::<Settings>(settings).expect_err(expected);
            assert!(error.to_string().contains(expected), "{error}");
        }
    }
}
