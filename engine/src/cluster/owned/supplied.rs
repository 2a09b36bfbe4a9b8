//! What the rider supplier has returned for each assignment.

use keyway_core::{CommitAnswer, PartitionAnswer};
use keyway_rider::Rider;

use super::{AssignmentId, OwnedPartitions};

/// The results of the supplier in one assignment. They may differ from the stored rider, which a commit can drop.
#[derive(Debug)]
pub(super) struct SuppliedRider {
    latest: Rider,
    /// The value of `latest` at the last commit that has succeeded.
    committed: Rider,
    /// True if the supplier has failed for the commit in flight.
    has_failed: bool,
}

impl SuppliedRider {
    pub(super) fn restored(rider: Rider) -> Self {
        Self {
            latest: rider.clone(),
            committed: rider,
            has_failed: false,
        }
    }
}

impl OwnedPartitions {
    /// Returns the application's latest rider: the last one supplied, or else the restored one.
    pub(crate) fn latest_rider(&self, assignment: AssignmentId) -> Rider {
        self.with_assignment(assignment, |it| it.supplied.latest.clone())
            .unwrap_or_default()
    }

    pub(crate) fn record_supplied(&self, assignment: AssignmentId, rider: Rider) {
        self.with_assignment(assignment, |it| it.supplied.latest = rider);
    }

    pub(crate) fn record_supplier_failure(&self, assignment: AssignmentId) {
        self.with_assignment(assignment, |it| it.supplied.has_failed = true);
    }

    /// Applies the response to a commit. Returns true if the supplier has failed for it.
    ///
    /// The records of an aborted transaction may run again, so its rider is taken back. After a failed plain commit they
    /// stay complete, and so does the rider.
    pub(crate) fn end_supplied(&self, part: &PartitionAnswer, is_transaction: bool) -> bool {
        let has_failed = self.with_assignment((part.slot, part.epoch), |assignment| {
            let supplied = &mut assignment.supplied;
            match part.answer {
                CommitAnswer::Stored | CommitAnswer::Unchanged => {
                    supplied.committed.clone_from(&supplied.latest);
                }
                _ if is_transaction => supplied.latest.clone_from(&supplied.committed),
                _ => {}
            }
            std::mem::take(&mut supplied.has_failed)
        });
        has_failed.unwrap_or(false)
    }
}
