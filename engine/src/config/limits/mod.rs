//! Limits that can be changed at run time: rate limits and concurrency.
//!
//! ```text
//!   Limits --Change--> the engine's own thread --> rate limiters, which the core consults before each dispatch
//!                                              '-> concurrency: the core and the workers of a route
//! ```
//!
//! Out-of-range values are rejected here, before they are sent to that thread.

mod rate;

use std::fmt;
use std::sync::Arc;

use keyway_core::RouteId;

pub use self::rate::Rate;
pub(crate) use self::rate::TopicRates;
use crate::api::errors::build::{BuildError, in_range};
use crate::api::subscription::ByTopic;
use crate::base::debug_text::debug_as_display;

/// The error of a limit that could not be changed.
#[derive(Clone, PartialEq, thiserror::Error)]
#[non_exhaustive]
pub enum LimitError {
    /// The number is outside its range.
    #[error(transparent)]
    OutOfRange(BuildError),
    /// The topic has no route of its own. Its concurrency is that of the default route: use [`Limits::set_concurrency`].
    #[error(
        "`{topic}` has no route of its own: give it one with `Builder::topic`, or set the default route's concurrency"
    )]
    NoRoute {
        /// The topic.
        topic: String,
    },
    /// There is no default route, since every topic has its own: use [`Limits::set_topic_concurrency`].
    #[error("there is no default route: name a topic with `set_topic_concurrency`")]
    NoDefaultRoute,
    /// The engine has ended.
    #[error("the engine has ended")]
    Ended,
}

debug_as_display!(LimitError);

/// A limit change, sent to the member loop.
#[derive(Clone, Debug, PartialEq)]
pub(crate) enum Change {
    /// The rate limit of the whole engine.
    Rate(Option<Rate>),
    /// The rate limit of a topic.
    TopicRate(String, Option<Rate>),
    /// The per-key rate limit of a topic.
    KeyRate(String, Option<Rate>),
    /// The concurrency of a route.
    Concurrency(RouteId, u32),
}

impl fmt::Display for Change {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let rate = |rate: &Option<Rate>| match rate {
            Some(rate) => rate.to_string(),
            None => "none".to_owned(),
        };
        match self {
            Self::Rate(to) => write!(f, "the rate limit of all topics is {}", rate(to)),
            Self::TopicRate(topic, to) => write!(f, "the rate limit of {topic} is {}", rate(to)),
            Self::KeyRate(topic, to) => {
                write!(f, "the per-key rate limit of {topic} is {}", rate(to))
            }
            Self::Concurrency(_, calls) => write!(f, "the concurrency limit is {calls}"),
        }
    }
}

/// Changes the limits of a running engine, from any thread. [`Engine::limits`](crate::Engine::limits) returns it.
///
/// Its methods return at once, and a change applies to the next record that starts. Records that are already delayed
/// keep their start time, which is at most one interval of the old rate away. Changes last until the engine stops.
///
/// ```no_run
/// # fn tune(engine: &keyway::Engine) -> Result<(), keyway::LimitError> {
/// use keyway::Rate;
///
/// let limits = engine.limits();
/// limits.set_rate(Rate::per_second(5_000))?;
/// limits.set_key_rate("orders", Rate::per_second(10))?;
/// limits.set_topic_rate("orders", None)?; // removes the limit
/// limits.set_concurrency(64)?;
/// # Ok(())
/// # }
/// ```
#[derive(Clone)]
pub struct Limits {
    send: Arc<dyn Fn(Change) -> bool + Send + Sync>,
    routes: Arc<Routes>,
}

/// The routes of an engine, and the highest concurrency of each.
#[derive(Debug)]
pub(crate) struct Routes {
    /// Maximum concurrency, by route.
    pub(crate) max_concurrency: Vec<u32>,
    pub(crate) by_topic: ByTopic<RouteId>,
    pub(crate) default: Option<RouteId>,
}

impl fmt::Debug for Limits {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Limits")
            .field("routes", &self.routes)
            .finish_non_exhaustive()
    }
}

impl Limits {
    /// Returns the limits of an engine with these routes. `send` returns false once the engine has ended.
    pub(crate) fn new(
        routes: Routes,
        send: impl Fn(Change) -> bool + Send + Sync + 'static,
    ) -> Self {
        Self {
            send: Arc::new(send),
            routes: Arc::new(routes),
        }
    }

    /// Sets how many records of the whole engine may start in a second. `None` removes the limit.
    ///
    /// # Errors
    /// For a rate outside its range, or after the engine's end.
    pub fn set_rate(&self, rate: impl Into<Option<Rate>>) -> Result<(), LimitError> {
        self.send(Change::Rate(checked_rate("rate", rate.into())?))
    }

    /// Sets how many records of a topic may start in a second. `None` removes the limit. The topic need not have a partition
    /// on this member yet.
    ///
    /// # Errors
    /// As [`Limits::set_rate`].
    pub fn set_topic_rate(
        &self,
        topic: &str,
        rate: impl Into<Option<Rate>>,
    ) -> Result<(), LimitError> {
        let rate = checked_rate("topic_rate", rate.into())?;
        self.send(Change::TopicRate(topic.to_owned(), rate))
    }

    /// Sets how many records of each key of a topic may start in a second. `None` removes the limit.
    ///
    /// # Errors
    /// As [`Limits::set_rate`].
    pub fn set_key_rate(
        &self,
        topic: &str,
        rate: impl Into<Option<Rate>>,
    ) -> Result<(), LimitError> {
        let rate = checked_rate("key_rate", rate.into())?;
        self.send(Change::KeyRate(topic.to_owned(), rate))
    }

    /// Sets the concurrency of the default route; see [`Route::concurrency`](crate::Route::concurrency). Lowering it
    /// cancels nothing: running calls finish, and the records queued behind them go to other workers.
    ///
    /// # Errors
    /// For a number outside its range, without a default route, or after the engine's end.
    pub fn set_concurrency(&self, calls: u32) -> Result<(), LimitError> {
        let route = self.routes.default.ok_or(LimitError::NoDefaultRoute)?;
        self.set_route_concurrency(route, calls)
    }

    /// Sets how many calls run at once for a topic that has a route of its own.
    ///
    /// # Errors
    /// As [`Limits::set_concurrency`], and for a topic without a route of its own.
    pub fn set_topic_concurrency(&self, topic: &str, calls: u32) -> Result<(), LimitError> {
        let route = self.routes.by_topic.get(topic);
        let route = route.ok_or_else(|| LimitError::NoRoute {
            topic: topic.to_owned(),
        })?;
        self.set_route_concurrency(route, calls)
    }

    fn set_route_concurrency(&self, route: RouteId, calls: u32) -> Result<(), LimitError> {
        check_concurrency(calls, self.routes.max_concurrency[route.index()])
            .map_err(LimitError::OutOfRange)?;
        self.send(Change::Concurrency(route, calls))
    }

    fn send(&self, change: Change) -> Result<(), LimitError> {
        if (self.send)(change) {
            return Ok(());
        }
        Err(LimitError::Ended)
    }
}

fn checked_rate(setting: &'static str, rate: Option<Rate>) -> Result<Option<Rate>, LimitError> {
    if let Some(rate) = rate {
        rate.check(setting).map_err(LimitError::OutOfRange)?;
    }
    Ok(rate)
}

/// Maximum concurrency of a handler that takes a thread per call. A higher value is most likely a typo.
pub(crate) const MAX_THREADS: u32 = 4_096;

/// Maximum concurrency of async and CPU-bound handlers.
pub(crate) const MAX_CONCURRENCY: u32 = 1_000_000;

pub(crate) fn check_concurrency(calls: u32, max: u32) -> Result<(), BuildError> {
    let expected = match max {
        MAX_THREADS => "from 1 to 4,096 calls at once, since each takes a thread",
        _ => "from 1 to 1,000,000 calls at once",
    };
    in_range("concurrency", calls, (1..=max).contains(&calls), expected)
}
