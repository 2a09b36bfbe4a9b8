//! A route's settings for overload control, and the combinations that can't be right.

use std::time::Duration;

use keyway_core::{Adaptive, Exhausted, Ordering};

use super::{LaneRule, Route, RoutePlan};
use crate::api::errors::build::{BuildError, in_range};

impl Route {
    /// Sets whether latency limits the concurrency, for a dependency that queues calls instead of rejecting them.
    /// [`Route::concurrency`] stays the ceiling. Default: [`Adaptive::Off`].
    ///
    /// Rejections ([`Failure::overloaded`](crate::Failure::overloaded)) lower the concurrency without this setting.
    pub fn adaptive(mut self, mode: Adaptive) -> Self {
        self.own_settings.adaptive = Some(mode);
        self
    }

    /// Starts each record no earlier than `delay` after its timestamp. The backlog waits in Kafka, and the wait does not
    /// count as time lag. Default: zero.
    ///
    /// A record without a timestamp, or with one over a minute ahead of this machine's clock, is not delayed.
    pub fn delay(mut self, delay: Duration) -> Self {
        self.own_settings.delay = Some(delay);
        self
    }

    /// Sheds a record that is older than `age`, by its timestamp, when its attempt would start. `then` is
    /// [`Exhausted::Skip`] or [`Exhausted::DeadLetter`]. The handler is not called. Default: records never expire.
    #[doc(alias("ttl", "max_age"))]
    pub fn expire_after(mut self, age: Duration, then: Exhausted) -> Self {
        self.own_settings.expire_after = Some(age);
        self.own_settings.expired = Some(then);
        self
    }

    /// Skips a record if a newer one of its key is waiting, so that only the newest runs. For records that carry a key's
    /// whole state. It needs [`Ordering::Key`]. Default: every record runs.
    #[doc(alias("conflate", "coalesce", "compaction"))]
    pub fn latest_wins(mut self) -> Self {
        self.own_settings.latest_wins = Some(true);
        self
    }
}

impl RoutePlan {
    /// Checks the overload policies. `has_folds` is true with `commit_outputs`.
    pub(crate) fn check_overload(
        &self,
        is_causal: bool,
        has_folds: bool,
    ) -> Result<(), BuildError> {
        let reject = |setting, why| Err(BuildError::Conflict { setting, why });
        if let Some((age, then)) = self.overload.expiry {
            in_range(
                "expire_after",
                format_args!("{age:?}"),
                age > self.overload.delay,
                "longer than `delay` and than zero, or every record would expire",
            )?;
            match then {
                _ if is_causal => {
                    let why = "a record would run although its cause was shed";
                    return Err(BuildError::NotWithCausal {
                        setting: "expire_after",
                        why,
                    });
                }
                Exhausted::DeadLetter if self.dead_letters.is_none() => {
                    return Err(BuildError::NoDeadLetterTopic);
                }
                Exhausted::Skip | Exhausted::DeadLetter => {}
                _ => {
                    return reject(
                        "expire_after",
                        "an expired record can't be held or stop the engine: choose `Skip` or `DeadLetter`",
                    );
                }
            }
        }
        match self.lanes {
            _ if !self.overload.latest_wins => Ok(()),
            _ if is_causal => Err(BuildError::NotWithCausal {
                setting: "latest_wins",
                why: "a record would run although its cause was shed",
            }),
            _ if has_folds || self.needs.is_keyed => reject(
                "latest_wins",
                "the state of folds, `commit_outputs` and `keyed` depends on every record: remove one of the two",
            ),
            LaneRule::Ordering(Ordering::Key) => Ok(()),
            _ => reject(
                "latest_wins",
                "it compares the records of a key in order: use `Ordering::Key`",
            ),
        }
    }
}
