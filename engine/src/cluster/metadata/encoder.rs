//! Builds the offset metadata of one commit: encodes each hole map, requests each partition's rider once, and combines
//! the map with the rider.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

use keyway_causal::sections_of;
use keyway_core::{CommitPlan, CommitReason, Missing, PartitionPlan, PartitionSlot, PlannedRider};
use keyway_offsets::{Limits, Progress};
use keyway_rider::ledger::Ledger;
use keyway_rider::{CommitMap, CommitText, MapFormat, Offer, Rider, RiderBytes, Rung, Sections};
use rayon::prelude::*;

use super::runner::{CallError, RiderRunner};
use super::sections::RiderCapacity;
use crate::api::rider::{RiderContext, RiderReason, RiderSettings, Riders, count_supplier_failure};
use crate::base::error_text::logged_error;
use crate::base::metrics;
use crate::base::runbook;
use crate::base::setting_names::Advice;
use crate::cluster::owned::{AssignmentId, OwnedPartitions};
use crate::kafka::TopicPartition;

/// What encoding a plan's metadata needs beside the plan.
#[derive(Debug)]
pub(crate) struct MapEncoding {
    pub(crate) format: MapFormat,
    /// For the partitions with deferred keys, what is stored in place of the plan's map.
    pub(crate) with_key_offsets: BTreeMap<PartitionSlot, Progress>,
    /// The application's riders, for the partitions whose planned rider is a causal shard.
    pub(crate) beside_shards: BTreeMap<PartitionSlot, PlannedRider>,
    /// The failure ledgers that are not empty.
    pub(crate) ledgers: BTreeMap<PartitionSlot, Ledger>,
    /// The timestamps at the committed offsets that are known, for a rider supplier.
    pub(crate) timestamps: BTreeMap<PartitionSlot, i64>,
    /// True if the request has no space for the application's riders.
    pub(crate) drops_application_riders: bool,
}

impl From<MapFormat> for MapEncoding {
    fn from(format: MapFormat) -> Self {
        Self {
            format,
            with_key_offsets: BTreeMap::new(),
            beside_shards: BTreeMap::new(),
            ledgers: BTreeMap::new(),
            timestamps: BTreeMap::new(),
            drops_application_riders: false,
        }
    }
}

/// One partition's encoded offset metadata, ready to commit.
#[derive(Debug)]
pub(crate) struct EncodedMetadata {
    pub(crate) text: CommitText,
    /// The rider that a reader decodes from this metadata.
    pub(crate) rider: Rider,
    /// Why the metadata carries no rider although it should.
    drop_reason: Option<&'static str>,
    /// The hole map's encoded bytes per offset in its range; `None` without a map.
    density: Option<f64>,
    /// True if only the rider could have changed, and it is unchanged or unavailable.
    pub(crate) is_unchanged: bool,
}

impl EncodedMetadata {
    /// Updates the metrics after the broker has stored this metadata.
    pub(crate) fn record_stored(&self, partition: &TopicPartition, limits: &Limits) {
        let count_loss =
            |kind| metrics::count_metadata_loss(&partition.topic, partition.partition, kind);
        if self.text.stripped {
            count_loss("map_stripped");
        }
        if let Some(reason) = self.drop_reason {
            metrics::count_one(metrics::RIDER_DROPPED, reason);
            count_loss("rider_dropped");
        }
        if let Some(bytes) = self.rider.bytes() {
            metrics::sample(metrics::RIDER_BYTES, bytes.len() as f64);
        }
        if let Some(density) = self.density {
            let headroom = self.text.text.chars().count() as f64 / limits.cap_chars as f64;
            metrics::sample(metrics::METADATA_DENSITY, density);
            metrics::sample(metrics::METADATA_HEADROOM, headroom);
        }
    }
}

/// Builds the offset metadata of commits.
pub(crate) struct MetadataEncoder {
    settings: RiderSettings,
    runner: RiderRunner,
    /// The time of the last warning.
    warned_at: Option<Instant>,
    /// True once a supplier's removal of a rider has been logged.
    has_logged_removal: bool,
}

/// One partition of a commit plan, whose rider is requested.
struct RiderRequest<'r> {
    reason: CommitReason,
    part: &'r PartitionPlan,
    name: &'r TopicPartition,
    timestamp: Option<i64>,
    capacity: &'r RiderCapacity<'r>,
    deadline: Instant,
}

/// The min number of partitions for encoding hole maps in parallel.
const PARALLEL_THRESHOLD: usize = 32;

/// The min interval between two warnings about riders.
const WARN_INTERVAL: Duration = Duration::from_secs(30);

/// The reason for dropping a rider that is valid, but does not fit into this commit.
const NO_ROOM: &str = "no_room";

type CallResult = Result<Option<Vec<u8>>, CallError>;

impl RiderRequest<'_> {
    fn reason(&self) -> RiderReason {
        match self.reason {
            CommitReason::Periodic if self.part.rider_only => RiderReason::Refresh,
            reason => reason.into(),
        }
    }

    fn context(&self, rider: Rider) -> RiderContext {
        RiderContext {
            partition: self.name.clone(),
            offset: self.part.map.base().get(),
            max_bytes: self.capacity.max_bytes(),
            guaranteed_bytes: self.capacity.guaranteed_bytes(),
            reason: self.reason(),
            rider,
            timestamp: self.timestamp,
        }
    }
}

impl MetadataEncoder {
    pub(crate) fn new(settings: RiderSettings, runner: RiderRunner) -> Self {
        Self {
            settings,
            runner,
            warned_at: None,
            has_logged_removal: false,
        }
    }

    /// Returns the metadata for each partition of `plan`.
    pub(crate) fn encode(
        &mut self,
        plan: &CommitPlan,
        names: &[TopicPartition],
        encoding: &MapEncoding,
        owned: &OwnedPartitions,
    ) -> Vec<EncodedMetadata> {
        let limits = &plan.limits;
        let encode = |part: &PartitionPlan| match encoding.with_key_offsets.get(&part.slot) {
            Some(progress) => CommitMap::of_progress(encoding.format, progress, limits),
            None => CommitMap::in_format(encoding.format, &part.map, limits),
        };
        let maps: Vec<CommitMap> = if plan.partitions.len() >= PARALLEL_THRESHOLD {
            plan.partitions.par_iter().map(encode).collect()
        } else {
            plan.partitions.iter().map(encode).collect()
        };
        let deadline = Instant::now() + self.settings.timeout;
        let parts = plan.partitions.iter().zip(names).zip(maps);
        parts
            .map(|((part, name), map)| {
                let stored = owned
                    .rider(part.slot, part.epoch)
                    .filter(|_| part.rider_only);
                let (shard, planned) = match &part.rider {
                    PlannedRider::Gate(shard) => {
                        (Some(&shard[..]), encoding.beside_shards.get(&part.slot))
                    }
                    planned => (None, Some(planned)),
                };
                let capacity =
                    RiderCapacity::new(map, shard, encoding.ledgers.get(&part.slot), limits);
                let result = match planned {
                    None => Ok(Rider::None),
                    Some(_) if encoding.drops_application_riders => Err(NO_ROOM),
                    Some(planned) => {
                        let request = RiderRequest {
                            reason: plan.reason,
                            part,
                            name,
                            timestamp: encoding.timestamps.get(&part.slot).copied(),
                            capacity: &capacity,
                            deadline,
                        };
                        self.application_rider(planned, &request, owned)
                    }
                };
                let has_map = !capacity.map().is_stripped() && !encoding.drops_application_riders;
                combine(capacity, result, stored.as_ref(), has_map)
            })
            .collect()
    }

    /// Returns the application's rider for one partition, or why there is none.
    fn application_rider(
        &mut self,
        planned: &PlannedRider,
        request: &RiderRequest<'_>,
        owned: &OwnedPartitions,
    ) -> Result<Rider, &'static str> {
        let (part, capacity) = (request.part, request.capacity);
        let max_bytes = capacity.max_bytes();
        match (planned, &self.settings.riders) {
            (PlannedRider::Nothing | PlannedRider::Gate(_), _) => Ok(Rider::None),
            (PlannedRider::Marker(Missing::NoSupplier), _) => Err("no_supplier"),
            (PlannedRider::Ask, Riders::Supplier { supplier, .. }) => {
                let (supplier, assignment) = (Arc::clone(supplier), (part.slot, part.epoch));
                let context = request.context(owned.latest_rider(assignment));
                let had_rider = context.rider.bytes().is_some();
                let result = self
                    .runner
                    .call(request.deadline, move || supplier(&context));
                if had_rider && result == Ok(None) {
                    self.log_removal(request.name);
                }
                record_supplied(owned, assignment, &result);
                let rider = self.check_rider(result, request);
                if rider.as_ref().is_err_and(|reason| *reason != NO_ROOM) {
                    owned.record_supplier_failure(assignment);
                }
                rider
            }
            // The rider state includes records above the committed offset. Without the hole map those records are
            // processed again and would be counted twice.
            (PlannedRider::State(_), _) if capacity.map().is_stripped() => Err("map_stripped"),
            (PlannedRider::State(state), _) => {
                let state = state.clone();
                let result = self
                    .runner
                    .call(request.deadline, move || state.encode(max_bytes));
                self.check_rider(result, request)
            }
            // No log line here: the loss of the rider state was logged when it happened.
            (PlannedRider::Marker(Missing::StateLost) | PlannedRider::Ask, _) => Err("state_lost"),
        }
    }

    /// Returns the rider that a callback has returned, or why it can't be committed.
    fn check_rider(
        &mut self,
        result: CallResult,
        request: &RiderRequest<'_>,
    ) -> Result<Rider, &'static str> {
        let capacity = request.capacity;
        let (max_bytes, guaranteed_bytes) = (capacity.max_bytes(), capacity.guaranteed_bytes());
        let bytes = match result {
            Ok(None) => return Ok(Rider::None),
            Ok(Some(bytes)) => bytes,
            Err(CallError::Panicked(panic)) => {
                return Err(self.record_rider_failure(request, "panicked", &panic));
            }
            Err(CallError::TimedOut) => {
                let error = "the rider callback took longer than `supplier_timeout`";
                return Err(self.record_rider_failure(request, "timed_out", error));
            }
            Err(CallError::Busy) => {
                return Err(self.record_rider_failure(
                    request,
                    "busy",
                    "an earlier call has not returned",
                ));
            }
            Err(CallError::NotCalled) => return Err("not_asked"),
        };
        let len = bytes.len();
        match RiderBytes::new(bytes) {
            Ok(rider) if len <= max_bytes => Ok(Rider::Present(rider.as_slice().to_vec())),
            // The rider is within the guaranteed size, but the hole map left no space for it.
            Ok(_) if len <= guaranteed_bytes => Err(NO_ROOM),
            Ok(_) => {
                let error = format!("the rider has {len} bytes, but at most {max_bytes} fit");
                Err(self.record_rider_failure(request, "oversized", &error))
            }
            Err(error) => {
                let reason = if len == 0 { "empty" } else { "oversized" };
                Err(self.record_rider_failure(request, reason, &error.to_string()))
            }
        }
    }

    /// Logs the first time that the supplier returns `None` in place of a rider, which is usually a mistake.
    fn log_removal(&mut self, name: &TopicPartition) {
        if !std::mem::replace(&mut self.has_logged_removal, true) {
            tracing::warn!(
                topic = &*name.topic,
                partition = %name,
                runbook = runbook::RIDER_DROPPED,
                "the rider supplier returned `None`, which removes the partition's rider. To keep it, return the bytes of \
                 `RiderContext::rider`. Further cases are not logged"
            );
        }
    }

    /// Counts a failed rider callback, and logs a rate-limited warning.
    fn record_rider_failure(
        &mut self,
        request: &RiderRequest<'_>,
        reason: &'static str,
        error: &str,
    ) -> &'static str {
        let name = request.name;
        let consequence = if request.reason() == RiderReason::Refresh {
            metrics::count_one(metrics::RIDER_SUPPLIER_FAILURES, reason);
            "the stored rider stays"
        } else {
            count_supplier_failure(name, reason);
            "its commit marks the rider as dropped"
        };
        let now = Instant::now();
        if self
            .warned_at
            .is_none_or(|at| now.duration_since(at) >= WARN_INTERVAL)
        {
            self.warned_at = Some(now);
            tracing::warn!(
                topic = &*name.topic,
                partition = %name,
                reason,
                fault = logged_error(error),
                runbook = runbook::RIDER_DROPPED,
                "could not get a partition's rider: {consequence}. Further cases are \
                 counted but not logged for 30 s"
            );
        }
        reason
    }
}

/// Keeps a supplier's result for its next call, whether or not it fits into this commit.
fn record_supplied(owned: &OwnedPartitions, assignment: AssignmentId, result: &CallResult) {
    match result {
        Ok(None) => owned.record_supplied(assignment, Rider::None),
        Ok(Some(bytes)) if !bytes.is_empty() => {
            owned.record_supplied(assignment, Rider::Present(bytes.clone()));
        }
        _ => {}
    }
}

/// Builds one partition's metadata. `stored` is the committed rider if nothing but the rider can have changed, and `has_map` is
/// false if the commit omits the hole map that was stored with it.
fn combine(
    capacity: RiderCapacity<'_>,
    application: Result<Rider, &'static str>,
    stored: Option<&Rider>,
    has_map: bool,
) -> EncodedMetadata {
    let mut result = application.and_then(|rider| capacity.offer(rider));
    // If the new rider is unavailable, the committed one is still valid, and more useful than a "dropped" marker.
    let has_sections = stored
        .and_then(Rider::bytes)
        .and_then(Sections::decode)
        .is_some();
    let keeps_stored =
        result.is_err() && stored.is_some() && !has_sections && !capacity.is_shared();
    if let (Err(_), Some(stored), true) = (&result, stored, has_map) {
        result = capacity.offer(sections_of(stored).application).or(result);
    }
    let drop_reason = result.as_ref().err().copied();
    let offer = result.unwrap_or_else(|_| capacity.offer_marker());
    let map = capacity.into_map();
    let density = map.density();
    let text = map.with(&offer);
    let rider = decoded_rider(&text, &offer);
    EncodedMetadata {
        is_unchanged: keeps_stored || stored == Some(&rider),
        text,
        rider,
        drop_reason,
        density,
    }
}

/// Logs a change of the hole map format caused by a commit response, if any.
pub(crate) fn log_format_change(before: MapFormat, after: MapFormat) {
    match after {
        _ if after == before => {}
        MapFormat::Java => tracing::warn!(
            runbook = runbook::MAP_FULL,
            "{}",
            Advice(
                "the broker rejected compact offset metadata within `metadata_limit`: falling back to Java's map format, \
             which is unsafe in a MirrorMaker 2 failover. If the broker's offset.metadata.max.bytes is lower, set \
             `metadata_limit` to it; if the broker counts bytes, set `map_format` to Java's"
            )
        ),
        _ => tracing::info!(
            "the broker's limit for offset metadata is lower than `metadata_limit`: returning to the compact map format"
        ),
    }
}

/// Returns the rider that a reader decodes from `text`.
fn decoded_rider(text: &CommitText, offer: &Offer) -> Rider {
    match (text.rung, offer) {
        (Rung::RiderAndMap | Rung::RiderOnly, Offer::Rider(rider)) => {
            Rider::Present(rider.as_slice().to_vec())
        }
        (Rung::MarkerAndMap | Rung::MarkerOnly, _) => Rider::Dropped,
        _ => Rider::None,
    }
}
