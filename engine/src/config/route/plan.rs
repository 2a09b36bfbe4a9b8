//! Resolves a route's settings: its own first, then the builder's defaults, then the built-in defaults.

use std::time::Duration;

use keyway_core::{Adaptive, BatchConfig, Exhausted, Ordering, OverloadPolicy};

use super::{
    DEFAULT_CONCURRENCY, DEFAULT_REPLACE_STUCK, DEFAULT_STUCK_AFTER, HandlerRequirements, LaneRule,
};
use crate::api::dead_letters::DeadLetters;
use crate::api::errors::build::MAX_DURATION;
use crate::api::handler::Handler;
use crate::base::runbook;
use crate::config::circuit_breaker::Circuit;
use crate::config::limits::{MAX_CONCURRENCY, MAX_THREADS, Rate, TopicRates};
use crate::config::retry::Retry;
use crate::config::tenants::Tenants;

/// Declares each setting once, named after its method, so that none is missed when two sets are merged.
macro_rules! settings {
    ($($name:ident: $value:ty,)+) => {
        /// The settings of a route; `None` for those that are unset.
        #[derive(Clone, Debug, Default)]
        pub(crate) struct RouteSettings {
            $(pub(crate) $name: Option<$value>,)+
        }

        impl RouteSettings {
            /// Fills the settings that are missing here with those of `others`.
            pub(crate) fn or(self, others: &Self) -> Self {
                Self {
                    $($name: self.$name.or_else(|| others.$name.clone()),)+
                }
            }

            /// Returns the method names of the settings that are set.
            pub(crate) fn names(&self) -> Vec<&'static str> {
                let mut names = Vec::new();
                $(names.extend(self.$name.is_some().then_some(stringify!($name)));)+
                if self.retry.is_some() {
                    names.retain(|name| *name != "retry_delay");
                }
                names
            }
        }
    };
}

settings! {
    ordering: LaneRule,
    tenants: Tenants,
    concurrency: u32,
    topic_rate: Rate,
    key_rate: Rate,
    batch_max: usize,
    batch_bytes: usize,
    batch_wait: Duration,
    batch_same_lane: bool,
    // Only the attempt limit of `retry` counts, and only the backoff of `retry_delay`. `Route::retry` sets both.
    retry: Retry,
    retry_delay: Retry,
    circuit: Circuit,
    dead_letters: DeadLetters,
    allow_output_loops: bool,
    timeout: Duration,
    single_task: bool,
    stuck_after: Duration,
    replace_stuck: u32,
    adaptive: Adaptive,
    delay: Duration,
    expire_after: Duration,
    expired: Exhausted,
    latest_wins: bool,
}

impl RouteSettings {
    /// Returns the names of the settings that are set, but that this handler can't use.
    fn ignored_by(&self, handler: &Handler) -> Vec<&'static str> {
        let mut names = self.names();
        names.retain(|name| match *name {
            "single_task" => !matches!(handler, Handler::Async(_)),
            _ => name.starts_with("batch_") && !handler.is_batch(),
        });
        names
    }
}

/// A handler with all of its settings resolved.
#[derive(Clone, Debug)]
pub(crate) struct RoutePlan {
    pub(crate) handler: Handler,
    pub(crate) needs: HandlerRequirements,
    pub(crate) lanes: LaneRule,
    pub(crate) tenants: Option<Tenants>,
    pub(crate) concurrency: u32,
    pub(crate) batch: BatchConfig,
    pub(crate) retry: Retry,
    pub(crate) timeout: Option<Duration>,
    pub(crate) single_task: bool,
    pub(crate) circuit: Option<Circuit>,
    pub(crate) rates: TopicRates,
    pub(crate) stuck_after: Duration,
    pub(crate) replace_stuck: u32,
    pub(crate) dead_letters: Option<DeadLetters>,
    pub(crate) output_loops: bool,
    pub(crate) overload: OverloadPolicy,
}

impl RoutePlan {
    /// Resolves every setting: from the route's `own`, else the builder's `defaults`, else the built-in default.
    pub(super) fn new(
        handler: Handler,
        needs: HandlerRequirements,
        own: RouteSettings,
        defaults: &RouteSettings,
    ) -> Self {
        // Defaults are meant for whichever routes can use them.
        let ignored = own.ignored_by(&handler);
        if !ignored.is_empty() {
            tracing::warn!(
                settings = ignored.join(", "),
                runbook = runbook::SETTINGS,
                "these settings have no effect with this handler: those of batches need a batch handler, and `single_task` \
                 an async one"
            );
        }
        let timeout = own
            .timeout
            .or(defaults.timeout.filter(|_| needs.can_cancel(&handler)));
        // A stalled pipeline would not consume the extra records of replaced calls either.
        let replace_stuck = own.replace_stuck.or(needs.stream.as_ref().map(|_| 0));
        let mut settings = own.or(defaults);
        if needs.is_ordered_stream {
            settings.concurrency = Some(1);
        }
        let batch = BatchConfig::default();
        Self {
            lanes: settings
                .ordering
                .unwrap_or(LaneRule::Ordering(Ordering::Key)),
            tenants: settings.tenants,
            concurrency: settings.concurrency.unwrap_or_else(|| match handler {
                Handler::Cpu(_) => available_cores(),
                Handler::Threads(_) | Handler::Async(_) => DEFAULT_CONCURRENCY,
            }),
            batch: BatchConfig {
                max_records: settings.batch_max.unwrap_or(batch.max_records),
                max_bytes: settings.batch_bytes.unwrap_or(batch.max_bytes),
                wait: settings.batch_wait.unwrap_or(batch.wait),
                same_lane: settings.batch_same_lane.unwrap_or(batch.same_lane),
            },
            retry: (settings.retry.unwrap_or_default())
                .with_backoff_of(settings.retry_delay.unwrap_or_default()),
            timeout,
            single_task: settings.single_task.unwrap_or(false),
            circuit: settings.circuit,
            rates: TopicRates {
                topic: settings.topic_rate,
                key: settings.key_rate,
            },
            stuck_after: settings.stuck_after.unwrap_or(DEFAULT_STUCK_AFTER),
            replace_stuck: replace_stuck
                .or(settings.replace_stuck)
                .unwrap_or(DEFAULT_REPLACE_STUCK),
            dead_letters: settings.dead_letters,
            output_loops: settings.allow_output_loops.unwrap_or(false),
            overload: OverloadPolicy {
                adaptive: settings.adaptive.unwrap_or_default(),
                delay: settings.delay.unwrap_or_default().min(MAX_DURATION),
                expiry: settings
                    .expire_after
                    .map(|age| (age, settings.expired.unwrap_or(Exhausted::Skip))),
                latest_wins: settings.latest_wins.unwrap_or(false),
            },
            handler,
            needs,
        }
    }

    /// Returns the rule that puts records into lanes: that of the tenants, or else the ordering.
    pub(crate) fn lane_rule(&self) -> LaneRule {
        match &self.tenants {
            Some(tenants) => LaneRule::Selector(tenants.selector()),
            None => self.lanes.clone(),
        }
    }

    /// The highest concurrency that the handler may have.
    pub(crate) fn max_concurrency(&self) -> u32 {
        match self.handler {
            Handler::Threads(_) => MAX_THREADS,
            Handler::Cpu(_) | Handler::Async(_) => MAX_CONCURRENCY,
        }
    }
}

fn available_cores() -> u32 {
    std::thread::available_parallelism().map_or(1, |cores| cores.get() as u32)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn settings_of_other_handlers_are_ignored() {
        let settings = RouteSettings {
            batch_max: Some(5),
            concurrency: Some(5),
            single_task: Some(true),
            ..RouteSettings::default()
        };
        let ignored = [Handler::threads(|_| ()), Handler::threads_batch(|_| ())]
            .map(|it| settings.ignored_by(&it));
        assert_eq!(
            ignored,
            [vec!["batch_max", "single_task"], vec!["single_task"]]
        );
    }
}
