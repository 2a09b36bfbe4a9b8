//! A snapshot of the tenants, summed up from their lanes.

use std::cmp::Reverse;
use std::collections::HashMap;

use foldhash::fast::RandomState;

use super::lane_snapshot::LaneScanner;
use crate::base::{LaneIndex, RouteId, TenantHealth, TenantStatus, Timestamp};
use crate::resilience::TenantId;
use crate::state::lanes::Lane;

/// The max number of tenants in trouble that are listed, and of the largest healthy ones.
const MAX_LISTED: (usize, usize) = (20, 5);

/// The min number of records of a healthy tenant that is listed. Smaller ones come and go between two snapshots.
const MIN_LISTED_RECORDS: u64 = 10;

/// What a scan has found of each tenant so far.
pub(super) type TenantSums = HashMap<(RouteId, TenantId), Sums, RandomState>;

/// The sums of one tenant's lanes.
#[derive(Debug, Default)]
pub(super) struct Sums {
    /// A lane with a waiting record, for the tenant's name.
    named_by: Option<LaneIndex>,
    records: u64,
    lanes: usize,
    deferred_lanes: usize,
    failing: Vec<LaneIndex>,
}

impl<P> LaneScanner<'_, P> {
    /// Returns the tenants in trouble, the worst first, and then the largest of the others.
    pub(super) fn tenants(&self, mut all: TenantSums, now: Timestamp) -> Vec<TenantStatus> {
        if all.is_empty() {
            return Vec::new();
        }
        for partition in self.partitions {
            // Until its next read, a deferred lane may have no record in memory.
            let keys = partition.deferred.iter();
            for key in keys.filter(|key| self.lanes.find(key.lane).is_none()) {
                if let Some(sums) = all.get_mut(&(partition.route, TenantId::of_hash(key.hash))) {
                    sums.records += key.unread_records();
                    sums.lanes += 1;
                    sums.deferred_lanes += 1;
                }
            }
        }
        let ranked = all.iter().filter_map(|(&(route, tenant), sums)| {
            let resilience = &self.routes[route.index()].resilience;
            let own = resilience.tenant_health(tenant, now);
            let health = own.unwrap_or(if sums.failing.is_empty() {
                TenantHealth::Healthy
            } else {
                TenantHealth::Failing
            });
            (health != TenantHealth::Healthy || sums.records >= MIN_LISTED_RECORDS).then_some((
                health,
                Reverse(sums.records),
                route,
                tenant,
            ))
        });
        let (healthy, troubled): (Vec<_>, _) =
            ranked.partition(|tenant| tenant.0 == TenantHealth::Healthy);
        let listed =
            [(troubled, MAX_LISTED.0), (healthy, MAX_LISTED.1)].map(|(mut ranked, max)| {
                if ranked.len() > max {
                    ranked.select_nth_unstable(max);
                    ranked.truncate(max);
                }
                ranked.sort_unstable();
                ranked
            });
        let listed = listed.into_iter().flatten();
        listed
            .map(|(health, _, route, tenant)| {
                self.status(route, tenant, health, &all[&(route, tenant)])
            })
            .collect()
    }

    pub(super) fn add_to_tenant(&self, index: LaneIndex, lane: &Lane<P>, all: &mut TenantSums) {
        let Some(tenant) = lane.tenant else {
            return;
        };
        let partition = &self.partitions[lane.slot.index()];
        let sums = all.entry((partition.route, tenant)).or_default();
        if !lane.waiting.is_empty() {
            sums.named_by = Some(index);
        }
        sums.records += self.records_behind_first(lane) as u64 + 1;
        sums.lanes += 1;
        sums.deferred_lanes += usize::from(partition.deferred.contains(lane.id));
        sums.failing
            .extend(partition.first_failure(lane).map(|_| index));
    }

    fn status(
        &self,
        route: RouteId,
        tenant: TenantId,
        health: TenantHealth,
        sums: &Sums,
    ) -> TenantStatus {
        // Since its slice of the scan, a lane may have gone to another tenant.
        let own = |index: &LaneIndex| {
            Some(self.lanes.get(*index)).filter(|lane| lane.tenant == Some(tenant))
        };
        let tenants = self.routes[route.index()].tenants.as_ref();
        let named_by = sums.named_by.as_ref().and_then(own);
        let name = named_by.and_then(|lane| tenants?.name_of(&lane.waiting.front()?.task.payload));
        let failing = sums.failing.iter().filter_map(own);
        let failures =
            failing.filter_map(|lane| self.partitions[lane.slot.index()].first_failure(lane));
        let newest = failures
            .clone()
            .max_by_key(|failure| failure.first_failed_at);
        TenantStatus {
            route,
            hash: tenant.hash(),
            name: name.map(<[u8]>::to_vec),
            health,
            records: sums.records,
            lanes: sums.lanes,
            deferred_lanes: sums.deferred_lanes,
            failing_lanes: sums.failing.len(),
            failing_since: failures.map(|failure| failure.first_failed_at).min(),
            error: newest.and_then(|failure| failure.error.clone()),
        }
    }
}
