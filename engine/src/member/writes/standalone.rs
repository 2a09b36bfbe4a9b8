//! Outputs that the application sends without an input record.

use keyway_causal::StampError;

use super::Writes;
use crate::api::hooks::{SendError, SendRequest};
use crate::cluster::Cluster;
use crate::cluster::jobs::writes::SendJob;
use crate::member::context::Context;
use crate::member::gate::EngineCore;

impl Writes {
    /// Queues outputs that the application sends without an input record.
    pub(crate) fn queue_standalone(&mut self, cx: &Context, mut request: SendRequest) {
        if let Some(stamping) = cx.shared.stamping() {
            stamping.stamp_standalone(&mut request.outputs);
        }
        self.standalone.push(request);
    }

    /// Adds the causal header to the queued standalone outputs, and sends them. With causal delivery, the group's
    /// causes are known only after the first assignment, so the outputs stay queued while `expects_assignment` is true.
    pub(crate) fn send_standalone(
        &mut self,
        core: &mut EngineCore,
        cluster: &mut impl Cluster,
        expects_assignment: bool,
    ) {
        if self.standalone.is_empty() {
            return;
        }
        let gate = core.gate_mut().as_causal_mut();
        let stamp = gate.map(|gate| gate.stamp()).transpose();
        if matches!(stamp, Err(StampError::NotRead)) && expects_assignment {
            return;
        }
        for request in self.standalone.drain(..) {
            match stamp.clone() {
                Ok(stamp) => cluster.send_standalone(SendJob { request, stamp }),
                Err(_) => request.set_result(Err(SendError::NoCauses)),
            }
        }
    }
}
