//! Makes the metadata texts of one commit: encodes each hole map, asks for each rider once, and builds each text once.

use std::sync::Arc;
use std::time::{Duration, Instant};

use keyway_core::{
    CommitPlan, CommitReason, Epoch, Missing, PartitionPlan, PartitionSlot, PlannedRider,
};
use keyway_offsets::Limits;
use keyway_rider::{CommitMap, CommitText, Offer, Rider, RiderBytes, Rung, guaranteed_bytes};
use rayon::prelude::*;

use super::guard::{Guard, NoAnswer};
use super::{RiderContext, RiderReason, RiderSettings, Riders, failed};
use crate::kafka::TopicPartition;
use crate::metrics;
use crate::runbook;

/// The text of one partition, ready to be sent.
#[derive(Debug)]
pub(crate) struct Made {
    pub(crate) text: CommitText,
    /// The rider that a reader finds in it.
    pub(crate) rider: Rider,
    /// The reason why it carries no rider although one belongs there.
    dropped: Option<&'static str>,
    /// The bytes of the map for each offset that it spans; `None` without a map.
    density: Option<f64>,
    /// True if only the rider could have changed, and it has not, or could not be had.
    pub(crate) is_unchanged: bool,
}

impl Made {
    /// Notes that the broker has stored it.
    pub(crate) fn note_stored(&self, limits: &Limits) {
        if let Some(reason) = self.dropped {
            metrics::count_one(metrics::RIDER_DROPPED, reason);
        }
        if let Some(bytes) = self.rider.bytes() {
            metrics::sample(metrics::RIDER_BYTES, bytes.len() as f64);
        }
        if let Some(density) = self.density {
            let headroom = self.text.text.len() as f64 / limits.cap_chars as f64;
            metrics::sample(metrics::METADATA_DENSITY, density);
            metrics::sample(metrics::METADATA_HEADROOM, headroom);
        }
    }
}

/// Makes the texts of commits.
pub(crate) struct Texts {
    settings: RiderSettings,
    guard: Guard,
    /// The time of the last warning.
    warned_at: Option<Instant>,
}

/// The number of partitions from which on maps are encoded on several cores.
const PARALLEL_FROM: usize = 32;

/// The shortest time between two warnings about riders.
const WARN_EVERY: Duration = Duration::from_secs(30);

impl Texts {
    pub(crate) fn new(settings: RiderSettings, guard: Guard) -> Self {
        Self {
            settings,
            guard,
            warned_at: None,
        }
    }

    /// Returns the text of each partition of `plan`. `stored` returns the rider that the broker has for a partition.
    pub(crate) fn make(
        &mut self,
        plan: &CommitPlan,
        names: &[TopicPartition],
        stored: impl Fn(PartitionSlot, Epoch) -> Option<Rider>,
    ) -> Vec<Made> {
        let limits = &plan.limits;
        let encode = |part: &PartitionPlan| CommitMap::new(&part.map, limits);
        let maps: Vec<CommitMap> = if plan.partitions.len() >= PARALLEL_FROM {
            plan.partitions.par_iter().map(encode).collect()
        } else {
            plan.partitions.iter().map(encode).collect()
        };
        let deadline = Instant::now() + self.settings.timeout;
        let parts = plan.partitions.iter().zip(names).zip(maps);
        parts
            .map(|((part, name), map)| {
                let map = match &part.rider {
                    PlannedRider::Gate(shard) => map.giving_way_to(shard.len()),
                    _ => map,
                };
                let offer = self.offer(plan, part, name, &map, deadline);
                let (offer, dropped) = match offer {
                    Ok(offer) => (offer, None),
                    Err(reason) => (Offer::Marker, Some(reason)),
                };
                let density = map.density();
                let text = map.with(&offer);
                let rider = carried(&text, &offer);
                // The rider that the broker has is still true, and worth more than a marker.
                let is_unchanged = part.rider_only
                    && (dropped.is_some()
                        || stored(part.slot, part.epoch).as_ref() == Some(&rider));
                Made {
                    text,
                    rider,
                    dropped,
                    density,
                    is_unchanged,
                }
            })
            .collect()
    }

    /// Returns the rider for one map, or why there is none.
    fn offer(
        &mut self,
        plan: &CommitPlan,
        part: &PartitionPlan,
        name: &TopicPartition,
        map: &CommitMap,
        deadline: Instant,
    ) -> Result<Offer, &'static str> {
        let max_bytes = map.max_rider_bytes();
        let guaranteed_bytes = guaranteed_bytes(&plan.limits);
        let answer = match (&part.rider, &self.settings.riders) {
            (PlannedRider::Nothing, _) => return Ok(Offer::Nothing),
            (PlannedRider::Gate(shard), _) => {
                let shard = RiderBytes::new(shard.clone()).map_err(|_| "oversized")?;
                return Ok(Offer::Rider(shard));
            }
            (PlannedRider::Marker(Missing::NoSupplier), _) => return Err("no_supplier"),
            (PlannedRider::Ask, Riders::Supplier { supplier, .. }) => {
                let supplier = Arc::clone(supplier);
                let context = RiderContext {
                    partition: name.clone(),
                    offset: part.map.base().get(),
                    max_bytes,
                    guaranteed_bytes,
                    reason: match plan.reason {
                        CommitReason::Periodic if part.rider_only => RiderReason::Refresh,
                        reason => reason.into(),
                    },
                };
                self.guard.call(deadline, move || supplier(&context))
            }
            // The state counts records above the committed offset. Without the map these run again, and would count
            // twice.
            (PlannedRider::State(_), _) if map.is_stripped() => return Err("map_stripped"),
            (PlannedRider::State(state), _) => {
                let state = state.clone();
                self.guard.call(deadline, move || state.encode(max_bytes))
            }
            // Logged when the state was lost.
            (PlannedRider::Marker(Missing::StateLost) | PlannedRider::Ask, _) => {
                return Err("state_lost");
            }
        };
        let bytes = match answer {
            Ok(None) => return Ok(Offer::Nothing),
            Ok(Some(bytes)) => bytes,
            Err(NoAnswer::Panicked(panic)) => return Err(self.fail(name, "panicked", &panic)),
            Err(NoAnswer::TimedOut) => {
                let fault = "it took longer than `supplier_timeout`";
                return Err(self.fail(name, "timed_out", fault));
            }
            Err(NoAnswer::Busy) => {
                return Err(self.fail(name, "busy", "an earlier call has not returned"));
            }
            Err(NoAnswer::NotAsked) => return Err("not_asked"),
        };
        let len = bytes.len();
        match RiderBytes::new(bytes) {
            Ok(rider) if len <= max_bytes => Ok(Offer::Rider(rider)),
            // The rider kept to the guaranteed size, and the map has left no room for it.
            Ok(_) if len <= guaranteed_bytes => Err("no_room"),
            Ok(_) => {
                let fault = format!("{len} bytes where {max_bytes} were offered");
                Err(self.fail(name, "oversized", &fault))
            }
            Err(fault) => {
                let reason = if len == 0 { "empty" } else { "oversized" };
                Err(self.fail(name, reason, &fault.to_string()))
            }
        }
    }

    /// Counts a rider that the application failed to give, and warns now and then.
    fn fail(&mut self, name: &TopicPartition, reason: &'static str, fault: &str) -> &'static str {
        failed(reason);
        let now = Instant::now();
        if self
            .warned_at
            .is_none_or(|at| now.duration_since(at) >= WARN_EVERY)
        {
            self.warned_at = Some(now);
            tracing::warn!(
                topic = &*name.topic,
                partition = %name,
                reason,
                fault,
                runbook = runbook::RIDER_DROPPED,
                "a partition's rider could not be had: its commit says that the rider was dropped. \
                 Further cases are counted, and not logged for 30 s"
            );
        }
        reason
    }
}

/// Returns the rider that a reader of `text` finds.
fn carried(text: &CommitText, offer: &Offer) -> Rider {
    match (text.rung, offer) {
        (Rung::RiderAndMap | Rung::RiderOnly, Offer::Rider(rider)) => {
            Rider::Present(rider.as_slice().to_vec())
        }
        (Rung::MarkerAndMap | Rung::MarkerOnly, _) => Rider::Dropped,
        _ => Rider::None,
    }
}
