//! Reports all errors in the application's properties at once, so that one round of fixes is enough.

use std::sync::{Mutex, PoisonError};

use rdkafka::ClientConfig;

use super::{
    ALIASES, BROKER_LIST_ALIAS, ConfigError, NOT_FORWARDED, check_brokers, check_group, diagnose,
    has_variable, reset_policy, rules,
};

/// The max number of distinct combined error messages that a process interns. A service typically has one or two;
/// beyond the limit only the first error is reported.
const MAX_INTERNED: usize = 256;

/// The max number of properties. librdkafka and Java's client have fewer than 500 together.
const MAX_PROPERTIES: usize = 1_000;

/// The max length of a string in Kafka's protocol.
const MAX_GROUP_BYTES: usize = i16::MAX as usize;

/// Validates the properties, and returns them under librdkafka's names, with a notice for each renamed one. `known` is
/// an error found earlier.
///
/// # Errors
/// The first error, since programs match on it. A rejected value's advice also lists all other errors, including those
/// otherwise found later: the broker addresses, and what librdkafka rejects at startup.
pub(crate) fn checked_properties(
    given: &ClientConfig,
    known: Option<ConfigError>,
) -> Result<(ClientConfig, Vec<String>), ConfigError> {
    let count = given.config_map().len();
    if count > MAX_PROPERTIES {
        let fault = format!(
            "there are {count} client properties, and the limit is {MAX_PROPERTIES}: pass only those of the Kafka client"
        );
        return Err(ConfigError::Unknown { fault });
    }
    let mut errors = Vec::from_iter(known);
    let mut given = given.clone();
    let (config, translated) = loop {
        match diagnose::translate(&given) {
            Err(fault @ ConfigError::TwoValues { property, .. }) => {
                given.remove(property);
                errors.push(fault);
            }
            other => break other?,
        }
    };
    errors.extend(rules::rejected(&config));
    errors.extend(alias_conflicts(&config));
    if errors.is_empty() {
        check_group(&config)?;
    }
    for property in ["group.id", "group.instance.id"] {
        if config.get(property).is_some_and(has_variable) {
            errors.push(ConfigError::Variable { property });
        }
    }
    if config
        .get("group.id")
        .is_some_and(|it| it.len() > MAX_GROUP_BYTES)
    {
        errors.push(ConfigError::Refused {
            property: "group.id",
            value: String::new(),
            reason: "Kafka's protocol allows at most 32,767 bytes",
            instead: "Use a shorter name",
        });
    }
    errors.extend(reset_policy(&config).err());
    if errors.is_empty() {
        return Ok((config, translated));
    }
    add_startup_errors(config, &mut errors);
    let mut first = errors.remove(0);
    if let (ConfigError::Refused { instead, .. }, false) = (&mut first, errors.is_empty()) {
        let others = Vec::from_iter(errors.iter().map(ToString::to_string)).join("; ");
        *instead = intern(format!("{instead}; {others}")).unwrap_or(instead);
    }
    Err(first)
}

/// Interns a string for the life of the process, as the public field of [`ConfigError::Refused`] requires.
fn intern(text: String) -> Option<&'static str> {
    static TEXTS: Mutex<Vec<&str>> = Mutex::new(Vec::new());
    let mut texts = TEXTS.lock().unwrap_or_else(PoisonError::into_inner);
    if texts.len() < MAX_INTERNED && !texts.contains(&&*text) {
        texts.push(text.leak());
        return texts.last().copied();
    }
    texts.iter().copied().find(|known| *known == text)
}

fn alias_conflicts(config: &ClientConfig) -> impl Iterator<Item = ConfigError> {
    ALIASES.iter().filter_map(|&(alias, property)| {
        let differ = config.get(property)?.trim() != config.get(alias)?.trim();
        (differ && !rules::is_unused(property) && property != BROKER_LIST_ALIAS)
            .then_some(ConfigError::TwoValues { property, alias })
    })
}

fn add_startup_errors(mut config: ClientConfig, errors: &mut Vec<ConfigError>) {
    let named = errors.iter().filter_map(|fault| match fault {
        ConfigError::Refused { property, .. } => Some(*property),
        _ => None,
    });
    // Remove properties that are already reported, or that librdkafka never sees.
    for property in named.chain(NOT_FORWARDED).chain(["auto.offset.reset"]) {
        config.remove(property);
    }
    if let Err(fault @ ConfigError::Brokers { .. }) = check_brokers(&mut config) {
        errors.push(fault);
    }
    // Conflicting aliases fail here with an empty message.
    if let Some(rejected) = diagnose::native(&config)
        .err()
        .filter(|it| !it.text.is_empty())
    {
        let fault = rejected.text;
        errors.push(ConfigError::Unknown { fault });
    }
}
