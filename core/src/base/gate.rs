//! The causal gate, which blocks a fetched record until its causes (the records that it depends on) are complete. The
//! causal layer implements it; [`OpenGate`] admits everything and compiles away.
//!
//! ```text
//!   assigned, records --> admit, learn        started, completed, settled <-- progress events from the core
//!                           |                        |
//!                    Ready or Held              next_freed --> the blocked record's lane continues
//!                                               rider -------> bytes stored with the partition's hole map
//! ```

use keyway_offsets::Offset;
use keyway_rider::Rider;

use super::events::Restored;
use super::ids::PartitionSlot;

/// The gate's decision about a record.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Admission {
    /// The record may run when it reaches the front of its lane.
    Ready,
    /// The record and its lane are blocked until [`Gate::next_freed`] or [`Core::release`](crate::Core::release)
    /// releases it.
    Held,
}

/// Returns true if the record at an offset of an assigned partition is complete, or finished and staged. After a
/// rejection of its outputs, staged is not enough.
pub type IsComplete<'a> = &'a dyn Fn(PartitionSlot, Offset) -> bool;

/// Decides which arriving records have to wait for their causes.
///
/// Only [`Gate::admit`] is required. The other methods report events to the gate, in order, and query what commits must
/// carry; by default they do nothing.
#[doc(alias = "causal gate")]
pub trait Gate<P> {
    /// Admits or blocks a record. Called once per record, in arrival order, before anything else has access to the
    /// payload.
    fn admit(
        &mut self,
        slot: PartitionSlot,
        offset: Offset,
        payload: &mut P,
        is_complete: IsComplete<'_>,
    ) -> Admission;

    /// Returns true if a record that was admitted before would be blocked now, as after a rollback of its cause.
    #[inline]
    fn would_hold(
        &mut self,
        slot: PartitionSlot,
        offset: Offset,
        payload: &P,
        is_complete: IsComplete<'_>,
    ) -> bool {
        let _ = (slot, offset, payload, is_complete);
        false
    }

    /// Blocks a record if [`Gate::would_hold`] is true of it. A record that is blocked already stays so, whatever this returns.
    #[inline]
    fn readmit(
        &mut self,
        slot: PartitionSlot,
        offset: Offset,
        payload: &P,
        is_complete: IsComplete<'_>,
    ) -> Admission {
        let _ = (slot, offset, payload, is_complete);
        Admission::Ready
    }

    /// Event: the partition was read up to `next`, so the offsets without a record below it are complete.
    #[inline]
    fn read_below(&mut self, slot: PartitionSlot, next: Offset) {
        let _ = (slot, next);
    }

    /// Gives the gate access to the hole maps, before [`Gate::next_freed`] is called.
    #[inline]
    fn recheck(&mut self, is_complete: IsComplete<'_>) {
        let _ = is_complete;
    }

    /// Returns how many records wait for single records only. Unlike other waits, these say nothing about the rest of
    /// their partitions.
    #[inline]
    fn exact_waits(&self) -> usize {
        0
    }

    /// Event: a record arrived that the restored hole map marks as complete. It does not run.
    #[inline]
    fn learn(&mut self, slot: PartitionSlot, offset: Offset, payload: &P) {
        let _ = (slot, offset, payload);
    }

    /// Event: an assignment starts from the group's commit. Every offset below `base` is complete.
    #[inline]
    fn begun(&mut self, slot: PartitionSlot, base: Offset, restored: &Restored) {
        let _ = (slot, base, restored);
    }

    /// Event: the assignment has ended, and its waiting records were dropped.
    #[inline]
    fn ended(&mut self, slot: PartitionSlot) {
        let _ = slot;
    }

    /// Event: the slot was freed. Its next assignment is for another partition.
    #[inline]
    fn slot_freed(&mut self, slot: PartitionSlot) {
        let _ = slot;
    }

    /// Event: the record was dispatched to a worker.
    #[inline]
    fn started(&mut self, slot: PartitionSlot, offset: Offset) {
        let _ = (slot, offset);
    }

    /// Event: the record is complete, or finished and staged. Repeated at the commit of a record that was rejected before.
    #[inline]
    fn completed(&mut self, slot: PartitionSlot, offset: Offset) {
        let _ = (slot, offset);
    }

    /// Event: everything below `base` is complete, or finished and staged. `base` decreases when staged outputs are
    /// rejected.
    #[inline]
    fn settled(&mut self, slot: PartitionSlot, base: Offset) {
        let _ = (slot, base);
    }

    /// Event: the broker has acknowledged a commit of `base`.
    #[inline]
    fn committed(&mut self, slot: PartitionSlot, base: Offset) {
        let _ = (slot, base);
    }

    /// Returns the next waiting record whose causes are done.
    #[inline]
    fn next_freed(&mut self) -> Option<(PartitionSlot, Offset)> {
        None
    }

    /// Returns true if commits must be a consistent cut: a completion is committed only together with all earlier
    /// completions, of any partition. A commit then includes all partitions or is not made, and a partially stored
    /// commit is repaired at once.
    #[inline]
    fn keeps_cut(&self) -> bool {
        false
    }

    /// Returns true if this stored rider, taken as one without sections, is a gate's and not the application's.
    fn is_shard(&self, rider: &Rider) -> bool {
        let _ = rider;
        self.keeps_cut()
    }

    /// Returns the rider that a commit made now must store with the partition's hole map, if any.
    #[inline]
    fn rider(&mut self, slot: PartitionSlot) -> Option<Vec<u8>> {
        let _ = slot;
        None
    }

    /// Returns true if the gate's riders fit into `room`, the bytes available to a rider without a hole map. If not,
    /// commits stop, and the gate reports the reason to its owner.
    #[inline]
    fn riders_fit(&mut self, room: usize) -> bool {
        let _ = room;
        true
    }

    /// Returns how many characters of the partition's offset metadata the gate's rider uses.
    #[inline]
    fn rider_chars(&self, slot: PartitionSlot) -> usize {
        let _ = slot;
        0
    }

    /// Returns the next partition whose rider has gained an entry, which leaves less space for its hole map.
    #[inline]
    fn next_grown_rider(&mut self) -> Option<PartitionSlot> {
        None
    }

    /// Returns true if the partition's rider has changed since the broker last acknowledged it.
    #[inline]
    fn owes_rider(&self, slot: PartitionSlot) -> bool {
        let _ = slot;
        false
    }

    /// Returns true if the rider of any partition has changed since the last call.
    #[inline]
    fn take_news(&mut self) -> bool {
        false
    }

    /// Event: the commit in flight has a response. `is_stored` is true if the broker now has the rider of that commit.
    #[inline]
    fn rider_answered(&mut self, slot: PartitionSlot, is_stored: bool) {
        let _ = (slot, is_stored);
    }
}

/// A gate that admits every record.
#[derive(Clone, Copy, Debug, Default)]
pub struct OpenGate;

impl<P> Gate<P> for OpenGate {
    #[inline]
    fn admit(&mut self, _: PartitionSlot, _: Offset, _: &mut P, _: IsComplete<'_>) -> Admission {
        Admission::Ready
    }
}
