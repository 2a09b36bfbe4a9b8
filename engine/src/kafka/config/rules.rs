//! Properties that are rejected because they would break a guarantee, and properties that are accepted without effect.

use rdkafka::ClientConfig;

use super::{ConfigError, safe_value};

use crate::base::setting_names::Advice;

/// The values of a boolean property.
const BOOLEAN: &[&str] = &["true", "false"];

/// A property with a limited choice of values.
struct Rule {
    property: &'static str,
    allowed: &'static [&'static str],
    /// The guarantee that any other value would break.
    reason: &'static str,
    instead: &'static str,
}

const fn boolean(property: &'static str, instead: &'static str) -> Rule {
    Rule {
        property,
        allowed: BOOLEAN,
        reason: "it is a boolean: `true` or `false`",
        instead,
    }
}

const ENGINE_COMMITS: &str = "Leave it out: the engine commits at its own commit interval";

const RULES: &[Rule] = &[
    boolean("enable.auto.commit", ENGINE_COMMITS),
    boolean("auto.commit.enable", ENGINE_COMMITS),
    boolean(
        "enable.auto.offset.store",
        "Leave it out: the engine keeps track of offsets itself",
    ),
    boolean("enable.partition.eof", "Leave it out"),
    boolean(
        "log.queue",
        "Leave it out: the log goes to `tracing` with the target `librdkafka`",
    ),
    Rule {
        property: "offset.store.method",
        allowed: &["broker"],
        reason: "hole maps are stored in the offset metadata on the broker",
        instead: "Leave it out",
    },
    Rule {
        property: "isolation.level",
        allowed: &["read_committed", "read_uncommitted"],
        reason: "it is `read_committed` or `read_uncommitted`",
        instead: "Leave it out",
    },
];

const AUTO_COMMITS: &str =
    "librdkafka would commit offsets of records that no handler has finished, without the hole map";

/// The properties that [`check_builder_property`] rejects, each with its value, the reason, and what to do instead.
const OVERRIDDEN: [[&str; 4]; 3] = [
    ["enable.auto.commit", "true", AUTO_COMMITS, ENGINE_COMMITS],
    ["auto.commit.enable", "true", AUTO_COMMITS, ENGINE_COMMITS],
    [
        "isolation.level",
        "read_uncommitted",
        "librdkafka would then read committed offsets that an open transaction is about to change",
        "Leave it out",
    ],
];

/// Returns an error for each property that breaks its rule.
pub(super) fn rejected(config: &ClientConfig) -> impl Iterator<Item = ConfigError> {
    RULES.iter().filter_map(|rule| {
        let value = config.get(rule.property)?;
        let is_allowed = rule
            .allowed
            .iter()
            .any(|allowed| is_same_value(allowed, value));
        (!is_allowed).then(|| ConfigError::Refused {
            property: rule.property,
            value: safe_value(value),
            reason: rule.reason,
            instead: rule.instead,
        })
    })
}

/// Checks a property that was set on the builder itself.
///
/// Existing client configurations often spell out Java's defaults, which Keyway overrides. On the builder, such a value is an
/// explicit request for what is not supported.
///
/// # Errors
/// When the property enables auto-commit, or uncommitted reads.
pub(crate) fn check_builder_property(name: &str, value: &str) -> Result<(), ConfigError> {
    let name = name.strip_prefix("topic.").unwrap_or(name);
    let is_given =
        |[property, rejected, ..]: &[&str; 4]| *property == name && is_same_value(rejected, value);
    match OVERRIDDEN.into_iter().find(is_given) {
        Some([property, _, reason, instead]) => Err(ConfigError::Refused {
            property,
            value: safe_value(value),
            reason,
            instead,
        }),
        None => Ok(()),
    }
}

pub(super) fn reads_uncommitted(config: &ClientConfig) -> bool {
    let level = config.get("isolation.level");
    level.is_some_and(|level| is_same_value("read_uncommitted", level))
}

/// A property without effect, the values that agree with what the engine does anyway, and what to use instead.
type IgnoredProperty = (&'static str, &'static [&'static str], &'static str);

const IGNORED_PROPERTIES: &[IgnoredProperty] = &[
    (
        "enable.auto.commit",
        &["false"],
        "Keyway commits completed records every `commit_interval`",
    ),
    (
        "auto.commit.enable",
        &["false"],
        "Keyway commits completed records every `commit_interval`",
    ),
    (
        "auto.commit.interval.ms",
        &[],
        "set Keyway's `commit_interval`",
    ),
    (
        "enable.auto.offset.store",
        &["false"],
        "Keyway tracks completed records itself",
    ),
    (
        "max.poll.records",
        &[],
        "records are not polled in batches: `concurrency` sets how many run at once, `partition_buffer` how many \
         are buffered",
    ),
    (
        "isolation.level",
        &["read_committed"],
        "Keyway reads only committed records and offsets",
    ),
    (
        "log.queue",
        &["false"],
        "the log goes to `tracing` with the target `librdkafka`",
    ),
    (
        "acks",
        &["all", "-1"],
        "outputs are acknowledged by all in-sync replicas",
    ),
    (
        "request.required.acks",
        &["all", "-1"],
        "outputs are acknowledged by all in-sync replicas",
    ),
    (
        "enable.idempotence",
        &["true"],
        "outputs are always written by an idempotent producer",
    ),
    (
        "delivery.report.only.error",
        &["false"],
        "a record waits for the delivery report of each of its outputs",
    ),
    (
        "queue.buffering.max.messages",
        &[],
        "Keyway's `memory_budget` bounds in-flight outputs",
    ),
    (
        "queue.buffering.max.kbytes",
        &[],
        "Keyway's `memory_budget` bounds in-flight outputs",
    ),
];

/// Returns true for a property that the engine always sets, or ignores.
pub(super) fn is_unused(property: &str) -> bool {
    IGNORED_PROPERTIES
        .iter()
        .any(|(unused, ..)| *unused == property)
}

/// Returns a notice, without values, for each of the application's properties that has no effect, with what to use
/// instead.
pub(super) fn unused(config: &ClientConfig) -> Vec<String> {
    let is_set = |(property, engine_values, _): &&IgnoredProperty| {
        let value = config.get(property);
        value.is_some_and(|value| {
            !engine_values
                .iter()
                .any(|allowed| is_same_value(allowed, value))
        })
    };
    let unused = IGNORED_PROPERTIES.iter().filter(is_set);
    unused
        .map(|(property, _, instead)| format!("`{property}`: {}", Advice(instead)))
        .collect()
}

/// Returns true if a metadata request of a consumer with these properties may create the topic that it names.
pub(crate) fn may_create_topics(config: &ClientConfig) -> bool {
    config
        .get("allow.auto.create.topics")
        .is_some_and(|value| !is_same_value("false", value))
}

/// Returns true if a value is equivalent to the allowed one. librdkafka has several spellings for booleans.
fn is_same_value(allowed: &str, value: &str) -> bool {
    let value = value.trim().to_ascii_lowercase();
    match allowed {
        "true" => matches!(value.as_str(), "true" | "t" | "1"),
        "false" => matches!(value.as_str(), "false" | "f" | "0"),
        word => value == word,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn auto_creation_follows_the_value() {
        let mut config = ClientConfig::new();
        assert!(!may_create_topics(&config));
        for (values, expected) in [(["true", "T", "1"], true), (["false", "F", "0"], false)] {
            for value in values {
                config.set("allow.auto.create.topics", value);
                assert_eq!(may_create_topics(&config), expected, "{value}");
            }
        }
    }
}
