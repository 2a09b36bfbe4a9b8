//! Divides one partition's offset metadata between the causal shard, the hole map and the application's rider, in this
//! order of priority.

use keyway_causal::sections_of;
use keyway_offsets::Limits;
use keyway_rider::{CommitMap, Offer, Rider, RiderBytes, Sections, guaranteed_bytes};

/// The space that a hole map and a causal shard leave for the application's rider.
pub(super) struct RiderCapacity<'a> {
    map: CommitMap,
    shard: Option<&'a [u8]>,
    limits: &'a Limits,
}

impl<'a> RiderCapacity<'a> {
    /// Omits the map if the shard does not fit beside it.
    pub(super) fn new(map: CommitMap, shard: Option<&'a [u8]>, limits: &'a Limits) -> Self {
        let map = match shard {
            Some(shard) => map.giving_way_to(shard.len()),
            None => map,
        };
        Self { map, shard, limits }
    }

    pub(super) fn map(&self) -> &CommitMap {
        &self.map
    }

    pub(super) fn into_map(self) -> CommitMap {
        self.map
    }

    pub(super) fn has_shard(&self) -> bool {
        self.shard.is_some()
    }

    pub(super) fn max_bytes(&self) -> usize {
        self.beside_shard(self.map.max_rider_bytes())
    }

    pub(super) fn guaranteed_bytes(&self) -> usize {
        self.beside_shard(guaranteed_bytes(self.limits))
    }

    fn beside_shard(&self, rider_bytes: usize) -> usize {
        self.shard.map_or(rider_bytes, |shard| {
            Sections::max_application_bytes(rider_bytes, shard.len())
        })
    }

    /// Returns the whole rider to store with the application's, or why that does not fit. It has sections only where a
    /// reader needs them.
    pub(super) fn offer(&self, application: Rider) -> Result<Offer, &'static str> {
        let bytes = match (application, self.shard) {
            (Rider::None, _) => return Ok(self.shard_alone()),
            (Rider::Present(bytes), None) if is_unambiguous(&bytes) => bytes,
            (Rider::Dropped | Rider::Unreadable, None) => return Ok(Offer::Marker),
            (application, shard) => Sections::new(application, shard.map(<[u8]>::to_vec)).encode(),
        };
        let fits = bytes.len() <= self.map.max_rider_bytes();
        let rider = RiderBytes::new(bytes).ok().filter(|_| fits);
        rider.map(Offer::Rider).ok_or("no_room")
    }

    /// Returns the rider that says that the application's was dropped, or else the shard alone.
    pub(super) fn offer_marker(&self) -> Offer {
        let marker = self.offer(Rider::Dropped);
        marker.unwrap_or_else(|_| self.shard_alone())
    }

    fn shard_alone(&self) -> Offer {
        self.shard.map_or(Offer::Nothing, |shard| {
            RiderBytes::new(shard.to_vec()).map_or(Offer::Marker, Offer::Rider)
        })
    }
}

/// Returns true if a reader takes these bytes for the application's, and not for a shard or for sections.
fn is_unambiguous(bytes: &[u8]) -> bool {
    sections_of(&Rider::Present(bytes.to_vec()))
        .application
        .bytes()
        == Some(bytes)
}
