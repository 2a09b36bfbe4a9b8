//! Outputs without a record, on their way from the application to the cluster.

use keyway_causal::StampError;

use super::Member;
use crate::cluster::Cluster;
use crate::hooks::SendError;
use crate::jobs::sends::SendJob;

impl<C: Cluster> Member<C> {
    /// Stamps and sends the outputs that have come. With causal delivery they wait for the first assignment, which brings the
    /// group's causes.
    pub(super) fn send_requested(&mut self) {
        if self.state.sends.is_empty() {
            return;
        }
        let gate = self.core.gate_mut().as_causal_mut();
        let stamp = gate.map(|gate| gate.stamp()).transpose();
        let may_come = !self.state.rebalancing.is_settled() || self.is_rebalancing();
        if matches!(stamp, Err(StampError::NotRead)) && may_come && !self.is_stopping() {
            return;
        }
        for request in self.state.sends.drain(..) {
            match stamp.clone() {
                Ok(stamp) => self.cluster.send_alone(SendJob { request, stamp }),
                Err(_) => request.answer(Err(SendError::NoCauses)),
            }
        }
    }
}
