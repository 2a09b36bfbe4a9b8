//! librdkafka's properties: those that an application may set, and those that the engine sets.
//!
//! - `rules`: properties that are rejected, and those without effect
//! - `validate`: reports all configuration errors together; `diagnose`: explains librdkafka's own rejections
//! - `brokers`: checks `bootstrap.servers`
//! - `certificates`: reads PEM files
//! - `checksums`: the default of `check.crcs`
//! - `clients`: the consumer and producer configurations
//! - `durations`: those that would overflow in librdkafka
//! - `variables`: unexpanded placeholders

mod brokers;
pub mod certificates;
mod checksums;
mod clients;
pub(super) mod diagnose;
mod durations;
mod rules;
mod validate;
mod variables;

use std::env;
use std::fmt;
use std::time::Duration;

use jiff::SpanRelativeTo;
use jiff::fmt::temporal::SpanParser;
use rdkafka::ClientConfig;

pub(crate) use self::brokers::check_brokers;
pub(super) use self::checksums::MockAddresses;
pub(crate) use self::clients::{
    Batching, FETCH_WAIT, configured_duration, fetch_bytes, max_poll_interval, partitioner,
    reader_config, shorten_fetch_wait, topic_refresh, transaction_timeout, writer_config,
};
pub(super) use self::clients::{
    consumer_config, is_session_lowered, partition_fetch_bytes, producer_config,
    transactional_config,
};
#[cfg(feature = "serde")]
pub(crate) use self::diagnose::jaas::translate_jaas;
use self::diagnose::{ALIASES, has_tls};

pub(crate) use self::rules::{check_builder_property, may_create_topics};
pub(crate) use self::validate::checked_properties;
pub(crate) use self::variables::{UNEXPANDED_VARIABLE as VARIABLE, has_variable};
use crate::base::debug_text::debug_as_display;
use crate::base::runbook;
use crate::base::setting_names::{Advice, option_of};

/// An invalid Kafka client property.
#[derive(Clone, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum ConfigError {
    /// The value would break one of the engine's guarantees.
    #[error("{} can't be used: {}. {}", describe_property(.property, .value), Advice(reason), Advice(instead))]
    Refused {
        /// The property's name.
        property: &'static str,
        /// The given value, if it is one of librdkafka's keywords. Otherwise empty, since it may be a misplaced secret.
        value: String,
        /// The guarantee that the value would break.
        reason: &'static str,
        /// What to do instead, followed by the errors of other properties, if any.
        instead: &'static str,
    },
    /// A required property is missing.
    #[error("{} is missing: {reason}", describe_name(property))]
    Missing {
        /// The property's name.
        property: &'static str,
        /// The purpose of the property.
        reason: &'static str,
    },
    /// `bootstrap.servers` has an invalid address, for which librdkafka could wait forever.
    #[error("{} {fault}", describe_name("bootstrap.servers"))]
    Brokers {
        /// The problem and what to write instead. Omits the address, which may contain a password.
        fault: String,
    },
    /// librdkafka rejects some properties, and a required property is missing. It is usually among the rejected
    /// properties, under another client's name.
    #[error("{fault}")]
    Unknown {
        /// Each rejected property, and how to fix it.
        fault: String,
    },
    /// A property that holds a name contains an unexpanded variable.
    #[error("`{property}` {}", self::variables::UNEXPANDED_VARIABLE)]
    Variable {
        /// The property's name.
        property: &'static str,
    },
    /// A property and its alias have different values.
    #[error("`{property}` and `{alias}` are aliases but have different values: remove one of them")]
    TwoValues {
        /// The property's name.
        property: &'static str,
        /// Its alias.
        alias: &'static str,
    },
}

debug_as_display!(ConfigError);

/// librdkafka's keywords for the values of the properties checked here.
const KEYWORDS: &[&str] = &[
    "true",
    "t",
    "1",
    "false",
    "f",
    "0",
    "file",
    "none",
    "read_uncommitted",
];

/// Returns a value if it is safe to show in an error, otherwise an empty string.
fn safe_value(value: &str) -> String {
    let is_known = KEYWORDS.iter().any(|word| word.eq_ignore_ascii_case(value));
    if is_known {
        value.to_owned()
    } else {
        String::new()
    }
}

/// Names a property. The command's users mostly give the brokers as an option.
fn describe_name(property: &str) -> String {
    match option_of("brokers").filter(|_| property == "bootstrap.servers") {
        Some(option) => format!("{option}, or `{property}`,"),
        None => format!("`{property}`"),
    }
}

fn describe_property(property: &str, value: &str) -> String {
    match value {
        "" => format!("the value of `{property}`"),
        value => format!("`{property}` = `{value}`"),
    }
}

/// Where a partition without a committed offset starts, according to `auto.offset.reset`.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum OffsetResetPolicy {
    /// At the first record of the log.
    Earliest,
    /// After the last record of the log.
    Latest,
    /// At the first record that is no older than this when the engine is built.
    ByDuration(Duration),
    /// Nowhere: the member stops.
    Error,
}

/// librdkafka's prefetch settings. A value set by the application takes precedence.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct Prefetch {
    /// `queued.min.messages`: the number of records to keep ready for each partition.
    pub(crate) min_messages: u32,
    /// `fetch.queue.backoff.ms`: the backoff after a partition's queue was full.
    pub(crate) queue_backoff_ms: u32,
    /// `queued.max.messages.kbytes`: the size of a partition's queue.
    pub(crate) max_kbytes: u32,
    /// `fetch.message.max.bytes`: the max bytes per partition in one fetch.
    pub(crate) fetch_message_max_bytes: u32,
    /// `fetch.max.bytes`: the max bytes of one fetch across all partitions, as the broker stores them.
    pub(crate) fetch_max_bytes: u32,
    /// `fetch.wait.max.ms`: how long a broker waits for records before it responds to a fetch. A resumed partition
    /// waits until the current fetch completes.
    pub(crate) fetch_wait_max_ms: u32,
}

impl Default for Prefetch {
    fn default() -> Self {
        Self {
            // Doubling this brings no more throughput, and a pause would discard more prefetched records.
            min_messages: 5_000,
            // Without a backoff, librdkafka's thread spins while its queue is full, which costs six times the CPU with
            // slow handlers. A longer one needs a larger prefetch, or fast handlers run out of records.
            queue_backoff_ms: 1,
            max_kbytes: 65_536,
            fetch_message_max_bytes: 1_048_576,
            fetch_max_bytes: 4_194_304,
            // With librdkafka's 500, one busy partition beside idle ones is without records for most of each cycle of
            // pause and resume.
            fetch_wait_max_ms: 100,
        }
    }
}

/// A validated configuration for a source.
#[derive(Clone)]
pub(crate) struct Prepared {
    /// The application's properties together with the engine's.
    pub(crate) client: ClientConfig,
    /// The application's `auto.offset.reset`, if it is set.
    pub(crate) start: Option<OffsetResetPolicy>,
    /// A notice for each property that has no effect or was renamed.
    pub(crate) unused: Vec<String>,
    /// True if the application has asked for `read_uncommitted`.
    is_isolation_overridden: bool,
}

impl Prepared {
    /// Replaces the engine's fetch sizes, waits and prefetch. `user` has the application's properties, which take precedence.
    pub(crate) fn set_fetch_sizes(&mut self, user: &ClientConfig, prefetch: Prefetch) {
        let Ok(resized) = prepare(user, prefetch) else {
            return;
        };
        for property in [
            "fetch.max.bytes",
            "fetch.message.max.bytes",
            "fetch.queue.backoff.ms",
            "fetch.wait.max.ms",
            "queued.min.messages",
            "queued.max.messages.kbytes",
        ] {
            if let Some(bytes) = resized.client.get(property) {
                self.client.set(property, bytes);
            }
        }
    }

    /// Logs the properties that have no effect or are used under another name.
    pub(crate) fn announce(&self) {
        if self.is_isolation_overridden {
            tracing::warn!(
                runbook = runbook::SETTINGS,
                "`isolation.level` is ignored: Keyway reads only committed records and offsets"
            );
        }
        if !self.unused.is_empty() {
            let properties = self.unused.join("; ");
            tracing::info!(
                properties,
                "properties without effect, or used under another name"
            );
        }
    }
}

impl fmt::Debug for Prepared {
    /// Omits the properties, since their `Debug` output shows passwords.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Prepared")
            .field("start", &self.start)
            .finish_non_exhaustive()
    }
}

fn check_group(config: &ClientConfig) -> Result<(), ConfigError> {
    if config.get("group.id").is_none_or(|group| group.is_empty()) {
        return Err(missing(
            config,
            "group.id",
            "partitions are assigned and offsets are stored per consumer group",
        ));
    }
    Ok(())
}

/// Returns the error for a missing property. If librdkafka rejects other properties, the missing one may be among them
/// under another client's name, so those are reported instead.
fn missing(config: &ClientConfig, property: &'static str, reason: &'static str) -> ConfigError {
    match diagnose::native(config) {
        Ok(_) => ConfigError::Missing { property, reason },
        Err(rejected) => ConfigError::Unknown {
            fault: rejected.text,
        },
    }
}

/// Properties that are accepted but not passed to librdkafka.
const NOT_FORWARDED: [&str; 3] = ["auto.commit.enable", "log.queue", "max.poll.records"];

/// The alias of `bootstrap.servers`. [`check_brokers`] joins the two lists, so they may differ.
const BROKER_LIST_ALIAS: &str = "metadata.broker.list";

/// Checks the application's properties, and adds the engine's.
pub(crate) fn prepare(config: &ClientConfig, prefetch: Prefetch) -> Result<Prepared, ConfigError> {
    let (config, translated) = &checked_properties(config, None)?;
    let start = reset_policy(config)?;
    let mut unused = rules::unused(config);
    unused.extend_from_slice(translated);
    let mut client = config.clone();
    for property in NOT_FORWARDED {
        client.remove(property);
    }
    unused.extend(durations::cap_durations(&mut client));
    for (property, value) in [
        ("enable.auto.commit", "false"),
        ("enable.auto.offset.store", "false"),
        ("enable.partition.eof", "true"),
        ("isolation.level", "read_committed"),
        // The engine decides where to start. librdkafka would jump to the start or the end of the log by itself.
        ("auto.offset.reset", "error"),
    ] {
        client.set(property, value);
    }
    let (partition_bytes, fetch_bytes) = clients::fetch_sizes(config, prefetch);
    for (property, value) in [
        ("queued.min.messages", prefetch.min_messages),
        ("fetch.queue.backoff.ms", prefetch.queue_backoff_ms),
        ("queued.max.messages.kbytes", prefetch.max_kbytes),
        ("fetch.message.max.bytes", partition_bytes),
        ("fetch.max.bytes", fetch_bytes),
        ("fetch.wait.max.ms", prefetch.fetch_wait_max_ms),
    ] {
        clients::set_default(&mut client, property, &value.to_string());
    }
    let has_ca = CA_PROPERTIES.iter().any(|name| client.get(name).is_some());
    if !has_ca
        && IS_OPENSSL_VENDORED
        && has_tls()
        && !SSL_CERT_ENV_VARS
            .iter()
            .any(|name| env::var_os(name).is_some())
    {
        client.set("ssl.ca.location", "probe");
    }
    Ok(Prepared {
        client,
        start,
        unused,
        is_isolation_overridden: rules::reads_uncommitted(config),
    })
}

/// True if OpenSSL is vendored. It then looks for CA certificates under its build prefix, where no system has any. With
/// `probe`, librdkafka searches the usual system locations.
const IS_OPENSSL_VENDORED: bool = cfg!(feature = "ssl-vendored");

/// Properties for the CA certificates to trust.
pub(super) const CA_PROPERTIES: &[&str] =
    &["ssl.ca.location", "ssl.ca.pem", "ssl.ca.certificate.stores"];

/// Environment variables that locate CA certificates. OpenSSL would ignore them with `probe`.
pub(super) const SSL_CERT_ENV_VARS: &[&str] = &["SSL_CERT_FILE", "SSL_CERT_DIR"];

fn reset_policy(config: &ClientConfig) -> Result<Option<OffsetResetPolicy>, ConfigError> {
    let Some(value) = config.get("auto.offset.reset") else {
        return Ok(None);
    };
    let word = value.trim().to_ascii_lowercase();
    if let Some(duration) = word.strip_prefix("by_duration:").and_then(iso_duration) {
        return Ok(Some(OffsetResetPolicy::ByDuration(duration)));
    }
    match word.as_str() {
        // The last spelling on each line is that of the Go clients.
        "earliest" | "smallest" | "beginning" | "oldest" => Ok(Some(OffsetResetPolicy::Earliest)),
        "latest" | "largest" | "end" | "newest" => Ok(Some(OffsetResetPolicy::Latest)),
        // Java's spelling is `none`.
        "error" | "none" => Ok(Some(OffsetResetPolicy::Error)),
        _ => Err(ConfigError::Refused {
            property: "auto.offset.reset",
            value: safe_value(value),
            reason: "it sets where a partition without a committed offset starts",
            instead: "Use `earliest`, `latest` or `by_duration:PT1H`, or Keyway's `start_at`. `error` stops the member instead",
        }),
    }
}

/// Parses a duration in ISO 8601, as Java's `Duration` does: `P1DT2H30M1.5S`.
fn iso_duration(text: &str) -> Option<Duration> {
    // jiff would read `PT1,000S` as 1 s.
    let span = SpanParser::new()
        .parse_span(text)
        .ok()
        .filter(|_| !text.contains(','))?;
    let length = span.to_duration(SpanRelativeTo::days_are_24_hours()).ok()?;
    length.try_into().ok()
}
