//! `Serialize` for the types that applications show in their own endpoints and logs, with the field names of `/status`.

use serde::{Serialize, Serializer};
use serde_json::json;

use super::json::{reason, seconds, status};
use crate::api::errors::stop::Report;
use crate::status::health::{Health, Stuck};
use crate::status::snapshot::Status;

/// Writes the JSON of `/status`, with all error texts, and the health at the time of the snapshot. Pass `&*engine.status()`. Needs the feature
/// `serde`.
impl Serialize for Status {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        status(self, &self.health, None).serialize(serializer)
    }
}

/// Writes `live` and `not_ready` as `/status` does, `ready` as [`Health::is_ready`], and `last_turn_s`, `stuck` and
/// `unreplaced`. An entry of `stuck` has `topic`, `partition`, `offset` and `since_s`. Needs the feature `serde`.
impl Serialize for Health {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let stuck = |call: &Stuck| {
            json!({
                "topic": &*call.partition.topic,
                "partition": call.partition.partition,
                "offset": call.offset,
                "since_s": seconds(call.lasting),
            })
        };
        let health = json!({
            "live": self.alive,
            "ready": self.is_ready(),
            "not_ready": self.not_ready.iter().map(reason).collect::<Vec<_>>(),
            "last_turn_s": seconds(self.last_turn),
            "stuck": self.stuck.iter().map(stuck).collect::<Vec<_>>(),
            "unreplaced": self.unreplaced,
        });
        health.serialize(serializer)
    }
}

/// Serializes each field under its own name, except that `running` becomes `seconds` and `assigned` becomes
/// `seconds_total`, as in the final output line of `keyway run`. Needs the feature `serde`.
impl Serialize for Report {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let report = json!({
            "records": self.records,
            "failed": self.failed,
            "commits": self.commits,
            "seconds": seconds(self.running),
            "seconds_total": seconds(self.assigned),
            "fetched_bytes": self.fetched_bytes,
            "left_open": self.left_open,
            "left_running": self.left_running,
            "all_committed": self.all_committed,
        });
        report.serialize(serializer)
    }
}
