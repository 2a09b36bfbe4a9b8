//! The latest snapshot of each group, and the HTTP responses built from them.

use std::collections::BTreeMap;

use jiff::Timestamp;
use keyway::Answer;
use keyway::metrics::Text;
use serde::Serialize;

use crate::cluster::status::{Partition, Status};

/// The state shared between the polling threads and the HTTP server.
#[derive(Debug, Default)]
pub(super) struct Snapshots {
    /// The monitored groups; `None` before a group's first poll.
    pub(super) groups: BTreeMap<String, Option<Status>>,
    /// The reason why groups may be missing.
    pub(super) error: Option<String>,
    /// True once the list of groups has been fetched.
    pub(super) has_group_list: bool,
    was_ready: bool,
}

#[derive(Serialize)]
struct AllGroups<'a> {
    version: &'static str,
    at_ms: i64,
    ready: bool,
    error: Option<&'a str>,
    groups: Vec<&'a Status>,
}

impl Snapshots {
    pub(super) fn respond(&mut self, method: &str, target: &str) -> Answer {
        self.was_ready |= self.has_group_list && self.groups.values().all(Option::is_some);
        let path = target.split('?').next().unwrap_or_default();
        match path.trim_end_matches('/') {
            _ if method != "GET" => Answer::text(405, "only GET is allowed"),
            "" => Answer::page(),
            "/runbook" => keyway::__private::runbook(),
            "/live" => Answer::text(200, "live"),
            "/ready" if self.was_ready => Answer::text(200, "ready"),
            "/ready" => Answer::text(503, "the groups have not been read yet"),
            "/metrics" => Answer::metrics(self.metrics()),
            "/status" => self.status(),
            _ => Answer::text(
                404,
                "the paths are /, /status, /metrics, /live, /ready and /runbook",
            ),
        }
    }

    fn group_snapshots(&self) -> impl Iterator<Item = &Status> {
        self.groups.values().flatten()
    }

    fn status(&self) -> Answer {
        let status = AllGroups {
            version: env!("CARGO_PKG_VERSION"),
            at_ms: Timestamp::now().as_millisecond(),
            ready: self.was_ready,
            error: self.error.as_deref(),
            groups: self.group_snapshots().collect(),
        };
        serde_json::to_string(&status)
            .map_or_else(|error| Answer::text(500, error.to_string()), Answer::json)
    }

    fn metrics(&self) -> String {
        let mut text = Text::default();
        text.gauge(
            "keyway_group_remaining_offsets",
            "Offsets in the log that are incomplete according to the group's commit.",
        );
        self.sample_partitions(&mut text, |partition| partition.remaining);
        text.gauge(
            "keyway_group_committed_lag_offsets",
            "Consumer lag as Kafka's tools report it: log end offset minus committed offset.",
        );
        self.sample_partitions(&mut text, |partition| partition.committed_lag);
        text.gauge(
            "keyway_group_keys_deferred",
            "Keys with an offset of their own in the group's commit.",
        );
        self.sample_partitions(&mut text, |partition| {
            partition.remaining.map(|_| partition.keys_deferred as u64)
        });
        text.gauge(
            "keyway_group_members",
            "Members of the group. A crashed member counts until its session times out.",
        );
        self.sample_groups(&mut text, |snapshot| snapshot.members);
        text.gauge(
            "keyway_group_severity",
            "The level of the group's verdict: 0 good, 1 warn, 2 bad.",
        );
        self.sample_groups(&mut text, |snapshot| snapshot.severity.map(usize::from));
        text.gauge(
            "keyway_group_up",
            "1 if the last poll of the group succeeded for every partition, else 0.",
        );
        self.sample_groups(&mut text, |snapshot| {
            Some(snapshot.totals.remaining.is_some().into())
        });
        text.finish()
    }

    fn sample_groups(&self, text: &mut Text, metric: fn(&Status) -> Option<usize>) {
        for snapshot in self.group_snapshots() {
            if let Some(value) = metric(snapshot) {
                text.sample(&[("group", &snapshot.group)], value as f64);
            }
        }
    }

    fn sample_partitions(&self, text: &mut Text, metric: fn(&Partition) -> Option<u64>) {
        for Status {
            group, partitions, ..
        } in self.group_snapshots()
        {
            for (entry, value) in partitions
                .iter()
                .filter_map(|entry| Some((entry, metric(entry)?)))
            {
                let number = entry.partition.to_string();
                text.sample(
                    &[
                        ("group", group),
                        ("topic", &entry.topic),
                        ("partition", &number),
                    ],
                    value as f64,
                );
            }
        }
    }
}
