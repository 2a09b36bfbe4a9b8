//! Newtypes for the state machine's indices, ids and timestamps.

use std::fmt;
use std::time::Duration;

/// A time, in nanoseconds since a start that the caller chooses. The core has no clock of its own.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Timestamp(u64);

impl Timestamp {
    /// The origin of the caller's clock.
    pub const ZERO: Self = Self(0);
    /// Later than every other time.
    pub const NEVER: Self = Self(u64::MAX);

    /// Returns the time `nanos` nanoseconds after [`Timestamp::ZERO`].
    pub const fn from_nanos(nanos: u64) -> Self {
        Self(nanos)
    }

    /// Returns the nanoseconds since [`Timestamp::ZERO`].
    pub const fn as_nanos(self) -> u64 {
        self.0
    }

    /// Returns the time `delay` later, or [`Timestamp::NEVER`] if that is out of range.
    pub fn after(self, delay: Duration) -> Self {
        let nanos = u64::try_from(delay.as_nanos()).unwrap_or(u64::MAX);
        Self(self.0.saturating_add(nanos))
    }

    /// Returns the time `span` earlier, saturating at [`Timestamp::ZERO`].
    pub fn before(self, span: Duration) -> Self {
        let nanos = u64::try_from(span.as_nanos()).unwrap_or(u64::MAX);
        Self(self.0.saturating_sub(nanos))
    }

    /// Returns the time that has passed since `earlier`, or zero if `earlier` is later.
    pub fn since(self, earlier: Self) -> Duration {
        Duration::from_nanos(self.0.saturating_sub(earlier.0))
    }
}

/// The index of a partition in this member's tables. A partition keeps its slot across assignments. Once it is revoked
/// and has nothing in flight, another partition may reuse the slot: see [`Core::free_slots`](crate::Core::free_slots).
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct PartitionSlot(pub u32);

impl PartitionSlot {
    /// Returns the slot as an index into a table of slots.
    pub const fn index(self) -> usize {
        self.0 as usize
    }

    /// Returns the slots of a table with `len` entries.
    pub(crate) fn range(len: usize) -> impl Iterator<Item = Self> {
        (0..len as u32).map(Self)
    }
}

impl fmt::Display for PartitionSlot {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "slot {}", self.0)
    }
}

/// Identifies one assignment of one partition to this member. It increases across all of the member's partitions and is
/// never reused. 0 means no assignment.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
#[doc(alias = "assignment generation")]
pub struct Epoch(pub u64);

impl Epoch {
    /// The sentinel for a partition that is not assigned.
    pub const NONE: Self = Self(0);
}

/// Identifies a route: a handler with its workers, for the records of one topic or of all topics without their own
/// route.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct RouteId(pub u16);

impl RouteId {
    /// Returns the route as an index into the table of routes.
    pub const fn index(self) -> usize {
        self.0 as usize
    }
}

/// A worker of a route whose lanes are pinned to workers.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct WorkerIndex(pub u32);

impl WorkerIndex {
    /// Returns the worker as an index into its route's table.
    pub const fn index(self) -> usize {
        self.0 as usize
    }
}

/// Identifies a lane: a seeded 64-bit hash of slot and key. If two keys collide, their records merely run sequentially.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct LaneId(pub u64);

/// The index of a lane in the core's table while the lane is in use.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct LaneIndex(pub u32);

impl LaneIndex {
    pub(crate) const fn index(self) -> usize {
        self.0 as usize
    }
}

/// Identifies a commit plan. Later plans have higher ids.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct PlanId(pub u64);

/// The place of a partition in a merge.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct MergePlace {
    /// The partition number, which co-partitioned partitions share.
    pub partition: i32,
    /// The index of the topic. Of records with equal timestamps, that of the lower index starts first.
    pub topic: usize,
}
