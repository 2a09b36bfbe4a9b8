//! The JSON of `/status`, as the command writes it for a group and reads it from groups and members of any release.
//!
//! A field with `skip_serializing` is only a member's, and one with `skip_deserializing` is not shown by `top`.

use std::collections::VecDeque;

use serde::{Deserialize, Serialize};
use serde_json::Value;

use super::members::Owner;

/// From this many keys with one error on, they share a row, as they share a card on the status page.
const MIN_SIMILAR: u64 = 3;

/// The status of a member or a group. `docs/status.md` and `docs/groups.md` describe the fields.
#[derive(Debug, Default, Serialize, Deserialize)]
pub(crate) struct Status {
    pub(crate) group: String,
    /// The name of a member. A group has `state` and `members` instead.
    #[serde(skip_serializing)]
    pub(crate) member: Option<String>,
    pub(crate) state: Option<String>,
    pub(crate) members: Option<usize>,
    #[serde(skip_deserializing)]
    pub(crate) at_ms: i64,
    pub(crate) error: Option<String>,
    #[serde(default, skip_serializing)]
    pub(crate) not_ready: Vec<NotReady>,
    pub(crate) verdict: Value,
    #[serde(skip)]
    pub(crate) severity: Option<u8>,
    /// The topics in which the group has commits, but which it no longer reads. They are not counted.
    #[serde(skip_deserializing)]
    pub(crate) left_topics: Vec<String>,
    #[serde(default, skip_serializing)]
    pub(crate) longest_lanes: Vec<Lane>,
    #[serde(default, skip_serializing)]
    pub(crate) routes: Vec<Route>,
    #[serde(default, skip_serializing)]
    pub(crate) waits: Vec<Wait>,
    pub(crate) totals: Totals,
    pub(crate) recent: RecentRates,
    pub(crate) troubles: Vec<Problem>,
    pub(crate) partitions: Vec<Partition>,
    #[serde(skip_deserializing)]
    pub(crate) history: History,
    /// True if this poll showed that the group no longer exists, or can no longer be read. False after a timeout, which
    /// proves neither.
    #[serde(skip)]
    pub(crate) is_gone: bool,
}

#[derive(Debug, Deserialize)]
pub(crate) struct Verdict {
    pub(crate) level: String,
    pub(crate) headline: String,
    pub(crate) explanation: String,
}

#[derive(Debug, Deserialize)]
pub(crate) struct Lane {
    pub(crate) topic: String,
    pub(crate) partition: i32,
    pub(crate) key: Option<String>,
    pub(crate) records: u64,
}

#[derive(Debug, Deserialize)]
pub(crate) struct Route {
    topic: Option<String>,
    dead_letter_topic: Option<String>,
    effective_limit: Option<f64>,
}

#[derive(Debug, Deserialize)]
pub(crate) struct Wait {
    pub(crate) reason: String,
    pub(crate) records: u64,
}

#[derive(Debug, Deserialize)]
pub(crate) struct NotReady {
    pub(crate) text: String,
}

#[derive(Debug, Default, Serialize, Deserialize)]
pub(crate) struct Totals {
    pub(crate) remaining: Option<u64>,
    pub(crate) committed_lag: Option<u64>,
    /// The total number of problems, including those omitted from the list.
    #[serde(skip_deserializing)]
    pub(crate) troubles: usize,
    #[serde(skip_serializing)]
    pub(crate) late_s: Option<f64>,
    #[serde(skip_serializing)]
    pub(crate) calls: Option<f64>,
    #[serde(skip_serializing)]
    pub(crate) calls_limit: Option<f64>,
}

#[derive(Debug, Default, Serialize, Deserialize)]
pub(crate) struct RecentRates {
    pub(crate) done_per_s: Option<f64>,
    #[serde(skip_deserializing)]
    pub(crate) growth_per_s: Option<f64>,
    #[serde(skip_deserializing)]
    pub(crate) catch_up_s: Option<u64>,
    #[serde(skip_serializing)]
    pub(crate) dead_letters_last_hour: Option<f64>,
}

#[derive(Debug, Default, Serialize, Deserialize)]
pub(crate) struct Problem {
    pub(crate) kind: String,
    pub(crate) level: String,
    pub(crate) runbook: String,
    pub(crate) topic: Option<String>,
    pub(crate) partition: Option<i32>,
    #[serde(skip_deserializing)]
    pub(crate) partitions: Vec<i32>,
    pub(crate) offset: Option<i64>,
    pub(crate) since_s: Option<f64>,
    pub(crate) behind: Option<u64>,
    #[serde(skip_deserializing)]
    pub(crate) growth_per_s: Option<f64>,
    pub(crate) error: Option<String>,
    #[serde(skip_serializing)]
    pub(crate) key: Option<String>,
    #[serde(skip_serializing)]
    pub(crate) similar: Option<u64>,
    #[serde(skip_serializing)]
    pub(crate) attempt: Option<u32>,
    #[serde(skip_serializing)]
    pub(crate) attempts: Option<u32>,
    #[serde(skip_serializing)]
    pub(crate) next_attempt_s: Option<f64>,
    #[serde(skip_serializing)]
    pub(crate) then: Option<String>,
    #[serde(skip_serializing)]
    pub(crate) then_in_s: Option<f64>,
}

#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct Partition {
    pub(crate) topic: String,
    pub(crate) partition: i32,
    /// The owner, in a group's status.
    pub(crate) member: Option<Owner>,
    #[serde(skip_deserializing)]
    pub(crate) committed: Option<i64>,
    #[serde(skip_deserializing)]
    pub(crate) log_end: Option<i64>,
    pub(crate) remaining: Option<u64>,
    #[serde(skip_deserializing)]
    pub(crate) committed_lag: Option<u64>,
    #[serde(skip_deserializing)]
    pub(crate) holes: Option<u64>,
    #[serde(skip_deserializing)]
    pub(crate) keys_deferred: usize,
    pub(crate) window: Option<String>,
    pub(crate) error: Option<String>,
    #[serde(default, skip_serializing)]
    pub(crate) paused: Vec<String>,
}

#[derive(Clone, Debug, Default, Serialize)]
pub(crate) struct History {
    pub(crate) every_s: f64,
    pub(crate) done: VecDeque<Option<f64>>,
    pub(crate) remaining: VecDeque<Option<u64>>,
}

impl Status {
    pub(crate) fn verdict(&self) -> Option<Verdict> {
        Verdict::deserialize(&self.verdict).ok()
    }

    /// Returns the concurrency limit in force.
    pub(crate) fn calls_limit(&self) -> Option<f64> {
        let limits: Option<f64> = self.routes.iter().map(|route| route.effective_limit).sum();
        limits
            .filter(|_| !self.routes.is_empty())
            .map(f64::ceil)
            .or(self.totals.calls_limit)
    }

    /// Returns the dead-letter topic for the records of a topic.
    pub(crate) fn dead_letter_topic(&self, topic: Option<&str>) -> Option<&str> {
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
    pub(crate) fn owner_of(&self, problem: &Problem) -> Option<String> {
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
    pub(crate) fn shared_by(&self) -> Option<u64> {
        self.similar.filter(|keys| *keys >= MIN_SIMILAR)
    }

    /// Returns the record as `orders/4/5112`, if the problem has one.
    pub(crate) fn record(&self) -> Option<String> {
        Some(format!(
            "{}/{}/{}",
            self.topic.as_ref()?,
            self.partition?,
            self.offset?
        ))
    }

    /// Returns the record, or else the topic.
    pub(crate) fn location(&self) -> Option<String> {
        self.record().or_else(|| self.topic.clone())
    }
}

impl Partition {
    pub(crate) fn name(&self) -> String {
        format!("{}-{}", self.topic, self.partition)
    }

    pub(crate) fn is_paused_by_user(&self) -> bool {
        self.paused.iter().any(|reason| reason == "user")
    }
}
