//! Builds the offset metadata of one commit: encodes each hole map, requests each partition's rider once, and combines
//! the map with the rider.
//!
//! A supplier's rider descends the budget ladder. A rider state does not: see `state.rs`.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

use keyway_causal::sections_of;
use keyway_core::{CommitPlan, CommitReason, Missing, PartitionPlan, PartitionSlot, PlannedRider};
use keyway_offsets::Limits;
use keyway_rider::descriptor::{GatedTopics, StateDescriptor};
use keyway_rider::{
    CommitMap, CommitText, MapFormat, Offer, Rider, RiderBytes, Rung, Sections, StateSnapshot,
};
use rayon::prelude::*;

use super::runner::{CallError, RiderRunner};
use super::sections::RiderCapacity;
use super::state::{NoState, fit_state};
use super::stored::{has_stored_rider, still_valid_rider, stored_rider};
use crate::api::rider::{
    RiderContext, RiderReason, RiderSettings, Riders, count_supplier_failure, state_error,
};
use crate::base::error_text::logged_error;
use crate::base::metrics;
use crate::base::runbook;
use crate::base::setting_names::Advice;
use crate::cluster::owned::{AssignmentId, OwnedPartitions};
use crate::kafka::TopicPartition;

/// What encoding a plan's metadata needs beside the plan.
#[derive(Clone, Debug, Default)]
pub(crate) struct MapEncoding {
    /// The state descriptors that are not empty.
    pub(crate) descriptors: BTreeMap<PartitionSlot, StateDescriptor>,
    /// The encoded pruned ranges of receipts, which only the compact format stores.
    pub(crate) pruned_ranges: BTreeMap<PartitionSlot, Vec<u8>>,
    /// The timestamps at the committed offsets that are known, for a rider supplier or state.
    pub(crate) timestamps: BTreeMap<PartitionSlot, i64>,
    pub(crate) trim: Trim,
}

/// What a request that is too large leaves out. Each includes those before it.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) enum Trim {
    #[default]
    Nothing,
    /// The descriptors have the short form.
    TopicLists,
    /// The descriptors say nothing of causal delivery.
    GatedTopics,
    /// Never with a rider state.
    MapsAndRiders,
}

/// One partition's encoded offset metadata, ready to commit.
#[derive(Debug)]
pub(crate) struct EncodedMetadata {
    pub(crate) text: CommitText,
    /// The rider that a reader decodes from this metadata.
    pub(crate) rider: Rider,
    /// Why the metadata carries no rider although it should.
    drop_reason: Option<&'static str>,
    /// True if the request had no space for the hole map or the application's rider, which only its writer can report.
    pub(crate) is_trimmed: bool,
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
    /// True once the removal of a rider has been logged.
    has_logged_removal: bool,
    /// True once the omission of a state descriptor has been logged.
    has_logged_omission: bool,
}

/// One partition of a commit plan, whose rider is requested.
struct RiderRequest<'r> {
    plan: &'r CommitPlan,
    part: &'r PartitionPlan,
    name: &'r TopicPartition,
    timestamp: Option<i64>,
    capacity: &'r RiderCapacity<'r>,
    /// When the commit's first rider was requested.
    began: Instant,
}

/// The min number of partitions for encoding hole maps in parallel.
const PARALLEL_THRESHOLD: usize = 32;

/// How long a commit waits for its rider states, all partitions together. It is far beyond any pause of a healthy process, and
/// bounds the work that is repeated after an `encode` that hangs.
const STATE_TIMEOUT: Duration = Duration::from_secs(60);

/// The min interval between two warnings about riders.
const WARN_INTERVAL: Duration = Duration::from_secs(30);

/// The reason for dropping a rider that is valid, but does not fit into this commit.
const NO_ROOM: &str = "no_room";

type CallResult = Result<Option<Vec<u8>>, CallError>;

/// The application's rider, or the reason for dropping it.
type RiderResult = Result<Rider, &'static str>;

impl RiderRequest<'_> {
    fn reason(&self) -> RiderReason {
        match self.plan.reason {
            CommitReason::Periodic if self.part.rider_only => RiderReason::Refresh,
            reason => reason.into(),
        }
    }

    fn context(&self, rider: Rider) -> RiderContext {
        RiderContext {
            partition: self.name.clone(),
            offset: self.part.progress.committed().get(),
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
            has_logged_omission: false,
        }
    }

    pub(crate) fn has_rider_state(&self) -> bool {
        matches!(self.settings.riders, Riders::State(_))
    }

    /// Returns the metadata for each partition of `plan`, or `None` if the plan must not be committed because a rider state is missing.
    pub(crate) fn encode(
        &mut self,
        plan: &CommitPlan,
        names: &[TopicPartition],
        encoding: &MapEncoding,
        owned: &OwnedPartitions,
    ) -> Option<Vec<EncodedMetadata>> {
        let encode = |part: &PartitionPlan| {
            CommitMap::of_progress(plan.format, &part.progress, &plan.limits)
        };
        let maps: Vec<CommitMap> = if plan.partitions.len() >= PARALLEL_THRESHOLD {
            plan.partitions.par_iter().map(encode).collect()
        } else {
            plan.partitions.iter().map(encode).collect()
        };
        let began = Instant::now();
        let parts = plan.partitions.iter().zip(names).zip(maps);
        let mut encoded = Vec::with_capacity(plan.partitions.len());
        for (part, map) in parts {
            match self.encode_partition((plan, began), part, map, encoding, owned) {
                Ok(metadata) => encoded.push(metadata),
                // The other states are still measured, so that the next plan fits.
                Err(NoState::MapTooLong) => {}
                Err(NoState::Unavailable) => return None,
            }
        }
        (encoded.len() == plan.partitions.len()).then_some(encoded)
    }

    fn encode_partition(
        &mut self,
        (plan, began): (&CommitPlan, Instant),
        (part, name): (&PartitionPlan, &TopicPartition),
        map: CommitMap,
        encoding: &MapEncoding,
        owned: &OwnedPartitions,
    ) -> Result<EncodedMetadata, NoState> {
        let has_source = self.settings.has_source();
        let stored = still_valid_rider(part, has_source, owned);
        let kept = stored.as_ref().map(sections_of).unwrap_or_default();
        let shard = part.shard.as_deref().or(kept.shard.as_deref());
        let mut descriptor = encoding
            .descriptors
            .get(&part.slot)
            .cloned()
            .unwrap_or_default();
        let gated = descriptor
            .gated
            .or_else(|| StateDescriptor::decode(kept.descriptor.as_ref()?)?.gated);
        descriptor.gated = match encoding.trim {
            Trim::Nothing => gated,
            Trim::TopicLists => gated.as_ref().map(GatedTopics::to_short),
            Trim::GatedTopics | Trim::MapsAndRiders => None,
        };
        let drops_riders = encoding.trim == Trim::MapsAndRiders;
        let loses_rider = drops_riders && part.rider != PlannedRider::Nothing;
        let ledger = part.ledger.as_ref();
        let mut capacity = RiderCapacity::new(map, shard, ledger, &descriptor, &plan.limits);
        let result = if loses_rider {
            Err(NO_ROOM)
        } else {
            let timestamp = encoding.timestamps.get(&part.slot).copied();
            let request = RiderRequest {
                plan,
                part,
                name,
                timestamp,
                capacity: &capacity,
                began,
            };
            self.application_rider(&request, owned)
                .ok_or(NoState::Unavailable)?
        };
        if let (PlannedRider::State(_), Ok(state)) = (&part.rider, &result) {
            fit_state(state, &mut capacity, (part, name), &plan.limits, owned)?;
        }
        let has_map = !capacity.map().is_stripped() && !drops_riders;
        let mut encoded = combine(capacity, result, stored.as_ref(), has_map);
        if let (Some(section), MapFormat::Compact, Trim::Nothing) = (
            encoding.pruned_ranges.get(&part.slot),
            plan.format,
            encoding.trim,
        ) {
            encoded.add_pruned_ranges(section, stored.as_ref(), &plan.limits);
        }
        encoded.is_unchanged &= part.rider_only;
        encoded.is_trimmed = loses_rider;
        if !self.has_logged_omission && StateDescriptor::of(&encoded.rider) != descriptor {
            self.has_logged_omission = true;
            tracing::info!(partition = %name, "a commit has no space for its whole state descriptor, so lost state may go unnoticed. Further cases are not logged");
        }
        Ok(encoded)
    }

    /// Returns the application's rider for one partition, or `None` if its rider state is missing.
    fn application_rider(
        &mut self,
        request: &RiderRequest<'_>,
        owned: &OwnedPartitions,
    ) -> Option<RiderResult> {
        let part = request.part;
        Some(match (&part.rider, &self.settings.riders) {
            (PlannedRider::Nothing, _) => Ok(Rider::None),
            (PlannedRider::Marker(Missing::NoSupplier), _) if has_stored_rider(part, owned) => {
                Err("no_supplier")
            }
            // Passing the marker on drops nothing.
            (PlannedRider::Marker(Missing::NoSupplier), _) => Ok(Rider::Dropped),
            (PlannedRider::Ask, Riders::Supplier { supplier, .. }) => {
                let (supplier, assignment) = (Arc::clone(supplier), (part.slot, part.epoch));
                let context = request.context(owned.latest_rider(assignment));
                let had_rider = context.rider.bytes().is_some();
                let result = self
                    .runner
                    .call(request.began + self.settings.timeout, move || {
                        supplier(&context)
                    });
                if had_rider && result == Ok(None) {
                    self.log_removal(
                        request.name,
                        "the rider supplier",
                        "the bytes of `RiderContext::rider`",
                    );
                }
                record_supplied(owned, assignment, &result);
                let rider = self.check_rider(result, request);
                if rider.as_ref().is_err_and(|reason| *reason != NO_ROOM) {
                    owned.record_supplier_failure(assignment);
                }
                rider
            }
            (PlannedRider::State(state), _) => {
                Ok(self.encode_state(state.clone(), request, owned)?)
            }
            // The member is already stopping.
            (PlannedRider::Marker(Missing::StateLost) | PlannedRider::Ask, _) => return None,
        })
    }

    /// Waits for a state's rider, unless a partition of the commit is revoked first. An error, a panic or a timeout stops the member.
    fn encode_state(
        &mut self,
        state: StateSnapshot,
        request: &RiderRequest<'_>,
        owned: &OwnedPartitions,
    ) -> Option<Rider> {
        let part = request.part;
        let context = RiderContext {
            max_bytes: request.capacity.max_state_bytes(request.plan.format),
            ..request.context(stored_rider(part, owned))
        };
        owned.record_state_context((part.slot, part.epoch), context.clone());
        let encode = move || state.for_commit(&context).encode(context.max_bytes);
        let is_needed = || owned.owns_all(request.plan.partitions.iter());
        let (label, reason) =
            match self
                .runner
                .call_while(request.began + STATE_TIMEOUT, is_needed, encode)
            {
                Ok(Err(error)) => ("failed", error),
                Ok(Ok(bytes)) => {
                    if bytes.is_none() && has_stored_rider(part, owned) {
                        self.log_removal(
                            request.name,
                            "`RiderState::encode`",
                            "the state's bytes, even if they exceed `max_bytes`",
                        );
                    }
                    owned.record_rider_size(bytes.as_deref());
                    let bytes = bytes.filter(|bytes| !bytes.is_empty());
                    return Some(bytes.map_or(Rider::None, Rider::Present));
                }
                Err(CallError::Panicked(panic)) => (
                    "panicked",
                    format!("its `on_commit` or its encoding panicked: {panic}"),
                ),
                Err(_) if is_needed() => (
                    "timed_out",
                    format!("`RiderState::encode` took over {STATE_TIMEOUT:?} for one commit"),
                ),
                Err(_) => return None,
            };
        *owned.encode_error() = Some(state_error(request.name, label, reason));
        None
    }

    /// Returns the rider that the supplier has returned, or why it can't be committed.
    fn check_rider(&mut self, result: CallResult, request: &RiderRequest<'_>) -> RiderResult {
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

    /// Logs the first time that a callback returns `None` in place of a rider, which is usually a mistake.
    fn log_removal(&mut self, name: &TopicPartition, callback: &str, instead: &str) {
        if !std::mem::replace(&mut self.has_logged_removal, true) {
            tracing::warn!(
                topic = &*name.topic,
                partition = %name,
                runbook = runbook::RIDER_DROPPED,
                "{callback} returned `None`, which removes the partition's rider. Unless that is meant, return {instead}. Further cases are \
                 not logged"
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
            owned.record_rider_size(Some(bytes));
            owned.record_supplied(assignment, Rider::Present(bytes.clone()));
        }
        _ => {}
    }
}

/// Builds one partition's metadata. `stored` is the committed rider if nothing but the rider can have changed, and `has_map` is
/// false if the commit omits the hole map that was stored with it.
fn combine(
    capacity: RiderCapacity<'_>,
    application: RiderResult,
    stored: Option<&Rider>,
    has_map: bool,
) -> EncodedMetadata {
    let mut result = application.and_then(|rider| capacity.offer(rider));
    // If the new rider is unavailable, the committed one is still valid, and more useful than a "dropped" marker.
    let has_sections = stored
        .and_then(Rider::bytes)
        .and_then(Sections::decode)
        .is_some();
    let keeps_stored = result.is_err()
        && stored.is_some()
        && !has_sections
        && !capacity.is_shared()
        && !capacity.has_descriptor();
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
        is_trimmed: false,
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
