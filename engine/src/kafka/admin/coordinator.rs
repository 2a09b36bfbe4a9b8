//! Describes a group without librdkafka's coordinator lookup, which is unsound (see `native/queries/describe.rs`).
//!
//! librdkafka does not expose `FindCoordinator`. So the request goes to every broker, and all but the coordinator reply
//! `NOT_COORDINATOR`. The coordinator is cached and tried first on the next call.

use std::collections::BTreeSet;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::{Duration, Instant};

use rdkafka_sys::rd_kafka_resp_err_t as Rd;

use crate::kafka::TopicPartition;
use crate::kafka::errors::ClientError;
use crate::kafka::group::{Committed, PerPartition};
use crate::kafka::native::{Client, Description, Failure, Rights};

/// How long to wait for an unresponsive broker before trying or retrying the others: the coordinator may have moved.
const RETRY_INTERVAL: Duration = Duration::from_secs(1);

const NOT_FOUND: i32 = Rd::RD_KAFKA_RESP_ERR_GROUP_ID_NOT_FOUND as i32;

const UNSUPPORTED: [i32; 2] = [
    Rd::RD_KAFKA_RESP_ERR__UNSUPPORTED_FEATURE as i32,
    Rd::RD_KAFKA_RESP_ERR_UNSUPPORTED_VERSION as i32,
];

/// Finds and remembers a group's coordinator.
#[derive(Clone, Default)]
pub(crate) struct Coordinator {
    /// The id of the broker that last described the group. Clones share it.
    cached: Arc<Mutex<Option<i32>>>,
    /// The brokers to ask; `None` to look them up each time.
    brokers: Option<Vec<i32>>,
}

impl Coordinator {
    /// Returns one that asks these brokers.
    pub(super) fn among(brokers: Vec<i32>) -> Self {
        Self {
            brokers: Some(brokers),
            ..Self::default()
        }
    }

    /// Returns the group's description. A transient error can come before the timeout, if every broker has replied with one.
    pub(super) fn describe(
        &self,
        client: &Client,
        group: &str,
        with_rights: bool,
        timeout: Duration,
    ) -> Result<Description, ClientError> {
        let start = Instant::now();
        let remaining = || timeout.saturating_sub(start.elapsed());
        let requests = client.describe_requests(group, with_rights);
        let requests = requests.map_err(ClientError::of)?;
        let mut in_flight = BTreeSet::new();
        let mut timed_out = BTreeSet::new();
        let mut last_error = ClientError::timed_out();
        // The cached coordinator is cleared until it replies, so that a dead broker delays only a single call.
        let mut cached = self.replace(None);
        loop {
            let is_broadcast = cached.is_none();
            let brokers = match (cached.take(), &self.brokers) {
                (Some(broker), _) => vec![broker],
                (None, Some(brokers)) => brokers.clone(),
                (None, None) => client.broker_ids(remaining()).map_err(ClientError::of)?,
            };
            for broker in brokers {
                if in_flight.insert(broker) {
                    requests
                        .send(broker, remaining())
                        .map_err(ClientError::of)?;
                }
            }
            while !in_flight.is_empty() {
                let Some((broker, result)) = requests.next(remaining().min(RETRY_INTERVAL)) else {
                    break;
                };
                in_flight.remove(&broker);
                let result = match result {
                    // Newer versions of `DescribeGroups` return GROUP_ID_NOT_FOUND instead of the state `Dead`.
                    Err(failure) if failure.code == NOT_FOUND => Ok(dead_group()),
                    result => result.map_err(ClientError::of),
                };
                match result {
                    Ok(description) => {
                        self.replace(Some(broker));
                        return Ok(description);
                    }
                    Err(error) if error.code() == ClientError::timed_out().code() => {
                        timed_out.insert(broker);
                    }
                    Err(error) if error.is_transient() => last_error = error,
                    Err(error) => return Err(error),
                }
            }
            if remaining().is_zero() || (is_broadcast && in_flight.is_empty()) {
                // The other brokers' NOT_COORDINATOR would hide which one is at fault.
                timed_out.append(&mut in_flight);
                return Err(no_response_from(&timed_out).unwrap_or(last_error));
            }
        }
    }

    /// Returns all of the group's committed offsets; `None` if the brokers can't describe groups, like
    /// librdkafka's mock broker.
    pub(super) fn all_committed(
        &self,
        client: &Client,
        group: &str,
        timeout: Duration,
    ) -> Result<Option<PerPartition<Committed>>, ClientError> {
        let start = Instant::now();
        let mut cached = self.replace(None);
        if cached.is_none() {
            match self.describe(client, group, false, timeout) {
                Err(error) if UNSUPPORTED.contains(&error.code().map_or(0, |code| code.number)) => {
                    return Ok(None);
                }
                described => described?,
            };
            cached = self.replace(None);
        }
        // Another thread may have taken the id meanwhile. The caller retries after a timeout.
        let broker = cached.ok_or_else(ClientError::timed_out)?;
        let remaining = timeout.saturating_sub(start.elapsed());
        let commits = client.group_offsets(group, broker, remaining, |element| {
            let commit = match element.code {
                0 => Ok(Committed::of(&element)),
                code => Err(ClientError::about(
                    Failure::of_code(code),
                    Some(&element.topic),
                )),
            };
            (
                TopicPartition::new(&*element.topic, element.partition),
                commit,
            )
        });
        let commits = commits.map_err(ClientError::of)?;
        self.replace(Some(broker));
        Ok(Some(commits))
    }

    fn replace(&self, broker: Option<i32>) -> Option<i32> {
        let mut cached = self.cached.lock().unwrap_or_else(PoisonError::into_inner);
        std::mem::replace(&mut cached, broker)
    }
}

fn no_response_from(brokers: &BTreeSet<i32>) -> Option<ClientError> {
    let named = Vec::from_iter(brokers.iter().map(|id| format!("broker {id}")));
    (!named.is_empty()).then(|| {
        ClientError::of(Failure {
            code: Rd::RD_KAFKA_RESP_ERR__TIMED_OUT as i32,
            text: format!(
                "the group's coordinator can't be reached: no response from {}",
                named.join(", ")
            ),
        })
    })
}

fn dead_group() -> Description {
    Description {
        state: "Dead".to_owned(),
        members: 0,
        assignments: Vec::new(),
        classic_assignor: None,
        rights: Rights::default(),
    }
}
