//! The startup log line, with the engine's identity and main settings.

use crate::config::resolved::Settings;
use crate::config::route::{LaneRule, RoutePlan};
use crate::kafka;

/// Maximum topics and routes listed in the line: enough to recognise an engine by.
const MAX_LISTED: usize = 20;

/// Logs the startup line.
pub(crate) fn log_startup(settings: &Settings) {
    let client = &settings.client.client;
    let brokers = kafka::redacted_property(client, "bootstrap.servers");
    let id = settings.transactional_id.as_ref();
    tracing::info!(
        brokers,
        group = client.get("group.id"),
        instance = client.get("group.instance.id"),
        topics = join_truncated(settings.subscription.written()),
        handlers = describe_routes(settings),
        commits = describe_commit_mode(settings),
        transactional_id = id.map(|id| id.name.as_str()),
        causal = settings.causal.is_some().then_some(true),
        stamp_outputs = settings.stamps_outputs.then_some(true),
        defer_keys = settings.key_isolation.defers_keys,
        fetch_max_bytes = kafka::fetch_bytes(client),
        keyway = env!("CARGO_PKG_VERSION"),
        librdkafka = kafka::client_version(),
        "the engine starts"
    );
}

fn join_truncated(mut named: Vec<String>) -> String {
    let more = named.len().saturating_sub(MAX_LISTED);
    named.truncate(MAX_LISTED);
    if more > 0 {
        named.push(format!("and {more} more"));
    }
    named.join(", ")
}

/// Describes the routes, such as `16 at once, ordered by key`: the default one, then those of single topics.
fn describe_routes(settings: &Settings) -> String {
    let default = settings.default_route;
    let default = default.and_then(|route| settings.routes.get(route));
    let of_topic = |(topic, route): &(String, usize)| {
        let route = settings.routes.get(*route).map(describe_route);
        format!("{topic}: {}", route.unwrap_or_default())
    };
    let own = settings.topic_routes.iter().map(of_topic);
    join_truncated(default.map(describe_route).into_iter().chain(own).collect())
}

fn describe_route(route: &RoutePlan) -> String {
    let order = match route.lane_rule() {
        LaneRule::Ordering(keyway_core::Ordering::Key) => "ordered by key",
        LaneRule::Ordering(keyway_core::Ordering::Partition) => "ordered by partition",
        LaneRule::Ordering(_) => "unordered",
        LaneRule::Selector(selector) => &format!("ordered by {selector}"),
        LaneRule::Custom(_) => "ordered by a function",
    };
    format!("{} at once, {order}", route.concurrency)
}

fn describe_commit_mode(settings: &Settings) -> String {
    let interval = settings.commit.interval;
    match settings.commit.transactional {
        true => format!("every {interval:?}, in transactions with outputs"),
        false if interval.is_zero() => "as soon as a record is complete".to_owned(),
        false => format!("every {interval:?}"),
    }
}
