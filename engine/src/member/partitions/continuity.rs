//! Restores the rider state of an assigned partition, and reports one that does not match its offsets.

use std::time::Duration;

use keyway_core::{PartitionSlot, Restored};
use keyway_rider::{Rider, StateCell};

use super::Partitions;
use crate::api::errors::stop::StopReason;
use crate::api::rider::Assigned;
use crate::base::runbook;
use crate::cluster::jobs::restore::ResolvedStart;
use crate::member::context::Context;
use crate::status::snapshot::{Trouble, TroubleKind};

/// The state with which an assignment begins.
pub(crate) struct Continued {
    /// The commit and the start offset, which causal delivery may have raised.
    pub(crate) restored: Restored,
    pub(crate) assigned: Assigned,
    pub(super) state: Option<StateCell>,
}

impl Partitions {
    /// Passes the application's rider to its hooks, which may reject it.
    pub(crate) fn continue_state(
        &self,
        cx: &mut Context,
        slot: PartitionSlot,
        found: &ResolvedStart,
        restored: Restored,
        rider: Rider,
    ) -> Result<Continued, StopReason> {
        let partition = cx.slots.partition(slot);
        let assigned = Assigned {
            partition: partition.clone(),
            offset: restored.committed.unwrap_or(restored.start).get(),
            rider,
            map_discarded: found.map_discarded,
            log_truncated: found.log_truncated,
        };
        let state = self.riders.deliver_restored_rider(&assigned)?;
        if let Some(error) = mismatch_of(&assigned).filter(|_| state.is_some()) {
            report_lost_state(cx, &assigned, error);
        }
        Ok(Continued {
            restored,
            assigned,
            state,
        })
    }
}

/// Returns why a rider state that is restored from this assignment does not match its offsets.
fn mismatch_of(assigned: &Assigned) -> Option<String> {
    match &assigned.rider {
        Rider::Dropped | Rider::Unreadable => {
            Some(format!("the committed rider is {}", assigned.rider.name()))
        }
        Rider::Present(_) if assigned.log_truncated => {
            Some("the rider includes records that the log has lost".to_owned())
        }
        Rider::Present(_) if assigned.map_discarded => Some(
            "the hole map is discarded, so the rider includes records that run again".to_owned(),
        ),
        _ => None,
    }
}

/// No earlier commit is left to go back to, so the member continues.
fn report_lost_state(cx: &mut Context, assigned: &Assigned, error: String) {
    let Assigned {
        partition, offset, ..
    } = assigned;
    tracing::warn!(
        topic = &*partition.topic,
        %partition,
        offset,
        runbook = runbook::RIDER_STATE_LOST,
        "{error}: the rider state does not match the committed offset"
    );
    let trouble = Trouble::new(TroubleKind::RiderStateLost, Duration::ZERO);
    cx.record_incident(trouble.at(partition, *offset).with_error(error));
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::kafka::TopicPartition;

    #[test]
    fn rider_without_its_map_or_log_is_reported() {
        let is_reported = |rider: &Rider, map_discarded, log_truncated| {
            let assigned = Assigned {
                partition: TopicPartition::new("t", 0),
                offset: 7,
                rider: rider.clone(),
                map_discarded,
                log_truncated,
            };
            mismatch_of(&assigned).is_some()
        };
        let present = Rider::Present([1].into());
        assert!(is_reported(&present, true, false) && is_reported(&present, false, true));
        assert!(!is_reported(&present, false, false) && !is_reported(&Rider::None, true, true));
    }
}
