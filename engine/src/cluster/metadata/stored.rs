//! What a commit keeps of the stored rider: a section that this member can't supply stays for as long as its progress does.

use keyway_causal::sections_of;
use keyway_core::PartitionPlan;
use keyway_offsets::DEFAULT_MAX_WINDOW;
use keyway_rider::Rider;

use crate::cluster::owned::OwnedPartitions;

/// Returns the stored rider if the plan has the progress that it was stored with. `has_source` is true for a member with a supplier
/// or a rider state.
pub(super) fn still_valid_rider(
    part: &PartitionPlan,
    has_source: bool,
    owned: &OwnedPartitions,
) -> Option<Rider> {
    let rider = owned.rider(part.slot, part.epoch)?;
    if part.rider_only {
        return Some(rider);
    }
    // The same progress is also committed again after a request without a response. Decoding is skipped where nothing could be lost.
    let (sections, base) = (sections_of(&rider), part.progress.committed());
    let lacks_shard = sections.shard.is_some() && part.shard.is_none();
    let lacks_application = sections.application.bytes().is_some() && !has_source;
    if !(lacks_shard || lacks_application) {
        return None;
    }
    let stored = owned
        .stored(part.slot, part.epoch)
        .filter(|it| it.offset == base.get())?;
    let stored = keyway_rider::read(base, stored.metadata.as_bytes(), DEFAULT_MAX_WINDOW)
        .into_progress()
        .ok()?;
    (stored == part.progress).then_some(rider)
}

/// Returns the application's section of the partition's commit.
pub(super) fn stored_rider(part: &PartitionPlan, owned: &OwnedPartitions) -> Rider {
    let stored = owned.rider(part.slot, part.epoch).unwrap_or_default();
    sections_of(&stored).application
}

/// Returns true if the partition's commit has the application's bytes.
pub(super) fn has_stored_rider(part: &PartitionPlan, owned: &OwnedPartitions) -> bool {
    stored_rider(part, owned).bytes().is_some()
}
