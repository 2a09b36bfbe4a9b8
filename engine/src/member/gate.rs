//! The gate through which the core admits records: always open, or enforcing causal delivery.

use std::collections::HashMap;

use keyway_causal::{
    CarriesCauses, CausalGate, CausesError, HeaderValue, Lineage, LineageValue, find_value,
    sections_of,
};
use keyway_core::{Admission, Core, Gate, IsComplete, PartitionSlot, Restored};
use keyway_offsets::Offset;
use keyway_rider::Rider;

use crate::api::record::Message;

/// The core as the engine instantiates it.
pub(crate) type EngineCore = Core<Message, EngineGate>;

/// Decides whether a record may be processed yet. The variant is chosen when the engine is built. Without causal
/// delivery, the gate costs one branch per record.
#[derive(Debug, Default)]
pub(crate) enum EngineGate {
    #[default]
    Open,
    Causal(Box<CausalGate>, Option<HoldEvents>),
}

/// Tracks which records the causal gate holds and releases, for the observer.
#[derive(Debug, Default)]
pub(crate) struct HoldEvents {
    held_keys: HashMap<(PartitionSlot, Offset), Option<Vec<u8>>>,
    pending_events: Vec<HoldEvent>,
}

/// The gate started to hold a record until its causes are processed, or released it.
#[derive(Debug)]
pub(crate) struct HoldEvent {
    pub(crate) slot: PartitionSlot,
    pub(crate) offset: Offset,
    pub(crate) key: Option<Vec<u8>>,
    pub(crate) is_released: bool,
}

impl HoldEvents {
    fn record_held(&mut self, slot: PartitionSlot, offset: Offset, key: Option<&[u8]>) {
        if self.held_keys.contains_key(&(slot, offset)) {
            return;
        }
        let key = key.map(<[u8]>::to_vec);
        self.held_keys.insert((slot, offset), key.clone());
        self.pending_events.push(HoldEvent {
            slot,
            offset,
            key,
            is_released: false,
        });
    }

    fn record_released(&mut self, slot: PartitionSlot, offset: Offset) {
        if let Some(key) = self.held_keys.remove(&(slot, offset)) {
            self.pending_events.push(HoldEvent {
                slot,
                offset,
                key,
                is_released: true,
            });
        }
    }
}

impl EngineGate {
    /// Creates a causal gate. If `observed`, it records hold and release events.
    pub(crate) fn causal(gate: CausalGate, observed: bool) -> Self {
        let events = observed.then(HoldEvents::default);
        Self::Causal(Box::new(gate), events)
    }

    pub(crate) fn as_causal(&self) -> Option<&CausalGate> {
        match self {
            Self::Open => None,
            Self::Causal(gate, _) => Some(gate),
        }
    }

    pub(crate) fn as_causal_mut(&mut self) -> Option<&mut CausalGate> {
        match self {
            Self::Open => None,
            Self::Causal(gate, _) => Some(gate),
        }
    }

    /// Takes the pending hold and release events.
    pub(crate) fn take_hold_events(&mut self) -> Vec<HoldEvent> {
        match self {
            Self::Causal(_, Some(events)) => std::mem::take(&mut events.pending_events),
            _ => Vec::new(),
        }
    }
}

impl CarriesCauses for Message {
    fn causes(&self) -> HeaderValue<'_> {
        let Some(headers) = self.raw_headers() else {
            return Err(CausesError::HeadersUnreadable);
        };
        find_value(headers)
    }

    fn lineage(&self) -> LineageValue<'_> {
        Lineage::find_value(self.raw_headers().into_iter().flatten())
    }
}

impl Gate<Message> for EngineGate {
    #[inline]
    fn admit(
        &mut self,
        slot: PartitionSlot,
        offset: Offset,
        payload: &mut Message,
        is_complete: IsComplete<'_>,
    ) -> Admission {
        match self {
            Self::Open => Admission::Ready,
            Self::Causal(gate, events) => {
                let admission = gate.admit(slot, offset, payload, is_complete);
                if let (Admission::Held, Some(events)) = (admission, events) {
                    events.record_held(slot, offset, payload.key());
                }
                admission
            }
        }
    }

    fn would_hold(
        &mut self,
        slot: PartitionSlot,
        offset: Offset,
        payload: &Message,
        is_complete: IsComplete<'_>,
    ) -> bool {
        self.as_causal_mut()
            .is_some_and(|gate| gate.would_hold(slot, offset, payload, is_complete))
    }

    fn readmit(
        &mut self,
        slot: PartitionSlot,
        offset: Offset,
        payload: &Message,
        is_complete: IsComplete<'_>,
    ) -> Admission {
        let Self::Causal(gate, events) = self else {
            return Admission::Ready;
        };
        let admission = gate.readmit(slot, offset, payload, is_complete);
        if let (Admission::Held, Some(events)) = (admission, events) {
            events.record_held(slot, offset, payload.key());
        }
        admission
    }

    #[inline]
    fn read_below(&mut self, slot: PartitionSlot, next: Offset) {
        if let Self::Causal(gate, _) = self {
            Gate::<Message>::read_below(&mut **gate, slot, next);
        }
    }

    #[inline]
    fn recheck(&mut self, is_complete: IsComplete<'_>) {
        if let Self::Causal(gate, _) = self {
            Gate::<Message>::recheck(&mut **gate, is_complete);
        }
    }

    #[inline]
    fn exact_waits(&self) -> usize {
        self.as_causal().map_or(0, Gate::<Message>::exact_waits)
    }

    #[inline]
    fn learn(&mut self, slot: PartitionSlot, offset: Offset, payload: &Message) {
        if let Self::Causal(gate, _) = self {
            gate.learn(slot, offset, payload);
        }
    }

    #[inline]
    fn begun(&mut self, slot: PartitionSlot, base: Offset, restored: &Restored) {
        if let Self::Causal(gate, _) = self {
            Gate::<Message>::begun(&mut **gate, slot, base, restored);
        }
    }

    #[inline]
    fn ended(&mut self, slot: PartitionSlot) {
        if let Self::Causal(gate, _) = self {
            Gate::<Message>::ended(&mut **gate, slot);
        }
        if let Self::Causal(_, Some(events)) = self {
            events.held_keys.retain(|(held, _), _| *held != slot);
        }
    }

    #[inline]
    fn slot_freed(&mut self, slot: PartitionSlot) {
        if let Self::Causal(gate, _) = self {
            Gate::<Message>::slot_freed(&mut **gate, slot);
        }
    }

    #[inline]
    fn started(&mut self, slot: PartitionSlot, offset: Offset) {
        if let Self::Causal(gate, _) = self {
            Gate::<Message>::started(&mut **gate, slot, offset);
        }
    }

    #[inline]
    fn completed(&mut self, slot: PartitionSlot, offset: Offset) {
        if let Self::Causal(gate, _) = self {
            Gate::<Message>::completed(&mut **gate, slot, offset);
        }
    }

    #[inline]
    fn settled(&mut self, slot: PartitionSlot, base: Offset) {
        if let Self::Causal(gate, _) = self {
            Gate::<Message>::settled(&mut **gate, slot, base);
        }
    }

    #[inline]
    fn committed(&mut self, slot: PartitionSlot, base: Offset) {
        if let Self::Causal(gate, _) = self {
            Gate::<Message>::committed(&mut **gate, slot, base);
        }
    }

    #[inline]
    fn next_freed(&mut self) -> Option<(PartitionSlot, Offset)> {
        match self {
            Self::Open => None,
            Self::Causal(gate, events) => {
                let freed = Gate::<Message>::next_freed(&mut **gate)?;
                if let Some(events) = events {
                    events.record_released(freed.0, freed.1);
                }
                Some(freed)
            }
        }
    }

    /// A member without causal delivery may find a shard too.
    fn is_shard(&self, rider: &Rider) -> bool {
        sections_of(rider).shard.is_some()
    }

    #[inline]
    fn keeps_cut(&self) -> bool {
        matches!(self, Self::Causal(..))
    }

    #[inline]
    fn rider(&mut self, slot: PartitionSlot) -> Option<Vec<u8>> {
        match self {
            Self::Open => None,
            Self::Causal(gate, _) => Gate::<Message>::rider(&mut **gate, slot),
        }
    }

    #[inline]
    fn riders_fit(&mut self, capacity: usize) -> bool {
        match self {
            Self::Open => true,
            Self::Causal(gate, _) => Gate::<Message>::riders_fit(&mut **gate, capacity),
        }
    }

    #[inline]
    fn rider_chars(&self, slot: PartitionSlot) -> usize {
        match self {
            Self::Open => 0,
            Self::Causal(gate, _) => Gate::<Message>::rider_chars(&**gate, slot),
        }
    }

    #[inline]
    fn next_grown_rider(&mut self) -> Option<PartitionSlot> {
        Gate::<Message>::next_grown_rider(self.as_causal_mut()?)
    }

    #[inline]
    fn owes_rider(&self, slot: PartitionSlot) -> bool {
        match self {
            Self::Open => false,
            Self::Causal(gate, _) => Gate::<Message>::owes_rider(&**gate, slot),
        }
    }

    #[inline]
    fn take_news(&mut self) -> bool {
        match self {
            Self::Open => false,
            Self::Causal(gate, _) => Gate::<Message>::take_news(&mut **gate),
        }
    }

    #[inline]
    fn rider_answered(&mut self, slot: PartitionSlot, is_stored: bool) {
        if let Self::Causal(gate, _) = self {
            Gate::<Message>::rider_answered(&mut **gate, slot, is_stored);
        }
    }
}
