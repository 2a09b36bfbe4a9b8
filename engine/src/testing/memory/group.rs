//! The client's side of a rebalance, with librdkafka's rules for events and their responses.

use crate::kafka::SourceEvent;

/// The call that a rebalance event needs.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Call {
    Assign,
    Unassign,
}

impl Call {
    fn needed_by(event: &SourceEvent) -> Option<Self> {
        match event {
            SourceEvent::Assign(_) => Some(Self::Assign),
            SourceEvent::Revoke(_) | SourceEvent::Lost(_) => Some(Self::Unassign),
            _ => None,
        }
    }
}

/// By default rebalances are cooperative, and each event waits for the response to the one before.
#[derive(Debug, Default)]
pub(crate) struct GroupState {
    pub(crate) is_eager: bool,
    /// Delivers events without waiting for responses, as librdkafka does after a metadata change.
    pub(crate) overlaps_events: bool,
    awaited: Option<Call>,
}

impl GroupState {
    /// Returns true while the latest event has no response.
    pub(crate) fn is_rebalancing(&self) -> bool {
        self.awaited.is_some()
    }

    pub(super) fn may_deliver(&self, event: &SourceEvent) -> bool {
        self.overlaps_events || !self.is_rebalancing() || Call::needed_by(event).is_none()
    }

    pub(super) fn on_delivered(&mut self, event: &SourceEvent) {
        self.awaited = Call::needed_by(event).or(self.awaited);
    }

    pub(super) fn on_call(&mut self, call: Call) {
        self.awaited.take_if(|awaited| *awaited == call);
    }
}
