//! All faults of the application's properties at once, so that one round of corrections is enough.

use std::sync::{Mutex, PoisonError};

use rdkafka::ClientConfig;

use super::{
    ALIASES, BROKERS, ConfigError, LEFT_OUT, check_brokers, check_group, has_variable, refusals,
    rules, start_wish,
};

/// The most different texts of several faults that a process keeps. A service meets one or two; beyond the limit an error names
/// only its first fault.
const KEPT_TEXTS: usize = 256;

/// Checks the properties, and returns them under librdkafka's names, with a text for each renamed one. `known` is a fault that
/// was found before.
///
/// # Errors
/// The first fault, since programs match on it. A refused value's advice also names all other faults, those that would be found
/// later included: the brokers' addresses, and what librdkafka refuses at the start.
pub(crate) fn checked_properties(
    given: &ClientConfig,
    known: Option<ConfigError>,
) -> Result<(ClientConfig, Vec<String>), ConfigError> {
    let mut faults = Vec::from_iter(known);
    let mut given = given.clone();
    let (config, adopted) = loop {
        match refusals::adopt(&given) {
            Err(fault @ ConfigError::TwoValues { property, .. }) => {
                given.remove(property);
                faults.push(fault);
            }
            other => break other?,
        }
    };
    faults.extend(rules::refused(&config));
    faults.extend(two_values(&config));
    if faults.is_empty() {
        check_group(&config)?;
    }
    for property in ["group.id", "group.instance.id"] {
        if config.get(property).is_some_and(has_variable) {
            faults.push(ConfigError::Variable { property });
        }
    }
    faults.extend(start_wish(&config).err());
    if faults.is_empty() {
        return Ok((config, adopted));
    }
    add_later_ones(config, &mut faults);
    let mut first = faults.remove(0);
    if let (ConfigError::Refused { instead, .. }, false) = (&mut first, faults.is_empty()) {
        let others = Vec::from_iter(faults.iter().map(ToString::to_string)).join("; ");
        *instead = kept(format!("{instead}; {others}")).unwrap_or(instead);
    }
    Err(first)
}

/// Keeps a text for the life of the process, as the public field of [`ConfigError::Refused`] requires. Equal texts are kept once.
fn kept(text: String) -> Option<&'static str> {
    static TEXTS: Mutex<Vec<&str>> = Mutex::new(Vec::new());
    let mut texts = TEXTS.lock().unwrap_or_else(PoisonError::into_inner);
    if texts.len() < KEPT_TEXTS && !texts.contains(&&*text) {
        texts.push(text.leak());
        return texts.last().copied();
    }
    texts.iter().copied().find(|known| *known == text)
}

fn two_values(config: &ClientConfig) -> impl Iterator<Item = ConfigError> {
    ALIASES.iter().filter_map(|&(alias, property)| {
        let differ = config.get(property)?.trim() != config.get(alias)?.trim();
        (differ && !rules::is_unused(property) && property != BROKERS)
            .then_some(ConfigError::TwoValues { property, alias })
    })
}

fn add_later_ones(mut config: ClientConfig, faults: &mut Vec<ConfigError>) {
    let named = faults.iter().filter_map(|fault| match fault {
        ConfigError::Refused { property, .. } => Some(*property),
        _ => None,
    });
    // These are named already, or librdkafka never sees them.
    for property in named.chain(LEFT_OUT).chain(["auto.offset.reset"]) {
        config.remove(property);
    }
    if let Err(fault @ ConfigError::Brokers { .. }) = check_brokers(&mut config) {
        faults.push(fault);
    }
    // Two values of one property fail here without a text.
    if let Some(refused) = refusals::native(&config)
        .err()
        .filter(|it| !it.text.is_empty())
    {
        let fault = refused.text;
        faults.push(ConfigError::Unknown { fault });
    }
}
