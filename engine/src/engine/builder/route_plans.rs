//! Resolves each route's settings against the defaults, and validates them.

use std::time::Duration;

use keyway_core::Ordering;
use keyway_offsets::KeySelector;

use super::Builder;
use crate::api::errors::build::{BuildError, MAX_DURATION, in_range};
use crate::api::handler::Handler;
use crate::base::runbook;
use crate::config::limits::check_concurrency;
use crate::config::route::{LaneRule, RoutePlan, RouteSettings};

impl Builder {
    #[allow(clippy::type_complexity, reason = "a private result with one caller")]
    pub(super) fn take_routes(
        &mut self,
    ) -> Result<(Vec<RoutePlan>, Vec<(String, usize)>, Option<usize>), BuildError> {
        if self.handler_in_defaults {
            return Err(BuildError::HandlerInDefaults);
        }
        self.warn_of_unused_settings();
        let mut routes = Vec::new();
        let mut default_route = None;
        let defaults = &self.defaults;
        if let Some(route) = self.route.take() {
            let own = std::mem::take(&mut self.route_settings);
            default_route = Some(routes.len());
            routes.push(route.plan(own, defaults).ok_or(BuildError::NoHandler)?);
        } else if !self.topics.is_empty() || self.topic_routes.is_empty() {
            return Err(BuildError::NoHandler);
        }
        let mut topic_routes = Vec::new();
        for (topic, route) in self.topic_routes.drain(..) {
            topic_routes.push((topic, routes.len()));
            let plan = route.plan(RouteSettings::default(), defaults);
            routes.push(plan.ok_or(BuildError::NoHandler)?);
        }
        for route in &mut routes {
            route.stuck_after = route.stuck_after.min(MAX_DURATION);
            route.timeout = route.timeout.map(|limit| limit.min(MAX_DURATION));
            route.batch.wait = route.batch.wait.min(MAX_DURATION);
            check_concurrency(route.concurrency, route.max_concurrency())?;
            let preserves_key_order = matches!(
                route.lanes,
                LaneRule::Ordering(Ordering::Key | Ordering::Partition)
                    | LaneRule::Selector(KeySelector::KeyPrefix(_))
            );
            if route.needs.is_keyed && !preserves_key_order {
                return Err(BuildError::KeyedWithoutOrder);
            }
            if let LaneRule::Selector(selector) = &route.lanes {
                in_range(
                    "order_by",
                    selector,
                    selector.is_valid() && !selector.has_tenants(),
                    "a header name or a delimiter of 1 to 127 bytes",
                )?;
            }
            route.rates.check()?;
            if let Some(circuit) = &route.circuit {
                circuit.check()?;
            }
            route.retry.check()?;
            in_range(
                "stuck_after",
                route.stuck_after.as_millis(),
                route.stuck_after >= Duration::from_millis(100),
                "at least 100 ms, since running calls are checked four times a second",
            )?;
            if let Some(limit) = route.timeout {
                in_range(
                    "timeout",
                    limit.as_micros(),
                    !limit.is_zero(),
                    "longer than zero",
                )?;
                if route.needs.stream.is_some() {
                    return Err(BuildError::TimeoutOfStream);
                }
                if !matches!(route.handler, Handler::Async(_)) {
                    return Err(BuildError::TimeoutOfThread);
                }
            }
            in_range(
                "batch_max",
                route.batch.max_records,
                route.batch.max_records > 0,
                "at least 1 record",
            )?;
        }
        in_range(
            "topic",
            routes.len(),
            routes.len() <= 1024,
            "at most 1,024 routes, including the default one",
        )?;
        Ok((routes, topic_routes, default_route))
    }

    /// Warns about default-route settings that have no effect because every topic has its own route.
    fn warn_of_unused_settings(&self) {
        if !self.topics.is_empty() || self.topic_routes.is_empty() {
            return;
        }
        let mut settings = self.route_settings.names();
        settings.extend(self.route.is_some().then_some("handler"));
        if !settings.is_empty() {
            tracing::warn!(
                settings = settings.join(", "),
                runbook = runbook::SETTINGS,
                "these settings of the builder have no effect: they are for topics without a route of their own, and every \
                 topic has one. Set them for all routes with `Builder::defaults`"
            );
        }
    }
}
