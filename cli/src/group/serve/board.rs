//! The latest reading of each group, and the answers that are made of them.

use std::collections::BTreeMap;

use jiff::Timestamp;
use keyway::Answer;
use keyway::metrics::Text;
use serde::Serialize;

use super::follower::{Partition, Reading};

/// Everything that is served.
#[derive(Debug, Default)]
pub(super) struct Board {
    /// The groups that are followed; `None` before the first reading.
    pub(super) groups: BTreeMap<String, Option<Reading>>,
    /// The reason why groups may be missing.
    pub(super) error: Option<String>,
    /// True once the groups to follow have been known.
    pub(super) has_names: bool,
    was_ready: bool,
}

#[derive(Serialize)]
struct Status<'a> {
    version: &'static str,
    at_ms: i64,
    ready: bool,
    error: Option<&'a str>,
    groups: Vec<&'a Reading>,
}

impl Board {
    pub(super) fn answer(&mut self, method: &str, target: &str) -> Answer {
        self.was_ready |= self.has_names && self.groups.values().all(Option::is_some);
        let path = target.split('?').next().unwrap_or_default();
        match path.trim_end_matches('/') {
            _ if method != "GET" => Answer::text(405, "only GET is answered"),
            "" => Answer::page(),
            "/live" => Answer::text(200, "live"),
            "/ready" if self.was_ready => Answer::text(200, "ready"),
            "/ready" => Answer::text(503, "the groups have not been read yet"),
            "/metrics" => Answer::metrics(self.metrics()),
            "/status" => self.status(),
            _ => Answer::text(404, "the paths are /, /status, /metrics, /live and /ready"),
        }
    }

    fn readings(&self) -> impl Iterator<Item = &Reading> {
        self.groups.values().flatten()
    }

    fn status(&self) -> Answer {
        let status = Status {
            version: env!("CARGO_PKG_VERSION"),
            at_ms: Timestamp::now().as_millisecond(),
            ready: self.was_ready,
            error: self.error.as_deref(),
            groups: self.readings().collect(),
        };
        serde_json::to_string(&status)
            .map_or_else(|error| Answer::text(500, error.to_string()), Answer::json)
    }

    fn metrics(&self) -> String {
        let mut text = Text::default();
        text.gauge(
            "keyway_group_remaining_offsets",
            "Offsets in the log that the group's commit does not call complete.",
        );
        self.of_partitions(&mut text, |partition| partition.remaining);
        text.gauge(
            "keyway_group_committed_lag_offsets",
            "The log's end minus the committed offset, which Kafka's tools call lag.",
        );
        self.of_partitions(&mut text, |partition| partition.committed_lag);
        text.gauge(
            "keyway_group_members",
            "Members of the group. One that crashed counts until its session ends.",
        );
        self.of_groups(&mut text, |reading| reading.members);
        text.gauge(
            "keyway_group_up",
            "1 if the last reading of the group gave a figure for every partition, else 0.",
        );
        self.of_groups(&mut text, |reading| {
            Some(reading.totals.remaining.is_some().into())
        });
        text.finish()
    }

    fn of_groups(&self, text: &mut Text, figure: fn(&Reading) -> Option<usize>) {
        for reading in self.readings() {
            if let Some(value) = figure(reading) {
                text.sample(&[("group", &reading.group)], value as f64);
            }
        }
    }

    fn of_partitions(&self, text: &mut Text, figure: fn(&Partition) -> Option<u64>) {
        for Reading {
            group, partitions, ..
        } in self.readings()
        {
            for (one, value) in partitions
                .iter()
                .filter_map(|one| Some((one, figure(one)?)))
            {
                let number = one.partition.to_string();
                text.sample(
                    &[
                        ("group", group),
                        ("topic", &one.topic),
                        ("partition", &number),
                    ],
                    value as f64,
                );
            }
        }
    }
}
