//! Each partition's last stored rider, for [`Record::rider`](crate::Record::rider).

use std::collections::BTreeMap;
use std::sync::{Arc, PoisonError, RwLock};

use keyway_causal::sections_of;
use keyway_core::{Epoch, PartitionSlot};
use keyway_rider::Rider;

/// An entry stays until its slot's next assignment, since a record may outlive its own. A member without riders adds none.
#[derive(Debug, Default)]
pub(crate) struct StoredRiders(RwLock<BTreeMap<PartitionSlot, (Epoch, Arc<Rider>)>>);

impl StoredRiders {
    /// Keeps the application's section of a commit's rider.
    pub(crate) fn insert(&self, slot: PartitionSlot, epoch: Epoch, rider: &Rider) {
        let rider = Arc::new(sections_of(rider).application);
        let mut riders = self.0.write().unwrap_or_else(PoisonError::into_inner);
        riders.insert(slot, (epoch, rider));
    }

    pub(crate) fn get(&self, slot: PartitionSlot, epoch: Epoch) -> Arc<Rider> {
        let riders = self.0.read().unwrap_or_else(PoisonError::into_inner);
        match riders.get(&slot) {
            Some((current, rider)) if *current == epoch => Arc::clone(rider),
            // `Rider::None` would pass for an empty state.
            Some(_) => Arc::new(Rider::Dropped),
            None => Arc::new(Rider::None),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn old_record_gets_no_rider_of_a_later_assignment() {
        let (riders, slot) = (StoredRiders::default(), PartitionSlot(3));
        riders.insert(slot, Epoch(1), &Rider::Present(vec![1]));
        riders.insert(slot, Epoch(2), &Rider::Present(vec![2]));
        assert_eq!(*riders.get(slot, Epoch(1)), Rider::Dropped);
        assert_eq!(*riders.get(slot, Epoch(2)), Rider::Present(vec![2]));
    }
}
