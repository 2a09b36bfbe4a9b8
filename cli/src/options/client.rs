//! Derives the client config and the topics from the options.

use keyway::ClientConfig;

use super::args::{Args, MOCK};
use super::mock_broker::{self, MockCluster};
use crate::login::Connection;
use crate::output::error::CliError;
use crate::properties::{self, BROKERS, GROUP};

/// Returns the client properties and the token provider.
pub(super) fn connection(args: &Args, mock: Option<&MockCluster>) -> Result<Connection, CliError> {
    let mut client = ClientConfig::new();
    args.properties.set(&mut client)?;
    match (mock, &args.brokers) {
        (Some(mock), _) => drop(client.set(BROKERS, mock.bootstrap())),
        (None, Some(brokers)) => drop(client.set(BROKERS, brokers)),
        (None, None) => {}
    }
    if let Some(group) = &args.group {
        client.set(GROUP, group);
    } else if mock.is_some() && client.get(GROUP).is_none() {
        client.set(GROUP, mock_broker::GROUP);
    }
    let connection = args.login.connection(client)?;
    properties::require_brokers_and_group(&connection.client)?;
    Ok(connection)
}

/// Returns the topics to consume.
pub(super) fn topics(args: &Args, mock: Option<&MockCluster>) -> Result<Vec<String>, CliError> {
    match mock {
        Some(mock) => Ok(mock.topics().to_vec()),
        None if args.topics.is_empty() => Err(CliError::BadInput("--topic is missing".to_owned())),
        None => Ok(listed_topics(args)),
    }
}

/// Returns true if the options select the in-process mock broker.
pub(super) fn wants_mock(args: &Args) -> bool {
    args.brokers.as_deref() == Some(MOCK)
}

/// Returns the topics of `--topic`. One argument may hold a list, as scripts and Kafka's own tools write it.
pub(super) fn listed_topics(args: &Args) -> Vec<String> {
    args.topics.iter().flat_map(|topic| split(topic)).collect()
}

/// Splits an argument at its commas, except inside the brackets of a pattern. No topic's name has a comma.
fn split(argument: &str) -> impl Iterator<Item = String> + '_ {
    let (mut depth, mut is_escaped) = (0_i32, false);
    let parts = argument.split(move |character: char| {
        if std::mem::take(&mut is_escaped) {
            return false;
        }
        match character {
            '\\' => is_escaped = true,
            '(' | '[' | '{' => depth += 1,
            ')' | ']' | '}' => depth -= 1,
            _ => {}
        }
        character == ',' && depth <= 0
    });
    let is_list = argument.contains(',');
    let parts = parts.map(str::trim);
    // A trailing comma adds no topic. An empty argument is kept, so that the engine reports it.
    parts
        .filter(move |part| !is_list || !part.is_empty())
        .map(str::to_owned)
}

#[cfg(test)]
mod tests {
    use super::split;

    #[test]
    fn splits_at_commas_outside_patterns() {
        for (argument, topics) in [
            ("a", &["a"][..]),
            ("a,b", &["a", "b"]),
            ("a, b,", &["a", "b"]),
            (" a ", &["a"]),
            ("", &[""]),
            ("^a{1,3}", &["^a{1,3}"]),
            ("^a{1,3}-.*, ^(b|c)$,d", &["^a{1,3}-.*", "^(b|c)$", "d"]),
            (r"^a\(,b", &[r"^a\(", "b"]),
        ] {
            assert_eq!(split(argument).collect::<Vec<_>>(), topics, "{argument:?}");
        }
    }
}
