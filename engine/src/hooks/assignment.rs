//! The name of an assignment, which tells late calls from current ones.

use keyway_core::Epoch;

use super::Preparation;
use crate::record::Record;

/// One assignment of one partition to this engine. A partition that leaves and comes back has a new one.
///
/// A handler or an observer may still be called for a record after its partition has left, and even after it is back. Keep
/// the id with your state, and leave the state alone if a record has another.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct AssignmentId(Epoch);

impl Preparation {
    /// Returns the assignment that is being prepared.
    pub fn assignment(&self) -> AssignmentId {
        AssignmentId(self.assignment.1)
    }
}

impl Record {
    /// Returns the assignment under which this attempt began.
    pub fn assignment(&self) -> AssignmentId {
        AssignmentId(self.epoch())
    }
}
