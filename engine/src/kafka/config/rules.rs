//! Properties that are refused because they would break a promise, and properties that are accepted without effect.

use rdkafka::ClientConfig;

use super::{ConfigError, told};

/// The values of a switch.
const SWITCH: &[&str] = &["true", "false"];

/// A property with a limited choice of values.
struct Rule {
    property: &'static str,
    allowed: &'static [&'static str],
    /// The promise that any other value would break.
    reason: &'static str,
    instead: &'static str,
}

const fn switch(property: &'static str, instead: &'static str) -> Rule {
    Rule {
        property,
        allowed: SWITCH,
        reason: "it is a switch: `true` or `false`",
        instead,
    }
}

const OWN_COMMITS: &str = "Leave it out: the engine commits, as often as its commit interval says";

const RULES: &[Rule] = &[
    switch("enable.auto.commit", OWN_COMMITS),
    switch("auto.commit.enable", OWN_COMMITS),
    switch(
        "enable.auto.offset.store",
        "Leave it out: the engine keeps track of offsets itself",
    ),
    switch("enable.partition.eof", "Leave it out"),
    switch(
        "log.queue",
        "Leave it out: the log goes to `tracing` with the target `librdkafka`",
    ),
    Rule {
        property: "offset.store.method",
        allowed: &["broker"],
        reason: "hole maps are kept beside the offsets on the broker",
        instead: "Leave it out",
    },
    Rule {
        property: "isolation.level",
        allowed: &["read_committed"],
        reason: "librdkafka then reads committed offsets that an open transaction is about to move",
        instead: "Leave it out",
    },
];

/// Properties that turn on librdkafka's own commits. See [`check_wished`].
const LIBRARY_COMMITS: &[&str] = &["enable.auto.commit", "auto.commit.enable"];

/// Returns the refusal of each property that breaks its rule.
pub(super) fn refused(config: &ClientConfig) -> impl Iterator<Item = ConfigError> {
    RULES.iter().filter_map(|rule| {
        let value = config.get(rule.property)?;
        let is_allowed = rule.allowed.iter().any(|allowed| same(allowed, value));
        (!is_allowed).then(|| ConfigError::Refused {
            property: rule.property,
            value: told(value),
            reason: rule.reason,
            instead: rule.instead,
        })
    })
}

/// Checks a property that was set on the builder itself.
///
/// Existing client configurations often have `enable.auto.commit=true` out of habit, and Keyway commits in any case. On the
/// builder it is a wish for librdkafka's own commits, which can't be fulfilled.
///
/// # Errors
/// When the property asks librdkafka to commit.
pub(crate) fn check_wished(property: &str, value: &str) -> Result<(), ConfigError> {
    let asked = LIBRARY_COMMITS.iter().find(|name| **name == property);
    match asked {
        Some(&property) if same("true", value) => Err(ConfigError::Refused {
            property,
            value: told(value),
            reason: "librdkafka would commit offsets of records that no handler has finished, without the hole map",
            instead: OWN_COMMITS,
        }),
        _ => Ok(()),
    }
}

/// A property without effect, the values that agree with what the engine does anyway, and what to use instead.
type Unused = (&'static str, &'static [&'static str], &'static str);

const UNUSED: &[Unused] = &[
    (
        "enable.auto.commit",
        &["false"],
        "Keyway commits what is finished, each `commit_interval`",
    ),
    (
        "auto.commit.enable",
        &["false"],
        "Keyway commits what is finished, each `commit_interval`",
    ),
    (
        "auto.commit.interval.ms",
        &[],
        "set Keyway's `commit_interval`",
    ),
    (
        "enable.auto.offset.store",
        &["false"],
        "Keyway keeps track of what is finished",
    ),
    (
        "max.poll.records",
        &[],
        "records don't come in lots: `concurrency` says how many run at once, `partition_buffer` how many are kept",
    ),
    (
        "log.queue",
        &["false"],
        "the log goes to `tracing` with the target `librdkafka`",
    ),
    (
        "acks",
        &["all", "-1"],
        "outputs are acknowledged by all replicas in sync",
    ),
    (
        "request.required.acks",
        &["all", "-1"],
        "outputs are acknowledged by all replicas in sync",
    ),
    (
        "enable.idempotence",
        &["true"],
        "outputs are always written by an idempotent producer",
    ),
    (
        "delivery.report.only.error",
        &["false"],
        "a record waits for the report of each of its outputs",
    ),
    (
        "queue.buffering.max.messages",
        &[],
        "Keyway's `memory_budget` bounds outputs on their way",
    ),
    (
        "queue.buffering.max.kbytes",
        &[],
        "Keyway's `memory_budget` bounds outputs on their way",
    ),
];

/// Returns true for a property that the engine always sets, or ignores.
pub(super) fn is_unused(property: &str) -> bool {
    UNUSED.iter().any(|(unused, ..)| *unused == property)
}

/// Returns a text for each of the application's properties that has no effect, with what to use instead. It has no values.
pub(super) fn unused(config: &ClientConfig) -> Vec<String> {
    let is_set = |(property, anyway, _): &&Unused| {
        let value = config.get(property);
        value.is_some_and(|value| !anyway.iter().any(|anyway| same(anyway, value)))
    };
    let unused = UNUSED.iter().filter(is_set);
    let mut told: Vec<String> = unused
        .map(|(property, _, instead)| format!("`{property}`: {instead}"))
        .collect();
    if config
        .get("auto.offset.reset")
        .is_some_and(|value| same("error", value))
    {
        told.push(
            "`auto.offset.reset`: a partition without a commit is no error, `start_at` says where it starts".to_owned(),
        );
    }
    told
}

/// Returns true if a value means the allowed one. librdkafka has several words for a boolean.
fn same(allowed: &str, value: &str) -> bool {
    let value = value.trim().to_ascii_lowercase();
    match allowed {
        "true" => matches!(value.as_str(), "true" | "t" | "1"),
        "false" => matches!(value.as_str(), "false" | "f" | "0"),
        word => value == word,
    }
}
