//! Keeps problems that have no duration, such as deleted records, in the status until an operator has had time to see them.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use keyway_core::Timestamp;

use crate::status::snapshot::{Trouble, TroubleKind};

/// How long a problem is listed after its last occurrence.
const LISTED_FOR: Duration = Duration::from_secs(3_600);

/// The latest occurrence of each kind in each topic or partition.
#[derive(Default)]
pub(super) struct Incidents(BTreeMap<(TroubleKind, Location), Incident>);

/// The topic and the partitions of a problem.
type Location = (Option<Arc<str>>, Vec<i32>);

struct Incident {
    trouble: Trouble,
    first_at: Timestamp,
    last_at: Timestamp,
}

impl Incidents {
    /// Adds the `new` problems, and returns all that are still listed.
    pub(super) fn troubles(&mut self, new: Vec<Trouble>, now: Timestamp) -> Vec<Trouble> {
        self.0
            .retain(|_, incident| now.since(incident.last_at) < LISTED_FOR);
        for trouble in new {
            let key = (
                trouble.kind,
                (trouble.topic.clone(), trouble.partitions.clone()),
            );
            let first_at = self.0.get(&key).map_or(now, |incident| incident.first_at);
            self.0.insert(
                key,
                Incident {
                    trouble,
                    first_at,
                    last_at: now,
                },
            );
        }
        let listed = |incident: &Incident| Trouble {
            lasting: now.since(incident.first_at),
            ..incident.trouble.clone()
        };
        self.0.values().map(listed).collect()
    }
}
