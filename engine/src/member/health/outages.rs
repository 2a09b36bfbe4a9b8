//! Tracks the topics whose records wait for an unavailable dependency.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use keyway_core::{LaneSnapshot, Timestamp};

use crate::base::error_text::shown_error;
use crate::status::snapshot::{Status, Trouble, TroubleKind};

/// An outage has ended when no record has waited for this long. A snapshot misses the records whose attempt is running.
const RECOVERY_TIME: Duration = Duration::from_secs(10);

#[derive(Default)]
pub(super) struct Outages(BTreeMap<Arc<str>, Outage>);

struct Outage {
    since: Timestamp,
    seen_at: Timestamp,
    error: Arc<str>,
}

impl Outages {
    /// Returns one problem for each affected topic.
    pub(super) fn troubles(
        &mut self,
        status: &Status,
        lanes: &LaneSnapshot,
        now: Timestamp,
    ) -> Vec<Trouble> {
        for part in &status.partitions {
            if let Some(error) = lanes.partitions[part.slot.index()].unavailable.clone() {
                let topic = &part.partition.topic;
                let since = self.0.get(topic).map_or(now, |outage| outage.since);
                self.0.insert(
                    Arc::clone(topic),
                    Outage {
                        since,
                        seen_at: now,
                        error,
                    },
                );
            }
        }
        self.0
            .retain(|_, outage| now.since(outage.seen_at) < RECOVERY_TIME);
        let trouble = |(topic, outage): (&Arc<str>, &Outage)| {
            let parts = status
                .partitions
                .iter()
                .filter(|part| part.partition.topic == *topic);
            Trouble {
                topic: Some(Arc::clone(topic)),
                error: Some(shown_error(&outage.error)),
                behind: Some(parts.filter_map(|part| part.lag()).sum()),
                ..Trouble::new(TroubleKind::DependencyUnavailable, now.since(outage.since))
            }
        };
        self.0.iter().map(trouble).collect()
    }
}
