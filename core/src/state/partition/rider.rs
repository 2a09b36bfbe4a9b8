//! When a partition is committed for its rider alone.

use super::{Partition, Phase};
use crate::base::RiderSource;
use crate::parts::commits::rider::FinalRider;

impl<P> Partition<P> {
    /// Returns true if a rider refresh includes this partition: it is not being revoked and has nothing else to commit.
    /// Without a refresh interval, its supplier must also have failed.
    pub(crate) fn wants_rider_refresh(&self, source: RiderSource) -> bool {
        let is_periodic = matches!(source, RiderSource::Supplier { refresh: Some(_) });
        self.phase == Phase::Assigned
            && !self.is_dirty()
            && (is_periodic || self.rider.supplier_backoff().is_some())
    }

    /// Returns true if the partition needs a commit for its rider alone.
    pub(crate) fn owes_rider(&self) -> bool {
        self.rider.final_commit == FinalRider::Required
            || self.rider.owes_rewrite()
            || self.ledger.owes_commit()
    }

    /// Requires a final commit with a fresh rider, if riders come from a supplier.
    pub(crate) fn require_final_rider(&mut self, source: RiderSource) {
        if matches!(source, RiderSource::Supplier { .. }) && self.phase != Phase::Vacant {
            self.rider.require_final();
        }
    }
}
