//! The settings of key isolation, and which routes can take part in it.

use keyway_core::Ordering;
use keyway_offsets::KeySelector;
use keyway_rider::MapFormat;

use super::resolved::Settings;
use super::route::{LaneRule, RoutePlan};

/// The settings of key isolation.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct KeyIsolation {
    /// `None` if `defer_keys` was not called.
    pub(crate) defers_keys: Option<bool>,
    /// True if the state hooks are a stage's, which keep their state by key.
    pub(crate) has_stage_hooks: bool,
    /// True if a tenant that is down must use up its attempts, so that the run ends.
    pub(crate) has_no_tenant_breakers: bool,
    /// The limit of catch-up reads in bytes per second, if the user has set one.
    pub(crate) catch_up_rate: Option<u64>,
}

/// What a route does with key offsets.
#[derive(Clone, Debug)]
pub(crate) enum KeyOffsetSupport {
    /// Its lanes are the keys of this selector. It can defer them, and resume from their key offsets.
    Ordered(KeySelector),
    /// Like `Ordered`, with `batch_same_lane`: it defers no keys, since its batches need their backlogs in memory.
    Batched(KeySelector),
    /// It defers no keys, but can resume from the key offsets of any selector.
    Unordered,
    /// It can't resume from key offsets, for this reason.
    None(&'static str),
}

/// When a route defers keys.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Deferral {
    /// Whenever other keys gain.
    IfUseful,
    /// If they fail or are overloaded, block their partition, and its topic is not compacted. This is the default.
    IfBlocked,
    /// Never, for this reason: the end of "this member ...".
    Never(&'static str),
}

impl Settings {
    pub(super) fn has_state_hooks(&self) -> bool {
        self.hooks.prepare.is_some() || self.hooks.commit_outputs.is_some()
    }

    /// Returns what each route does with key offsets.
    pub(crate) fn key_offset_support(&self) -> Vec<KeyOffsetSupport> {
        let (is_causal, has_state_hooks) = (self.causal.is_some(), self.has_state_hooks());
        let routes = self.routes.iter();
        routes
            .map(|route| {
                self.key_isolation
                    .support(route, is_causal, has_state_hooks)
            })
            .collect()
    }

    /// Returns when each route defers keys.
    pub(crate) fn deferrals(&self) -> Vec<Deferral> {
        let deferral = |(route, support): (&RoutePlan, _)| {
            match (support, self.key_isolation.defers_keys) {
                (_, Some(false)) => Deferral::Never("has `defer_keys` off"),
                (KeyOffsetSupport::None(reason), _) => Deferral::Never(reason),
                (KeyOffsetSupport::Batched(_), _) => Deferral::Never("has `batch_same_lane`"),
                (KeyOffsetSupport::Unordered, _) => Deferral::Never("has no ordering"),
                _ if self.map_format != MapFormat::Compact => {
                    Deferral::Never("writes Java's map format")
                }
                // With latest-wins a key has no backlog, and only a record in memory can supersede another.
                _ if route.overload.latest_wins => Deferral::Never("has `latest_wins`"),
                (_, Some(true)) => Deferral::IfUseful,
                _ if route.tenants.is_some() => Deferral::IfUseful,
                _ if self.has_state_hooks() => Deferral::Never(HAS_STATE_HOOKS),
                _ => Deferral::IfBlocked,
            }
        };
        let routes = self.routes.iter().zip(self.key_offset_support());
        routes.map(deferral).collect()
    }
}

const HAS_STATE_HOOKS: &str = "has state hooks, and `defer_keys` is off";

impl KeyIsolation {
    /// Returns what a route does with key offsets. `has_state_hooks` is true with `prepare` or `commit_outputs`.
    fn support(
        self,
        route: &RoutePlan,
        is_causal: bool,
        has_state_hooks: bool,
    ) -> KeyOffsetSupport {
        use KeyOffsetSupport::{Batched, None, Ordered, Unordered};
        let keyed = if route.handler.is_batch() && route.batch.same_lane {
            Batched
        } else {
            Ordered
        };
        match route.lane_rule() {
            _ if is_causal => None("uses causal delivery"),
            // A store may rely on a bounded distance between the committed offset and its newest record.
            _ if has_state_hooks && !self.has_stage_hooks && self.defers_keys != Some(true) => {
                None(HAS_STATE_HOOKS)
            }
            LaneRule::Ordering(Ordering::Key) => keyed(KeySelector::Key),
            LaneRule::Selector(selector) => keyed(selector),
            LaneRule::Ordering(Ordering::Unordered) => Unordered,
            LaneRule::Ordering(_) => None("orders by partition"),
            LaneRule::Custom(_) => None("orders with `lane_by`"),
        }
    }
}

impl KeyOffsetSupport {
    /// Returns why the route can't resume from the key offsets of `stored`, as the end of "this member ...".
    pub(crate) fn conflict_with(&self, stored: &KeySelector) -> Option<String> {
        match self {
            Self::Ordered(own) | Self::Batched(own) if own != stored => {
                Some(format!("orders by {own}"))
            }
            Self::Ordered(_) | Self::Batched(_) | Self::Unordered => None,
            Self::None(reason) => Some((*reason).to_owned()),
        }
    }
}
