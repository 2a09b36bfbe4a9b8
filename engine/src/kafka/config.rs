//! librdkafka's properties: those that an application may set, and those that the engine sets.
//!
//! - `rules` properties that are refused, and those without effect
//! - `faults` all refusals of a configuration together
//! - `brokers` the list of brokers, as people write it
//! - `clients` the configuration of each of a member's clients
//! - `variables` placeholders that nobody has replaced

mod brokers;
mod clients;
mod faults;
mod rules;
mod variables;

use std::env;
use std::fmt;

use rdkafka::ClientConfig;

pub(crate) use self::brokers::check_brokers;
pub(crate) use self::clients::{
    chosen_time, max_poll_interval, topic_refresh, transaction_timeout,
};
pub(super) use self::clients::{
    consumer_config, is_session_lowered, producer_config, transactional_config,
};
pub(crate) use self::faults::checked_properties;
pub(crate) use self::rules::check_wished;
pub(crate) use self::variables::{FAULT as VARIABLE, has_variable};
use super::refusals::{self, ALIASES, has_tls};

/// A property that the engine can't work with.
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
#[non_exhaustive]
pub enum ConfigError {
    /// The value would break a promise of the engine.
    #[error("{} can't be used: {reason}. {instead}", given(.property, .value))]
    Refused {
        /// The property's name.
        property: &'static str,
        /// The given value, if it is one of librdkafka's own words. Empty for anything else, which may be a secret in the wrong
        /// place.
        value: String,
        /// The promise that the value would break.
        reason: &'static str,
        /// The advice on what to do instead, followed by the faults of other properties, if any.
        instead: &'static str,
    },
    /// A required property is missing.
    #[error("`{property}` is missing: {reason}")]
    Missing {
        /// The property's name.
        property: &'static str,
        /// The purpose of the property.
        reason: &'static str,
    },
    /// `bootstrap.servers` has no usable address. librdkafka would wait for ever.
    #[error("`bootstrap.servers` {fault}")]
    Brokers {
        /// The fault and what to write instead, without the address itself: people write passwords there.
        fault: String,
    },
    /// librdkafka refuses some properties, and a required one is missing: usually it is among the refused ones, under another
    /// client's name.
    #[error("{fault}")]
    Unknown {
        /// Each refused property, and what to do about it.
        fault: String,
    },
    /// The value of a name has a variable that nobody has replaced.
    #[error("`{property}` {}", self::variables::FAULT)]
    Variable {
        /// The property's name.
        property: &'static str,
    },
    /// Two names of the same property have different values.
    #[error(
        "`{property}` and `{alias}` are two names of one property, with two values: leave one out"
    )]
    TwoValues {
        /// The property's name.
        property: &'static str,
        /// Its other name.
        alias: &'static str,
    },
}

/// librdkafka's own words for the values of the properties that are checked here.
const WORDS: &[&str] = &[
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

/// Returns a value as an error may show it.
fn told(value: &str) -> String {
    let is_known = WORDS.iter().any(|word| word.eq_ignore_ascii_case(value));
    if is_known {
        value.to_owned()
    } else {
        String::new()
    }
}

fn given(property: &str, value: &str) -> String {
    match value {
        "" => format!("what `{property}` is set to"),
        value => format!("`{property}` = `{value}`"),
    }
}

/// The start of a partition without a committed offset, as `auto.offset.reset` says it.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum StartWish {
    /// At the first record of the log.
    Earliest,
    /// After the last record of the log.
    Latest,
}

/// The settings for how far librdkafka reads ahead. A value from the application wins.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct Prefetch {
    /// `queued.min.messages`: the number of records to keep ready for each partition.
    pub(crate) min_messages: u32,
    /// `fetch.queue.backoff.ms`: the wait after a partition's queue was full.
    pub(crate) queue_backoff_ms: u32,
    /// `queued.max.messages.kbytes`: the size of a partition's queue.
    pub(crate) max_kbytes: u32,
    /// `fetch.message.max.bytes`: the most bytes of a partition in one fetch.
    pub(crate) fetch_message_max_bytes: u32,
    /// `fetch.max.bytes`: the most bytes of one fetch, for all partitions together and as the broker stores them.
    pub(crate) fetch_max_bytes: u32,
    /// `fetch.wait.max.ms`: how long a broker waits for records before it answers a fetch. A partition that is resumed waits
    /// until the current fetch is answered.
    pub(crate) fetch_wait_max_ms: u32,
}

impl Default for Prefetch {
    fn default() -> Self {
        Self {
            // Twice as many are not faster, and a pause discards more of them.
            min_messages: 5_000,
            // Without a wait, librdkafka's thread spins while its queue is full, which costs six times the CPU with slow
            // handlers. With 100 ms or more, fast handlers run out of records.
            queue_backoff_ms: 1,
            max_kbytes: 65_536,
            fetch_message_max_bytes: 1_048_576,
            fetch_max_bytes: 4_194_304,
            // librdkafka's default.
            fetch_wait_max_ms: 500,
        }
    }
}

/// A checked configuration for a source.
#[derive(Clone)]
pub(crate) struct Prepared {
    /// The application's properties together with the engine's.
    pub(crate) client: ClientConfig,
    /// The application's `auto.offset.reset`, if it is set.
    pub(crate) start: Option<StartWish>,
    /// A text for each property that has no effect, or that is used under another name.
    pub(crate) unused: Vec<String>,
}

impl Prepared {
    /// Logs the properties that have no effect or are used under another name.
    pub(crate) fn announce(&self) {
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
    /// Leaves the properties out, since their `Debug` shows passwords.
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
            "partitions are shared out and offsets are kept by consumer group",
        ));
    }
    Ok(())
}

/// Returns the error for a missing property. If librdkafka refuses others, the missing one may be among them under another
/// client's name, so the error is about those.
fn missing(config: &ClientConfig, property: &'static str, reason: &'static str) -> ConfigError {
    match refusals::native(config) {
        Ok(_) => ConfigError::Missing { property, reason },
        Err(refused) => ConfigError::Unknown {
            fault: refused.text,
        },
    }
}

/// Properties that are accepted and kept from librdkafka.
const LEFT_OUT: [&str; 3] = ["auto.commit.enable", "log.queue", "max.poll.records"];

/// The alias of `bootstrap.servers`. [`check_brokers`] joins the two lists, so they may differ.
const BROKERS: &str = "metadata.broker.list";

/// Checks the application's properties, and adds the engine's.
pub(crate) fn prepare(config: &ClientConfig, prefetch: Prefetch) -> Result<Prepared, ConfigError> {
    let (config, adopted) = &checked_properties(config, None)?;
    let start = start_wish(config)?;
    let mut unused = rules::unused(config);
    unused.extend_from_slice(adopted);
    let mut client = config.clone();
    for property in LEFT_OUT {
        client.remove(property);
    }
    for (property, value) in [
        ("enable.auto.commit", "false"),
        ("enable.auto.offset.store", "false"),
        ("enable.partition.eof", "true"),
        // The engine decides where to start. librdkafka would jump to the start or the end of the log by itself.
        ("auto.offset.reset", "error"),
    ] {
        client.set(property, value);
    }
    for (property, value) in [
        ("queued.min.messages", prefetch.min_messages),
        ("fetch.queue.backoff.ms", prefetch.queue_backoff_ms),
        ("queued.max.messages.kbytes", prefetch.max_kbytes),
        ("fetch.message.max.bytes", prefetch.fetch_message_max_bytes),
        (
            "fetch.max.bytes",
            clients::largest_fetch(config, prefetch.fetch_max_bytes),
        ),
        ("fetch.wait.max.ms", prefetch.fetch_wait_max_ms),
    ] {
        clients::set_unless_chosen(&mut client, property, &value.to_string());
    }
    let has_authorities = AUTHORITIES.iter().any(|name| client.get(name).is_some());
    if !has_authorities
        && OWN_OPENSSL
        && has_tls()
        && !SSL_CERT.iter().any(|name| env::var_os(name).is_some())
    {
        client.set("ssl.ca.location", "probe");
    }
    Ok(Prepared {
        client,
        start,
        unused,
    })
}

/// True if OpenSSL is built from its sources. It then looks for CA certificates below the folder that it was built for, where
/// no system has any. With `probe`, librdkafka looks in the usual places of operating systems.
const OWN_OPENSSL: bool = cfg!(feature = "ssl-vendored");

/// Properties for the CA certificates to trust.
const AUTHORITIES: &[&str] = &["ssl.ca.location", "ssl.ca.pem", "ssl.ca.certificate.stores"];

/// Environment variables with the place of CA certificates. OpenSSL would ignore them with `probe`.
const SSL_CERT: &[&str] = &["SSL_CERT_FILE", "SSL_CERT_DIR"];

fn start_wish(config: &ClientConfig) -> Result<Option<StartWish>, ConfigError> {
    let Some(value) = config.get("auto.offset.reset") else {
        return Ok(None);
    };
    match value.trim().to_ascii_lowercase().as_str() {
        // The last word of each line is the one of Go's clients.
        "earliest" | "smallest" | "beginning" | "oldest" => Ok(Some(StartWish::Earliest)),
        "latest" | "largest" | "end" | "newest" => Ok(Some(StartWish::Latest)),
        "error" => Ok(None),
        _ => Err(ConfigError::Refused {
            property: "auto.offset.reset",
            value: told(value),
            reason: "it is read as the place where a partition without a committed offset starts",
            instead: "Use `earliest` or `latest`, or the builder's choice of a start",
        }),
    }
}
