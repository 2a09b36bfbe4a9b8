//! Divides one partition's offset metadata between the causal shard, the hole map, the ledger's crash marks, the
//! application's rider, the state descriptor and the ledger's attempts, in this order of priority. A rider state comes before
//! the marks.

use keyway_causal::sections_of;
use keyway_offsets::Limits;
use keyway_rider::descriptor::StateDescriptor;
use keyway_rider::ledger::Ledger;
use keyway_rider::{CommitMap, MapFormat, Offer, Rider, RiderBytes, Sections, guaranteed_bytes};

/// The space that a hole map, a causal shard and crash marks leave for the application's rider.
pub(super) struct RiderCapacity<'a> {
    map: CommitMap,
    shard: Option<&'a [u8]>,
    /// The ledger and the length of its marks, if those fit.
    ledger: Option<(&'a Ledger, usize)>,
    descriptor: &'a StateDescriptor,
    limits: &'a Limits,
}

impl<'a> RiderCapacity<'a> {
    /// Omits the map if the shard does not fit beside it, and the ledger if its marks don't fit beside both.
    pub(super) fn new(
        map: CommitMap,
        shard: Option<&'a [u8]>,
        ledger: Option<&'a Ledger>,
        descriptor: &'a StateDescriptor,
        limits: &'a Limits,
    ) -> Self {
        let map = match shard {
            Some(shard) => map.giving_way_to(shard.len()),
            None => map,
        };
        // The empty section is the application's dropped marker.
        let others = shard.map(<[u8]>::len).into_iter().chain([0]);
        let ledger = ledger
            .map(|ledger| (ledger, ledger.encode(0).len()))
            .filter(|(_, marks)| {
                *marks <= Sections::max_section_bytes(map.max_rider_bytes(), others)
            });
        Self {
            map,
            shard,
            ledger,
            descriptor,
            limits,
        }
    }

    pub(super) fn map(&self) -> &CommitMap {
        &self.map
    }

    pub(super) fn into_map(self) -> CommitMap {
        self.map
    }

    /// Returns true if other sections take space from the application's.
    pub(super) fn is_shared(&self) -> bool {
        self.shard.is_some() || self.ledger.is_some()
    }

    pub(super) fn has_descriptor(&self) -> bool {
        *self.descriptor != StateDescriptor::default()
    }

    pub(super) fn max_bytes(&self) -> usize {
        self.beside_others(self.map.max_rider_bytes())
    }

    pub(super) fn guaranteed_bytes(&self) -> usize {
        self.beside_others(guaranteed_bytes(self.limits))
    }

    /// Returns the `max_bytes` of a rider state. Back-pressure leaves a state the space that it takes, so one that takes all
    /// that it is offered must still leave the map a quarter.
    pub(super) fn max_state_bytes(&self, format: MapFormat) -> usize {
        let cap_chars = format.limits(self.limits).cap_chars;
        let share = format.alphabet().bytes_within(cap_chars) / 4 * 3;
        self.max_bytes().min(self.beside_others(share))
    }

    /// Returns the length of the shortest rider that has the shard and this state.
    pub(super) fn min_rider_bytes(&self, state: &Rider) -> usize {
        match (state.bytes(), self.shard) {
            (None, shard) => shard.map_or(0, <[u8]>::len),
            (Some(bytes), None) if is_unambiguous(bytes) => bytes.len(),
            (Some(_), shard) => {
                let sections = Sections::new(state.clone(), shard.map(<[u8]>::to_vec));
                sections.encode().len()
            }
        }
    }

    /// Omits the ledger if its marks would take the space of this state.
    pub(super) fn prefer_to_ledger(&mut self, state: &Rider) {
        if self.ledger.is_some() && self.offer(state.clone()).is_err() {
            self.ledger = None;
        }
    }

    fn beside_others(&self, rider_bytes: usize) -> usize {
        let others = [
            self.shard.map(<[u8]>::len),
            self.ledger.map(|(_, marks)| marks),
        ];
        if self.is_shared() {
            Sections::max_section_bytes(rider_bytes, others.into_iter().flatten())
        } else {
            rider_bytes
        }
    }

    /// Returns the whole rider to store with the application's, or why that does not fit. It has sections only where a
    /// reader needs them.
    pub(super) fn offer(&self, application: Rider) -> Result<Offer, &'static str> {
        let described = |descriptor: &StateDescriptor| {
            let sections = self.sections(application.clone(), Some(descriptor.encode()?));
            self.offer_bytes(sections.encode()).ok()
        };
        if let Some(offer) =
            described(self.descriptor).or_else(|| described(&self.descriptor.to_short()))
        {
            return Ok(offer);
        }
        let bytes = match application {
            Rider::None if self.ledger.is_none() => return Ok(self.shard_alone()),
            Rider::Present(bytes) if !self.is_shared() && is_unambiguous(&bytes) => bytes,
            Rider::Dropped | Rider::Unreadable if !self.is_shared() => return Ok(Offer::Marker),
            application => self.sections(application, None).encode(),
        };
        self.offer_bytes(bytes)
    }

    fn offer_bytes(&self, bytes: Vec<u8>) -> Result<Offer, &'static str> {
        let fits = bytes.len() <= self.map.max_rider_bytes();
        let rider = RiderBytes::new(bytes).ok().filter(|_| fits);
        rider.map(Offer::Rider).ok_or("no_room")
    }

    /// Returns all sections. The ledger's attempts get the space that the others leave.
    fn sections(&self, application: Rider, descriptor: Option<Vec<u8>>) -> Sections {
        let own = (application != Rider::None).then(|| application.bytes().map_or(0, <[u8]>::len));
        let others = [
            own,
            self.shard.map(<[u8]>::len),
            descriptor.as_ref().map(Vec::len),
        ]
        .into_iter()
        .flatten();
        let mut sections = Sections::new(application, self.shard.map(<[u8]>::to_vec));
        sections.descriptor = descriptor;
        sections.ledger = self.ledger.map(|(ledger, _)| {
            ledger.encode(Sections::max_section_bytes(
                self.map.max_rider_bytes(),
                others,
            ))
        });
        sections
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
