//! A snapshot of the tenants, summed up from their lanes.

use std::cmp::Reverse;
use std::collections::BTreeMap;

use super::lane_snapshot::LaneScanner;
use crate::base::{RouteId, TenantHealth, TenantStatus, Timestamp};
use crate::resilience::TenantId;
use crate::state::lanes::Lane;
use crate::state::lanes::failures::Failure;
use crate::state::partition::Phase;

/// The max number of tenants in trouble that are listed, and of the largest healthy ones.
const MAX_LISTED: (usize, usize) = (20, 5);

/// The min number of records of a healthy tenant that is listed. Smaller ones come and go between two snapshots.
const MIN_LISTED_RECORDS: u64 = 10;

/// The sums of one tenant's lanes.
struct Sums<'a, P> {
    /// A payload, for the tenant's name.
    payload: Option<&'a P>,
    records: u64,
    lanes: usize,
    deferred_lanes: usize,
    failures: Vec<&'a Failure>,
}

impl<'a, P> LaneScanner<'a, P> {
    /// Returns the tenants in trouble, the worst first, and then the largest of the others.
    pub(crate) fn tenants(&self, now: Timestamp) -> Vec<TenantStatus> {
        if self.routes.iter().all(|route| route.tenants.is_none()) {
            return Vec::new();
        }
        let mut all = BTreeMap::new();
        for (_, lane) in self.lanes.with_records() {
            self.add_lane(lane, &mut all);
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
            let health = own.unwrap_or(match sums.failures.is_empty() {
                true => TenantHealth::Healthy,
                false => TenantHealth::Failing,
            });
            (health != TenantHealth::Healthy || sums.records >= MIN_LISTED_RECORDS).then_some((
                health,
                Reverse(sums.records),
                route,
                tenant,
            ))
        });
        let mut ranked = Vec::from_iter(ranked);
        ranked.sort_unstable();
        let (troubled, healthy) =
            ranked.split_at(ranked.partition_point(|its| its.0 != TenantHealth::Healthy));
        let listed = troubled.iter().take(MAX_LISTED.0);
        listed
            .chain(healthy.iter().take(MAX_LISTED.1))
            .map(|&(health, _, route, tenant)| {
                self.status(route, tenant, health, &all[&(route, tenant)])
            })
            .collect()
    }

    fn add_lane(&self, lane: &'a Lane<P>, all: &mut BTreeMap<(RouteId, TenantId), Sums<'a, P>>) {
        let partition = &self.partitions[lane.slot.index()];
        let Some(tenant) = lane.tenant.filter(|_| partition.phase == Phase::Assigned) else {
            return;
        };
        let sums = all.entry((partition.route, tenant)).or_insert(Sums {
            payload: None,
            records: 0,
            lanes: 0,
            deferred_lanes: 0,
            failures: Vec::new(),
        });
        let first = lane.waiting.front().map(|its| &its.task.payload);
        sums.payload = sums.payload.or(first);
        sums.records += self.records_behind_first(lane) as u64 + 1;
        sums.lanes += 1;
        sums.deferred_lanes += usize::from(partition.deferred.contains(lane.id));
        sums.failures.extend(partition.first_failure(lane));
    }

    fn status(
        &self,
        route: RouteId,
        tenant: TenantId,
        health: TenantHealth,
        sums: &Sums<'_, P>,
    ) -> TenantStatus {
        let tenants = self.routes[route.index()].tenants.as_ref();
        let name = sums.payload.and_then(|payload| tenants?.name_of(payload));
        let failures = sums.failures.iter();
        let newest = failures.clone().max_by_key(|its| its.first_failed_at);
        TenantStatus {
            route,
            hash: tenant.hash(),
            name: name.map(<[u8]>::to_vec),
            health,
            records: sums.records,
            lanes: sums.lanes,
            deferred_lanes: sums.deferred_lanes,
            failing_lanes: sums.failures.len(),
            failing_since: failures.map(|its| its.first_failed_at).min(),
            error: newest.and_then(|its| its.error.clone()),
        }
    }
}
