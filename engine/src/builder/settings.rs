//! Settings that an application reads from its own configuration.

mod values;

use std::time::Duration;

use serde::Deserialize;

use self::values::{Bytes, Share, Written};
use super::Builder;
use crate::route::RouteSettings;
use crate::{Circuit, CommitMode, Exhausted, Rate, Retry};

/// The settings that operators tune, as a part of your own configuration in any self-describing format of serde.
/// [`Builder::settings`] applies them. Needs the feature `serde`.
///
/// Every name may be left out, and may have underscores in place of hyphens. An unknown name is an error.
///
/// | name | example | sets |
/// |---|---|---|
/// | `concurrency` | `64` | [`Builder::concurrency`] |
/// | `rate`, `topic-rate`, `key-rate` | `"500/s"`, `"30/min"` | [`Builder::rate`], [`Builder::topic_rate`], [`Builder::key_rate`] |
/// | `memory` | `"256MiB"` | [`Builder::memory_budget`] |
/// | `commit-interval` | `"1s"` | the interval of the [`CommitMode`]. Transactions stay on |
/// | `retry` | `{ first = "1s", factor = 2, up-to = "1m", jitter = "20%", attempts = 10, then = "dead-letter" }` | [`Retry`]. `then` is `hold`, `skip`, `dead-letter` or `stop` |
/// | `circuit` | `{ share = "50%", of-last = 50, at-least = 20, window = "10s", open-for = "5s", up-to = "1m", probes = 1 }` | [`Circuit`]. An empty table turns on the default one |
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
    concurrency: Option<Written<u32>>,
    rate: Option<Written<Rate>>,
    #[serde(alias = "topic_rate")]
    topic_rate: Option<Written<Rate>>,
    #[serde(alias = "key_rate")]
    key_rate: Option<Written<Rate>>,
    memory: Option<Written<Bytes>>,
    #[serde(alias = "commit_interval")]
    commit_interval: Option<Written<Duration>>,
    retry: Option<RetrySettings>,
    circuit: Option<CircuitSettings>,
}

#[derive(Clone, Copy, Debug, PartialEq, Deserialize)]
#[serde(deny_unknown_fields, rename_all = "kebab-case")]
struct RetrySettings {
    first: Option<Written<Duration>>,
    factor: Option<Written<f64>>,
    #[serde(alias = "up_to")]
    up_to: Option<Written<Duration>>,
    jitter: Option<Written<Share>>,
    attempts: Option<Written<u32>>,
    then: Option<Written<Exhausted>>,
}

#[derive(Clone, Copy, Debug, PartialEq, Deserialize)]
#[serde(deny_unknown_fields, rename_all = "kebab-case")]
struct CircuitSettings {
    share: Option<Written<Share>>,
    #[serde(alias = "of_last")]
    of_last: Option<Written<u32>>,
    #[serde(alias = "at_least")]
    at_least: Option<Written<u32>>,
    window: Option<Written<Duration>>,
    #[serde(alias = "open_for")]
    open_for: Option<Written<Duration>>,
    #[serde(alias = "up_to")]
    up_to: Option<Written<Duration>>,
    probes: Option<Written<u32>>,
}

impl Builder {
    /// Applies settings over what the builder has so far, so call it last. Anything that they don't name stays, within a
    /// retry policy and a circuit too. [`Builder::build`] checks the ranges.
    ///
    /// They are for all routes, like [`Builder::defaults`]: a setting that was made on a [`Route`](crate::Route) itself wins.
    pub fn settings(mut self, settings: &Settings) -> Self {
        settings.change(&mut self.defaults, true);
        settings.change(&mut self.route_settings, false);
        self = set(self, settings.rate, Self::rate);
        self = set(self, settings.memory, |it, Bytes(bytes)| {
            it.memory_budget(bytes)
        });
        set(self, settings.commit_interval, |it, interval| {
            match it.commit {
                CommitMode::Transactional(_) => it.commit_mode(CommitMode::Transactional(interval)),
                _ => it.commit_interval(interval),
            }
        })
    }
}

impl Settings {
    /// Changes the settings that a route has. With `adds` it gets the others too.
    fn change(&self, route: &mut RouteSettings, adds: bool) {
        fn replace<T>(old: &mut Option<T>, new: Option<T>, adds: bool) {
            if new.is_some() && (adds || old.is_some()) {
                *old = new;
            }
        }
        let retry = self.retry.map(|it| it.over(route.retry));
        let circuit = self.circuit.map(|it| it.over(route.circuit));
        replace(&mut route.retry, retry, adds);
        replace(&mut route.circuit, circuit, adds);
        replace(
            &mut route.concurrency,
            self.concurrency.map(|it| it.0),
            adds,
        );
        replace(&mut route.topic_rate, self.topic_rate.map(|it| it.0), adds);
        replace(&mut route.key_rate, self.key_rate.map(|it| it.0), adds);
    }
}

impl RetrySettings {
    fn over(self, retry: Option<Retry>) -> Retry {
        let retry = set(retry.unwrap_or_default(), self.first, Retry::first);
        let retry = set(retry, self.factor, Retry::factor);
        let retry = set(retry, self.up_to, Retry::up_to);
        let retry = set(retry, self.jitter, |it, Share(share)| it.jitter(share));
        let retry = set(retry, self.then, Retry::then);
        set(retry, self.attempts, |it, most| {
            it.attempts(most, it.policy().exhausted)
        })
    }
}

impl CircuitSettings {
    fn over(self, circuit: Option<Circuit>) -> Circuit {
        let circuit = set(circuit.unwrap_or_default(), self.window, Circuit::window);
        let circuit = set(circuit, self.share, |it, Share(share)| it.share(share));
        let circuit = set(circuit, self.of_last, Circuit::of_last);
        let circuit = set(circuit, self.at_least, Circuit::at_least);
        let circuit = set(circuit, self.open_for, Circuit::open_for);
        let circuit = set(circuit, self.up_to, Circuit::up_to);
        set(circuit, self.probes, Circuit::probes)
    }
}

/// Calls a setter if there is a value for it.
fn set<T, V>(whole: T, value: Option<Written<V>>, setter: impl FnOnce(T, V) -> T) -> T {
    match value {
        Some(Written(value)) => setter(whole, value),
        None => whole,
    }
}

#[cfg(test)]
mod tests {
    use serde_json::{from_value, json};

    use super::*;
    use crate::{ClientConfig, Keyway, Record, Route};

    const SECOND: Duration = Duration::from_secs(1);

    #[test]
    fn settings_change_what_they_name_and_nothing_else() {
        let settings = json!({
            "concurrency": "64", "rate": 500, "key_rate": "30/min", "memory": "64Mi", "commit-interval": "5s",
            "retry": {"first": "2s", "attempts": 7}, "circuit": {"share": "70%", "probes": 2},
        });
        let route = || Route::handler(|_: &Record| ());
        let mut builder = Keyway::builder(ClientConfig::new())
            .topics(["a"])
            .route(route())
            .topic("b", route())
            .topic("c", route().concurrency(4))
            .concurrency(8)
            .retry(Retry::every(SECOND).attempts(3, Exhausted::Skip))
            .commit_mode(CommitMode::Transactional(SECOND))
            .settings(&from_value(settings).expect("settings"));
        assert_eq!(builder.commit, CommitMode::Transactional(5 * SECOND));
        assert_eq!(builder.rate, Some(Rate::per_second(500)));
        assert_eq!(builder.memory_budget, 64 << 20);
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
    }

    #[test]
    fn a_wrong_setting_is_told_what_to_write() {
        for (settings, told) in [
            (json!({"concurency": 1}), "`concurrency`"),
            (json!({"concurrency": -1}), "a whole number"),
            (json!({"commit-interval": 500}), "500ms or 500s"),
            (json!({"retry": {"then": "drop"}}), "dead-letter"),
            (json!({"circuit": {"share": 50}}), "50%"),
        ] {
            let error = from_value::<Settings>(settings).expect_err(told);
            assert!(error.to_string().contains(told), "{error}");
        }
    }
}
