//! The plan of a route, made from its own settings, then the defaults of all routes, then the engine's.

use std::time::Duration;

use keyway_core::{BatchConfig, Ordering, RouteConfig};

use super::{DEFAULT_CONCURRENCY, DEFAULT_REPLACE_STUCK, DEFAULT_STUCK_AFTER, LaneRule, Needs};
use crate::circuit::Circuit;
use crate::dead_letters::DeadLetters;
use crate::handler::Handler;
use crate::limits::{MOST_CALLS, MOST_THREADS, Rate, TopicRates};
use crate::retry::Retry;

/// Declares the settings once, each by the name of its method, so that none is forgotten when two sets are joined.
macro_rules! settings {
    ($($name:ident: $value:ty,)+) => {
        /// The settings of a route; `None` for those that were not made.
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

            /// Names the settings that were made, by their methods.
            pub(crate) fn names(&self) -> Vec<&'static str> {
                let mut names = Vec::new();
                $(names.extend(self.$name.is_some().then_some(stringify!($name)));)+
                names
            }
        }
    };
}

settings! {
    ordering: LaneRule,
    concurrency: u32,
    topic_rate: Rate,
    key_rate: Rate,
    batch_max: usize,
    batch_bytes: usize,
    batch_wait: Duration,
    batch_same_lane: bool,
    retry: Retry,
    circuit: Circuit,
    dead_letters: DeadLetters,
    allow_output_loops: bool,
    timeout: Duration,
    stuck_after: Duration,
    replace_stuck: u32,
}

/// A handler with every setting decided.
#[derive(Clone, Debug)]
pub(crate) struct RoutePlan {
    pub(crate) handler: Handler,
    pub(crate) needs: Needs,
    pub(crate) lanes: LaneRule,
    pub(crate) concurrency: u32,
    pub(crate) batch: BatchConfig,
    pub(crate) retry: Retry,
    pub(crate) timeout: Option<Duration>,
    pub(crate) circuit: Option<Circuit>,
    pub(crate) rates: TopicRates,
    pub(crate) stuck_after: Duration,
    pub(crate) replace_stuck: u32,
    pub(crate) dead_letters: Option<DeadLetters>,
    pub(crate) output_loops: bool,
}

impl RoutePlan {
    /// Decides every setting: by the route's `own`, else the `defaults` of all routes, else the engine's.
    pub(super) fn new(
        handler: Handler,
        needs: Needs,
        own: RouteSettings,
        defaults: &RouteSettings,
    ) -> Self {
        let is_async = matches!(handler, Handler::Async(_)) && needs.stream.is_none();
        // A default applies to the routes that can have it: a call on a thread, or a pipeline, can't be broken off.
        let timeout = own.timeout.or(defaults.timeout.filter(|_| is_async));
        let settings = own.or(defaults);
        let batch = BatchConfig::default();
        Self {
            lanes: settings
                .ordering
                .unwrap_or(LaneRule::Ordering(Ordering::Key)),
            concurrency: settings.concurrency.unwrap_or_else(|| match handler {
                Handler::Cpu(_) => cores(),
                Handler::Threads(_) | Handler::Async(_) => DEFAULT_CONCURRENCY,
            }),
            batch: BatchConfig {
                max_records: settings.batch_max.unwrap_or(batch.max_records),
                max_bytes: settings.batch_bytes.unwrap_or(batch.max_bytes),
                wait: settings.batch_wait.unwrap_or(batch.wait),
                same_lane: settings.batch_same_lane.unwrap_or(batch.same_lane),
            },
            retry: settings.retry.unwrap_or_default(),
            timeout,
            circuit: settings.circuit,
            rates: TopicRates {
                topic: settings.topic_rate,
                key: settings.key_rate,
            },
            stuck_after: settings.stuck_after.unwrap_or(DEFAULT_STUCK_AFTER),
            replace_stuck: settings.replace_stuck.unwrap_or(DEFAULT_REPLACE_STUCK),
            dead_letters: settings.dead_letters,
            output_loops: settings.allow_output_loops.unwrap_or(false),
            handler,
            needs,
        }
    }

    /// The highest concurrency that the handler may have.
    pub(crate) fn most_calls(&self) -> u32 {
        match self.handler {
            Handler::Threads(_) => MOST_THREADS,
            Handler::Cpu(_) | Handler::Async(_) => MOST_CALLS,
        }
    }

    pub(crate) fn config(&self) -> RouteConfig {
        RouteConfig {
            shape: self.handler.shape(self.concurrency),
            batch: self.handler.is_batch().then_some(self.batch),
            retry: self.retry.policy(),
            circuit: self.circuit.map(|circuit| circuit.policy()),
            dead_letters: self.dead_letters.is_some(),
        }
    }
}

fn cores() -> u32 {
    std::thread::available_parallelism().map_or(1, |cores| cores.get() as u32)
}
