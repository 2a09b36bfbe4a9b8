//! Checks the breakdown of waiting records against the scenario: none is missing, and no reason is made up.

use std::collections::BTreeSet;

use keyway_core::{LimitReason, WaitReason};

use super::world::World;
use crate::driver::{Check, ensure};

impl World {
    /// `is_stalled` means that no step is enabled, so that only time can let a record start.
    pub(super) fn check_waits(&self, is_stalled: bool) -> Check {
        let core = &self.member.core;
        let (status, lane_snapshot) = (
            core.status(),
            core.lane_snapshot(&BTreeSet::new(), 0, self.now),
        );
        let limit_reason = status.routes[0].limit_reason;
        for part in status.partitions.iter().filter(|part| !part.revoking) {
            let waits = lane_snapshot.partitions[part.slot.index()].waits;
            let counted: u64 = waits.iter().map(|(_, records)| records).sum();
            let unread = part.deferred.as_ref().map_or(0, |keys| keys.unread);
            // The records of a transaction in flight are in no partition's list.
            let in_transaction = if self.member.request.is_some() {
                status.staged as u64
            } else {
                0
            };
            let waiting = part.buffered.saturating_sub(part.running) as u64 + unread;
            ensure(counted + in_transaction >= waiting, "wait reasons", || {
                format!("{waits:?} misses records of {part:?}")
            })?;
            let wrong = waits
                .iter()
                .find(|(reason, _)| !self.may_wait_for(*reason, limit_reason, is_stalled));
            ensure(wrong.is_none(), "wait reasons", || {
                format!("nothing causes {wrong:?} in {status:?}")
            })?;
        }
        Ok(())
    }

    fn may_wait_for(
        &self,
        reason: WaitReason,
        limit_reason: LimitReason,
        is_stalled: bool,
    ) -> bool {
        let (scenario, route) = (&self.scenario, &self.scenario.core.routes[0]);
        match reason {
            // No call runs while no step is enabled.
            WaitReason::Workers | WaitReason::KeyOrder => !is_stalled,
            WaitReason::Batch => route.batch.is_some(),
            WaitReason::Delay | WaitReason::Dependency => scenario.overload.is_some(),
            // Slow failures lower the concurrency limit without any pushback.
            WaitReason::Overload => {
                scenario.overload.is_some() || limit_reason == LimitReason::Timeouts
            }
            WaitReason::RateLimit => scenario.rate_limits.is_set(),
            WaitReason::CircuitBreaker => route.circuit.is_some(),
            WaitReason::TenantOutage => scenario.tenants > 0,
            WaitReason::Causes => !self.member.core.gate().held.is_empty(),
            WaitReason::Lease => self.member.leases.is_membership_expired(),
            WaitReason::Merge | WaitReason::Fetch | WaitReason::Buffers => false,
            // Every scenario has these mechanisms.
            WaitReason::Bulkhead
            | WaitReason::Retry
            | WaitReason::OnHold
            | WaitReason::CrashIsolation
            | WaitReason::HoleMap
            | WaitReason::Writes
            | WaitReason::CatchUp
            | WaitReason::Paused => true,
        }
    }
}
