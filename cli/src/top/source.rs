//! The parts of `/status` that are shown, of a member or of a group.

use serde::{Deserialize, Serialize};
use serde_json::Value;

use crate::cluster::members::Owner;

pub(super) const NOT_A_STATUS_ERROR: &str =
    "the response is not a Keyway status: pass the --http address of a member";

/// From this many keys with one error on, they share a row, as they share a card on the status page.
const MIN_SIMILAR: u64 = 3;

/// A server or a group, with its latest response.
#[derive(Debug, Default, Serialize)]
pub(super) struct Source {
    #[serde(rename = "source")]
    pub(super) name: String,
    status: Option<Value>,
    pub(super) error: Option<String>,
    /// The decoded statuses: one from a member, or one per group from `keyway group serve`.
    #[serde(skip)]
    pub(super) statuses: Vec<Status>,
}

#[derive(Debug, Deserialize)]
pub(super) struct Status {
    pub(super) group: String,
    /// The name of a member. A group has `members` and `state` instead.
    pub(super) member: Option<String>,
    pub(super) members: Option<usize>,
    pub(super) state: Option<String>,
    error: Option<String>,
    #[serde(default)]
    pub(super) not_ready: Vec<NotReady>,
    /// Missing from members before 0.1.2.
    pub(super) verdict: Option<Verdict>,
    #[serde(default)]
    pub(super) longest_lanes: Vec<Lane>,
    #[serde(default)]
    routes: Vec<Route>,
    /// Missing from groups, and from members before 0.1.3.
    #[serde(default)]
    pub(super) waits: Vec<Wait>,
    pub(super) totals: Totals,
    pub(super) recent: RecentRates,
    pub(super) troubles: Vec<Problem>,
    pub(super) partitions: Vec<Partition>,
}

#[derive(Debug, Deserialize)]
pub(super) struct Verdict {
    pub(super) level: String,
    pub(super) headline: String,
    pub(super) explanation: String,
}

#[derive(Debug, Deserialize)]
pub(super) struct Lane {
    pub(super) topic: String,
    pub(super) partition: i32,
    pub(super) key: Option<String>,
    pub(super) records: u64,
}

#[derive(Debug, Deserialize)]
struct Route {
    topic: Option<String>,
    dead_letter_topic: Option<String>,
    effective_limit: Option<f64>,
}

#[derive(Debug, Deserialize)]
pub(super) struct Wait {
    pub(super) reason: String,
    pub(super) records: u64,
}

#[derive(Debug, Deserialize)]
pub(super) struct NotReady {
    pub(super) text: String,
}

#[derive(Debug, Deserialize)]
pub(super) struct Totals {
    pub(super) remaining: Option<f64>,
    pub(super) committed_lag: Option<f64>,
    pub(super) late_s: Option<f64>,
    pub(super) calls: Option<f64>,
    calls_limit: Option<f64>,
}

#[derive(Debug, Deserialize)]
pub(super) struct RecentRates {
    pub(super) done_per_s: Option<f64>,
    pub(super) dead_letters_last_hour: Option<f64>,
}

#[derive(Debug, Deserialize)]
pub(super) struct Problem {
    pub(super) kind: String,
    pub(super) level: String,
    pub(super) runbook: String,
    pub(super) topic: Option<String>,
    pub(super) partition: Option<i32>,
    pub(super) offset: Option<i64>,
    pub(super) key: Option<String>,
    pub(super) since_s: Option<f64>,
    pub(super) behind: Option<u64>,
    pub(super) error: Option<String>,
    pub(super) similar: Option<u64>,
    pub(super) attempt: Option<u32>,
    pub(super) attempts: Option<u32>,
    pub(super) next_attempt_s: Option<f64>,
    pub(super) then: Option<String>,
    pub(super) then_in_s: Option<f64>,
}

#[derive(Debug, Deserialize)]
pub(super) struct Partition {
    pub(super) topic: String,
    pub(super) partition: i32,
    pub(super) remaining: Option<u64>,
    pub(super) window: Option<String>,
    /// The owner, in a group's status.
    pub(super) member: Option<Owner>,
    pub(super) error: Option<String>,
    #[serde(default)]
    pub(super) paused: Vec<String>,
}

impl Source {
    pub(super) fn new(name: String) -> Self {
        Self {
            name,
            ..Self::default()
        }
    }

    /// Returns true until the first response or error.
    pub(super) fn is_pending(&self) -> bool {
        self.status.is_none() && self.error.is_none()
    }

    /// Replaces the last response, even with an error: stale statistics would look current.
    pub(super) fn update(&mut self, response: Result<Value, String>) {
        (self.status, self.statuses) = (None, Vec::new());
        self.error = response.and_then(|status| self.read(status)).err();
    }

    fn read(&mut self, status: Value) -> Result<(), String> {
        let statuses = match status.get("groups") {
            Some(groups) => Vec::deserialize(groups),
            None => Status::deserialize(&status).map(|item| vec![item]),
        };
        self.statuses = statuses.map_err(|_| NOT_A_STATUS_ERROR)?;
        let of_group = |item: &Status| Some(format!("{}: {}", item.group, item.error.as_ref()?));
        let error = status["error"].as_str().map(str::to_owned);
        self.status = Some(status);
        error
            .or_else(|| self.statuses.iter().find_map(of_group))
            .map_or(Ok(()), Err)
    }
}

impl Status {
    /// Returns the concurrency limit in force.
    pub(super) fn calls_limit(&self) -> Option<f64> {
        let limits: Option<f64> = self.routes.iter().map(|route| route.effective_limit).sum();
        limits
            .filter(|_| !self.routes.is_empty())
            .map(f64::ceil)
            .or(self.totals.calls_limit)
    }

    /// Returns the dead-letter topic for the records of a topic.
    pub(super) fn dead_letter_topic(&self, topic: Option<&str>) -> Option<&str> {
        let route_of = |topic| {
            self.routes
                .iter()
                .find(|route| route.topic.as_deref() == topic)
        };
        route_of(topic)
            .or_else(|| route_of(None))?
            .dead_letter_topic
            .as_deref()
    }

    /// Returns the member that has a problem's partition.
    pub(super) fn owner_of(&self, problem: &Problem) -> Option<String> {
        let mut partitions = self.partitions.iter();
        let partition = partitions.find(|it| {
            Some(&it.topic) == problem.topic.as_ref() && Some(it.partition) == problem.partition
        });
        self.member
            .clone()
            .or_else(|| Some(partition?.member.as_ref()?.to_string()))
    }
}

impl Problem {
    /// Returns the number of keys with this error, if they are enough to share a row.
    pub(super) fn shared_by(&self) -> Option<u64> {
        self.similar.filter(|keys| *keys >= MIN_SIMILAR)
    }

    /// Returns the record as `orders/4/5112`, if the problem has one.
    pub(super) fn record(&self) -> Option<String> {
        Some(format!(
            "{}/{}/{}",
            self.topic.as_ref()?,
            self.partition?,
            self.offset?
        ))
    }

    /// Returns the record, or else the topic.
    pub(super) fn location(&self) -> Option<String> {
        self.record().or_else(|| self.topic.clone())
    }
}

impl Partition {
    pub(super) fn name(&self) -> String {
        format!("{}-{}", self.topic, self.partition)
    }

    pub(super) fn is_paused_by_user(&self) -> bool {
        self.paused.iter().any(|reason| reason == "user")
    }
}
