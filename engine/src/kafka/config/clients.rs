//! Derives the consumer and producer configurations from the member's single configuration.
//!
//! ```text
//!                             .--> consumer: without the properties of producers
//!   application's + engine's -+
//!                             '--> producer: without the properties of consumers
//! ```
//!
//! librdkafka rejects some combinations of values. If the application sets only one of two related properties, the
//! other is adjusted, so a valid value never prevents creating a client.

use std::time::Duration;

use rdkafka::ClientConfig;

use super::checksums::set_default_check;
use super::diagnose::{ALIASES, leading_number};
use crate::kafka::native::Partitioner;

/// Returns the number that a property is set to, under any of its names. Like librdkafka, it ignores text after the number.
fn numeric_property(config: &ClientConfig, names: &[&str]) -> Option<f64> {
    let configured = names.iter().find_map(|name| config.get(name))?;
    leading_number(configured.trim()).map(|(number, _)| number)
}

/// Returns the duration that the application has set, for a property in milliseconds.
pub(crate) fn configured_duration(config: &ClientConfig, property: &str) -> Option<Duration> {
    let millis = numeric_property(config, &[property])?;
    Some(Duration::from_millis(millis as u64))
}

const MAX_POLL_INTERVAL: (&str, f64) = ("max.poll.interval.ms", 300_000.0);

/// Returns how long a member may take between two polls before its group removes it.
pub(crate) fn max_poll_interval(member: &ClientConfig) -> Duration {
    let (name, default_millis) = MAX_POLL_INTERVAL;
    let default = Duration::from_millis(default_millis as u64);
    configured_duration(member, name).unwrap_or(default)
}

/// Two properties, each with librdkafka's default. The first must not exceed the second.
type OrderedProperties = [(&'static str, f64); 2];

const RECONNECT_BACKOFFS: OrderedProperties = [
    ("reconnect.backoff.ms", 100.0),
    ("reconnect.backoff.max.ms", 10_000.0),
];

/// The session timeout must not exceed the max poll interval. Applies only to the classic protocol: see
/// [`client_sets_session`].
const SESSION_AND_POLL_TIMEOUTS: OrderedProperties =
    [("session.timeout.ms", 45_000.0), MAX_POLL_INTERVAL];

/// Returns true if the engine has lowered the default session timeout to a short `max.poll.interval.ms`.
pub(in crate::kafka) fn is_session_lowered(member: &ClientConfig) -> bool {
    let [(session, default_millis), _] = SESSION_AND_POLL_TIMEOUTS;
    member.get(session).is_none()
        && client_sets_session(member)
        && numeric_property(member, &[MAX_POLL_INTERVAL.0])
            .is_some_and(|interval| interval < default_millis)
}

/// Adjusts the property of a pair that the application has not set, if the two would contradict each other.
fn reconcile(
    config: &mut ClientConfig,
    [(low, low_default), (high, high_default)]: OrderedProperties,
) {
    match (
        numeric_property(config, &[low]),
        numeric_property(config, &[high]),
    ) {
        (Some(configured), None) if configured > high_default => {
            config.set(high, configured.to_string());
        }
        (None, Some(configured)) if configured < low_default => {
            config.set(low, configured.to_string());
        }
        _ => {}
    }
}

/// Returns true under the classic protocol, where the client sets the session timeout. Under the consumer protocol the
/// broker does.
fn client_sets_session(config: &ClientConfig) -> bool {
    let protocol = config.get("group.protocol").unwrap_or_default();
    !protocol.trim().eq_ignore_ascii_case("consumer")
}

/// librdkafka's consumer-only properties. A producer would log a warning for each.
const CONSUMER_ONLY: &[&str] = &[
    "auto.commit.enable",
    "auto.commit.interval.ms",
    "auto.offset.reset",
    "check.crcs",
    "consume.callback.max.messages",
    "coordinator.query.interval.ms",
    "enable.auto.commit",
    "enable.auto.offset.store",
    "enable.partition.eof",
    "fetch.error.backoff.ms",
    "fetch.max.bytes",
    "fetch.message.max.bytes",
    "fetch.min.bytes",
    "fetch.queue.backoff.ms",
    "fetch.wait.max.ms",
    "group.id",
    "group.instance.id",
    "group.protocol",
    "group.protocol.type",
    "group.remote.assignor",
    "heartbeat.interval.ms",
    "isolation.level",
    "max.partition.fetch.bytes",
    "max.poll.interval.ms",
    "max.poll.records",
    "offset.store.method",
    "offset.store.path",
    "offset.store.sync.interval.ms",
    "partition.assignment.strategy",
    "queued.max.messages.kbytes",
    "queued.min.messages",
    "session.timeout.ms",
    "share.acknowledgement.mode",
];

/// librdkafka's producer-only properties. A consumer would log a warning for each.
const PRODUCER_ONLY: &[&str] = &[
    "acks",
    "batch.num.messages",
    "batch.size",
    "compression.codec",
    "compression.level",
    "compression.type",
    "delivery.report.only.error",
    "delivery.timeout.ms",
    "enable.gapless.guarantee",
    "enable.idempotence",
    "linger.ms",
    "message.send.max.retries",
    "message.timeout.ms",
    "partitioner",
    "produce.offset.report",
    "queue.buffering.backpressure.threshold",
    "queue.buffering.max.kbytes",
    "queue.buffering.max.messages",
    "queue.buffering.max.ms",
    "queuing.strategy",
    "request.required.acks",
    "request.timeout.ms",
    "retries",
    "sticky.partitioning.linger.ms",
    "transaction.timeout.ms",
    "transactional.id",
];

/// A producer's max message size. For a consumer, librdkafka uses it only as a lower bound on the fetch size. Brokers
/// don't need that: they return a batch even if it exceeds the fetch size.
const MAX_MESSAGE_BYTES: (&str, f64) = ("message.max.bytes", 1_000_000.0);

/// The min value that librdkafka accepts for `message.max.bytes`.
const MIN_MESSAGE_BYTES: f64 = 1_000.0;

const FETCH_MAX_BYTES: &str = "fetch.max.bytes";
const PARTITION_FETCH_BYTES: [&str; 2] = ["fetch.message.max.bytes", "max.partition.fetch.bytes"];

/// librdkafka's maximum for those.
const MAX_PARTITION_FETCH_BYTES: u32 = 1_000_000_000;

/// The max response size that a client accepts.
const MAX_RESPONSE_BYTES: (&str, f64) = ("receive.message.max.bytes", 100_000_000.0);

/// Returns the max bytes that one fetch returns of one partition, unless a single batch is larger.
pub(in crate::kafka) fn partition_fetch_bytes(config: &ClientConfig) -> u64 {
    const LIBRDKAFKA_DEFAULT: f64 = 1_048_576.0;
    let partition = numeric_property(config, &PARTITION_FETCH_BYTES).unwrap_or(LIBRDKAFKA_DEFAULT);
    partition.min(fetch_bytes(config) as f64) as u64
}

/// librdkafka's and Java's names for how long a broker holds a fetch that finds no records.
pub(crate) const FETCH_WAIT: [&str; 2] = ["fetch.wait.max.ms", "fetch.max.wait.ms"];

/// Returns the application's properties for a client outside the group that reads one partition at a time.
pub(crate) fn reader_config(user: &ClientConfig, fetch_bytes: u64) -> ClientConfig {
    let mut config = user.clone();
    config
        .remove("max.partition.fetch.bytes")
        .set("fetch.message.max.bytes", fetch_bytes.to_string())
        .set("queued.min.messages", "1")
        .set("fetch.min.bytes", "1");
    shorten_fetch_wait(&mut config);
    config
}

/// A seek waits for the fetch in flight, so a reader's default is short. But tiered storage before Kafka 3.8 abandons a read after
/// this wait, so the application's value stays.
pub(crate) fn shorten_fetch_wait(config: &mut ClientConfig) {
    if FETCH_WAIT.iter().all(|name| config.get(name).is_none()) {
        config.set(FETCH_WAIT[0], "10");
    }
}

/// Returns the max bytes of one fetch.
pub(crate) fn fetch_bytes(config: &ClientConfig) -> u64 {
    const LIBRDKAFKA_DEFAULT: f64 = 52_428_800.0;
    numeric_property(config, &[FETCH_MAX_BYTES]).unwrap_or(LIBRDKAFKA_DEFAULT) as u64
}

/// The protocol overhead of a fetch response, as librdkafka counts it.
const FETCH_OVERHEAD_BYTES: f64 = 512.0;

/// Returns the engine's sizes of a partition's part and of a whole fetch, adjusted to the application's other properties.
///
/// A broker holds a fetch that can't reach `fetch.min.bytes` for the whole `fetch.wait.max.ms`, even on a backlog.
pub(super) fn fetch_sizes(config: &ClientConfig, prefetch: super::Prefetch) -> (u32, u32) {
    let given = |names: &[&str]| numeric_property(config, names).unwrap_or(0.0) as u32;
    // The last batch may not fit, and a broker need not count it.
    let twice_min = given(&["fetch.min.bytes"])
        .saturating_mul(2)
        .min(MAX_PARTITION_FETCH_BYTES);
    let partition = prefetch.fetch_message_max_bytes.max(twice_min);
    let fetch = prefetch
        .fetch_max_bytes
        .max(twice_min)
        .max(given(&PARTITION_FETCH_BYTES));
    (partition, max_fetch_bytes(config, fetch))
}

/// Lowers a fetch size to fit the max response size that the application has set.
fn max_fetch_bytes(config: &ClientConfig, wanted: u32) -> u32 {
    match numeric_property(config, &[MAX_RESPONSE_BYTES.0]) {
        Some(response) => f64::from(wanted)
            .min(response - FETCH_OVERHEAD_BYTES)
            .max(MIN_MESSAGE_BYTES) as u32,
        None => wanted,
    }
}

const STRATEGY: &str = "partition.assignment.strategy";

/// The assignment strategies: Java's class names, and librdkafka's names.
const ASSIGNORS: &[(&str, &str)] = &[
    ("RangeAssignor", "range"),
    ("RoundRobinAssignor", "roundrobin"),
    ("CooperativeStickyAssignor", "cooperative-sticky"),
];

/// Replaces Java's fully qualified class names with librdkafka's strategy names.
fn native_strategies(given: &str) -> String {
    let each = given.split(',').map(|given| {
        let class = given.trim().rsplit('.').next().unwrap_or_default();
        let known = ASSIGNORS.iter().find(|(java, _)| *java == class);
        known.map_or(given.trim(), |(_, name)| *name)
    });
    each.collect::<Vec<_>>().join(",")
}

/// Derives the consumer's configuration from the member's.
pub(in crate::kafka) fn consumer_config(member: &ClientConfig) -> ClientConfig {
    let mut config = member.clone();
    for property in PRODUCER_ONLY {
        config.remove(property);
    }
    set_default_check(&mut config);
    if let Some(given) = config.get(STRATEGY) {
        let native_strategies = native_strategies(given);
        config.set(STRATEGY, native_strategies);
    }
    reconcile(&mut config, RECONNECT_BACKOFFS);
    if client_sets_session(&config) {
        reconcile(&mut config, SESSION_AND_POLL_TIMEOUTS);
    }
    let message = numeric_property(&config, &[MAX_MESSAGE_BYTES.0]);
    config.remove(MAX_MESSAGE_BYTES.0);
    if let Some(fetch) =
        numeric_property(&config, &[FETCH_MAX_BYTES]).filter(|fetch| *fetch < MAX_MESSAGE_BYTES.1)
    {
        // A broker sends at least one batch, so a lower value would change nothing.
        let fetch = fetch.max(MIN_MESSAGE_BYTES).to_string();
        config.set(MAX_MESSAGE_BYTES.0, fetch.as_str());
        config.set(FETCH_MAX_BYTES, fetch);
    }
    if let (Some(message), None) = (message, config.get(MAX_RESPONSE_BYTES.0)) {
        // An application that writes messages this large also reads them, so raise the max response size. For larger
        // fetches librdkafka raises it itself.
        let fetch = numeric_property(&config, &[FETCH_MAX_BYTES]).unwrap_or_default();
        let response = message.max(fetch) + FETCH_OVERHEAD_BYTES;
        if response > MAX_RESPONSE_BYTES.1 {
            config.set(MAX_RESPONSE_BYTES.0, response.to_string());
        }
    }
    config
}

/// Properties that the engine's producer must not have. They would weaken its guarantees, or produce reports that are
/// never read.
const PRODUCER_EXCLUDED: &[&str] = &[
    "acks",
    // A record waits for the delivery reports of its outputs.
    "delivery.report.only.error",
    "enable.gapless.guarantee",
    "enable.idempotence",
    "queue.buffering.max.kbytes",
    "queue.buffering.max.messages",
    "request.required.acks",
    "statistics.interval.ms",
    "transactional.id",
];

const LINGER: &[&str] = &["linger.ms", "queue.buffering.max.ms"];
const MESSAGE_TIMEOUT: &[&str] = &["message.timeout.ms", "delivery.timeout.ms"];

/// The default `message.timeout.ms`, as set in [`PRODUCER_DEFAULTS`].
const DEFAULT_MESSAGE_TIMEOUT_MS: f64 = 30_000.0;

/// Sets a property unless the application has set it, under any of its names.
pub(super) fn set_default(config: &mut ClientConfig, property: &str, value: &str) {
    let mut both = ALIASES.iter();
    let both = both.find(|(one, other)| *one == property || *other == property);
    let (one, other) = both.copied().unwrap_or((property, property));
    if config.get(one).is_none() && config.get(other).is_none() {
        config.set(property, value);
    }
}

/// The engine's defaults for its producer.
const PRODUCER_DEFAULTS: &[(&str, &str)] = &[
    // Messages in quick succession are batched, at little cost in latency.
    ("linger.ms", "1"),
    // Long enough for a leader election. After that the message has failed, and is resent.
    ("message.timeout.ms", "30000"),
    // How long a topic may be unknown before it counts as missing.
    ("topic.metadata.propagation.max.ms", "5000"),
    // Leave the size limit to the broker. 100 MB is the max size of a received record.
    ("message.max.bytes", "100000000"),
    // The broker's size limit counts compressed bytes, so an uncompressed copy of a record may not fit where the
    // original did. Every build of librdkafka has lz4.
    ("compression.type", "lz4"),
    // Equal keys go to the same partitions as with the Java client.
    ("partitioner", "murmur2_random"),
];

/// Derives the producer's configuration from the member's: the same brokers and credentials, plus the application's
/// producer properties.
pub(in crate::kafka) fn producer_config(member: &ClientConfig) -> ClientConfig {
    let mut config = member.clone();
    for property in CONSUMER_ONLY.iter().chain(PRODUCER_EXCLUDED) {
        config.remove(property);
    }
    config.set("enable.idempotence", "true");
    // No limits here, since the writer has its own. A message rejected for a full queue would count as a failed
    // attempt.
    config.set("queue.buffering.max.messages", "0");
    config.set("queue.buffering.max.kbytes", "2147483647");
    reconcile(&mut config, RECONNECT_BACKOFFS);
    match (
        numeric_property(&config, LINGER),
        numeric_property(&config, MESSAGE_TIMEOUT),
    ) {
        (Some(linger), None) if linger >= DEFAULT_MESSAGE_TIMEOUT_MS => {
            let timeout = linger + DEFAULT_MESSAGE_TIMEOUT_MS;
            config.set(MESSAGE_TIMEOUT[0], timeout.to_string());
        }
        // A message timeout of 0 means no limit.
        (None, Some(timeout)) if timeout > 0.0 && timeout <= 1.0 => {
            config.set(LINGER[0], "0");
        }
        _ => {}
    }
    for (property, value) in PRODUCER_DEFAULTS {
        set_default(&mut config, property, value);
    }
    config
}

/// Returns the producer's `partitioner`.
pub(crate) fn partitioner(member: &ClientConfig) -> Partitioner {
    Partitioner::named(
        producer_config(member)
            .get("partitioner")
            .unwrap_or_default(),
    )
}

/// The default transaction timeout.
///
/// If a member crashes during a transaction, the next owner of its partitions waits this long, and up to 10 s more: brokers
/// look for timed-out transactions every 10 s.
pub(crate) const TRANSACTION_TIMEOUT: Duration = Duration::from_secs(10);

/// The default `linger.ms` of transactions, which is librdkafka's own. 1 ms would take four times as many requests.
const TRANSACTION_LINGER_MS: f64 = 5.0;

/// Returns the member's configuration for a transactional producer.
fn with_longer_linger(member: &ClientConfig) -> ClientConfig {
    let mut config = member.clone();
    let has_time = |millis: f64| millis == 0.0 || millis > TRANSACTION_LINGER_MS;
    if numeric_property(member, MESSAGE_TIMEOUT).is_none_or(has_time) {
        set_default(&mut config, LINGER[0], &TRANSACTION_LINGER_MS.to_string());
    }
    config
}

/// The producer properties that the writer applies itself, since it builds the batches.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Batching {
    /// `linger.ms`.
    pub(crate) linger: Duration,
    /// `batch.num.messages`.
    pub(crate) max_messages: usize,
    /// The max bytes of a batch's messages, by `batch.size` and `message.max.bytes`.
    pub(crate) max_bytes: usize,
    /// The age at which a message is reported as late: `message.timeout.ms`.
    pub(crate) overdue_after: Duration,
}

/// What librdkafka counts towards a batch's size besides its messages: the request's header and the topic's name.
const BATCH_OVERHEAD_BYTES: f64 = 512.0;

/// Returns the member's configuration for the writer's producer, which sends each batch at once and never gives up a part of it.
pub(crate) fn writer_config(member: &ClientConfig) -> (ClientConfig, Batching) {
    let given = producer_config(member);
    let number = |names: &[&str], default| numeric_property(&given, names).unwrap_or(default);
    let timeout = Some(number(MESSAGE_TIMEOUT, 0.0)).filter(|millis| *millis > 0.0);
    let timeout = timeout.unwrap_or(DEFAULT_MESSAGE_TIMEOUT_MS);
    let max_bytes =
        number(&["batch.size"], 1_000_000.0).min(number(&[MAX_MESSAGE_BYTES.0], f64::MAX));
    let batching = Batching {
        linger: Duration::from_micros((number(LINGER, 0.0) * 1_000.0) as u64),
        max_messages: number(&["batch.num.messages"], 10_000.0) as usize,
        max_bytes: (max_bytes - BATCH_OVERHEAD_BYTES) as usize,
        overdue_after: Duration::from_millis(timeout as u64),
    };
    let mut config = member.clone();
    for names in [LINGER, MESSAGE_TIMEOUT] {
        config.remove(names[1]).set(names[0], "0");
    }
    // Without a message timeout, a request would wait twice as long for a frozen leader.
    set_default(
        &mut config,
        "socket.timeout.ms",
        &DEFAULT_MESSAGE_TIMEOUT_MS.to_string(),
    );
    (config, batching)
}

/// Derives the configuration of a transactional producer with this id.
pub(in crate::kafka) fn transactional_config(member: &ClientConfig, id: &str) -> ClientConfig {
    let mut config = producer_config(&with_longer_linger(member));
    config.set("transactional.id", id);
    let timeout = transaction_timeout(member);
    config.set("transaction.timeout.ms", timeout.as_millis().to_string());
    // librdkafka rejects message and request timeouts that exceed the transaction timeout.
    let max = timeout.as_millis() as f64;
    let exceeds_timeout = |millis: f64| millis == 0.0 || millis > max;
    for name in MESSAGE_TIMEOUT.iter().chain(&["socket.timeout.ms"]) {
        if numeric_property(&config, &[name]).is_some_and(exceeds_timeout) {
            config.set(*name, max.to_string());
        }
    }
    let is_capped = numeric_property(member, MESSAGE_TIMEOUT).is_none_or(exceeds_timeout);
    for name in LINGER {
        if is_capped && numeric_property(&config, &[name]).is_some_and(|linger| linger >= max) {
            // Linger for half of the transaction timeout, leaving the other half for the broker.
            config.set(*name, (max / 2.0).to_string());
        }
    }
    config
}

/// Returns this member's transaction timeout.
pub(crate) fn transaction_timeout(member: &ClientConfig) -> Duration {
    configured_duration(member, "transaction.timeout.ms").unwrap_or(TRANSACTION_TIMEOUT)
}

/// Returns the topic metadata refresh interval; `None` if the application has disabled it.
pub(crate) fn topic_refresh(member: &ClientConfig) -> Option<Duration> {
    /// librdkafka's default for `topic.metadata.refresh.interval.ms`.
    const DEFAULT_MILLIS: f64 = 300_000.0;
    let millis =
        numeric_property(member, &["topic.metadata.refresh.interval.ms"]).unwrap_or(DEFAULT_MILLIS);
    (millis > 0.0).then(|| Duration::from_millis(millis as u64))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::kafka::{Prefetch, prepare};

    #[test]
    fn reader_keeps_a_configured_fetch_wait() {
        for (property, expected) in [
            ("fetch.wait.max.ms", "700"),
            ("fetch.max.wait.ms", "700"),
            ("client.id", "10"),
        ] {
            let mut user = ClientConfig::new();
            user.set("group.id", "g").set(property, "700");
            let reader = prepare(&reader_config(&user, 1 << 20), Prefetch::default());
            let reader = reader.expect("valid properties").client;
            assert_eq!(
                reader.get("fetch.wait.max.ms"),
                Some(expected),
                "{property}"
            );
        }
    }
}
