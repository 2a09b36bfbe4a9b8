//! The engine's configuration: librdkafka's properties, the topics, and where to start.

use keyway::{ClientConfig, StartAt};

use super::args::{Args, MOCK};
use super::generate::{self, MockWorld};
use super::topics;
use crate::properties::{self, BROKERS, GROUP, START};
use crate::refusal::Refusal;

/// Returns the configuration of the client.
pub(super) fn client(args: &Args, mock: Option<&MockWorld>) -> Result<ClientConfig, Refusal> {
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
        client.set(GROUP, generate::GROUP);
    }
    properties::check_named(&client)?;
    Ok(client)
}

/// Returns the topics to consume.
pub(super) fn topics(args: &Args, mock: Option<&MockWorld>) -> Result<Vec<String>, Refusal> {
    match mock {
        Some(mock) => Ok(mock.topics().to_vec()),
        None if args.topics.is_empty() => Err(Refusal::BadInput("--topic is missing".to_owned())),
        None => Ok(topics::of(args)),
    }
}

/// Returns true if the broker is to run inside this process.
pub(super) fn wants_mock(args: &Args) -> bool {
    args.brokers.as_deref() == Some(MOCK)
}

/// Returns where to start if an option says so. A property is read by the engine itself.
pub(super) fn start(args: &Args, client: &ClientConfig) -> Option<StartAt> {
    match args.wished_start() {
        Some(start) => Some(start.announced()),
        None if client.get(START).is_none_or(|value| value == "error") => Some(StartAt::Earliest),
        None => None,
    }
}
