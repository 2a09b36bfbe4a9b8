//! Scans the lanes once for a status. Each lane is added to its partition's snapshot, waits and counts, and to its
//! tenant.
//!
//! A backlog of many tenants has a lane for nearly each record, and workers idle while the member scans. So a large table is
//! scanned one [slice](crate::state::lanes::LaneTable::next_slice) per status, which meanwhile repeats the previous result.

use super::lane_snapshot::{LaneScanner, LaneSnapshot, LaneSums};
use super::status::LaneCounts;
use super::tenant_snapshot::TenantSums;
use super::wait_snapshot::WaitScanner;
use crate::base::{Epoch, LaneIndex, Timestamp};
use crate::state::lanes::{Lane, MAX_SCANNED_LANES};
use crate::state::partition::Phase;

/// A scan of the lanes that continues from one status to the next.
#[derive(Debug, Default)]
pub struct LaneScan {
    cursor: usize,
    /// What the slices before the cursor have found.
    sums: Option<Sums>,
    /// The assignments that `sums` and `previous` belong to.
    assignments: Vec<(Epoch, Phase)>,
    previous: (LaneSnapshot, LaneCounts),
}

#[derive(Debug)]
struct Sums {
    lanes: LaneSums,
    tenants: TenantSums,
    counts: LaneCounts,
    /// For each partition, the records of its lanes that are left in the log.
    in_log: Vec<u64>,
}

impl Sums {
    fn new(partitions: usize) -> Self {
        Self {
            lanes: LaneSums::new(partitions),
            tenants: TenantSums::default(),
            counts: LaneCounts::new(partitions),
            in_log: vec![0; partitions],
        }
    }
}

/// Read-only handler that scans the lanes.
pub(crate) struct Scanner<'a, P> {
    pub(crate) lanes: LaneScanner<'a, P>,
    pub(crate) waits: WaitScanner<'a, P>,
}

impl<'a, P> Scanner<'a, P> {
    /// Scans all lanes at once.
    pub(crate) fn scan_all(&self, now: Timestamp) -> (LaneSnapshot, LaneCounts) {
        let mut sums = Sums::new(self.lanes.partitions.len());
        self.add(self.lanes.lanes.with_records(), &mut sums);
        self.finish(sums, now)
    }

    /// Scans the next slice, and returns the result of the last complete scan. After a rebalance it scans all lanes, since no
    /// earlier result fits the partitions.
    pub(crate) fn scan_slice(
        &self,
        scan: &mut LaneScan,
        now: Timestamp,
    ) -> (LaneSnapshot, LaneCounts) {
        let LaneScanner {
            lanes, partitions, ..
        } = self.lanes;
        let assignments = || {
            partitions
                .iter()
                .map(|partition| (partition.epoch, partition.phase))
        };
        if lanes.len() <= MAX_SCANNED_LANES || !assignments().eq(scan.assignments.iter().copied()) {
            *scan = LaneScan {
                assignments: assignments().collect(),
                previous: self.scan_all(now),
                ..LaneScan::default()
            };
        } else {
            let mut sums = scan
                .sums
                .take()
                .unwrap_or_else(|| Sums::new(partitions.len()));
            self.add(lanes.next_slice(&mut scan.cursor), &mut sums);
            match scan.cursor {
                0 => scan.previous = self.finish(sums, now),
                _ => scan.sums = Some(sums),
            }
        }
        scan.previous.clone()
    }

    fn add(&self, lanes: impl Iterator<Item = (LaneIndex, &'a Lane<P>)>, sums: &mut Sums) {
        let turns = self.waits.turns();
        self.lanes.add_hung_workers(&mut sums.lanes);
        for (index, lane) in lanes {
            let slot = lane.slot.index();
            let partition = &self.lanes.partitions[slot];
            sums.counts.add(lane, partition);
            self.lanes.add_lane(index, lane, &mut sums.lanes);
            if partition.phase == Phase::Assigned {
                let found = &mut sums.lanes.lane_snapshot.partitions[slot];
                sums.in_log[slot] += self.waits.add_lane(lane, turns[slot], found);
                self.lanes.add_to_tenant(index, lane, &mut sums.tenants);
            }
        }
    }

    fn finish(&self, sums: Sums, now: Timestamp) -> (LaneSnapshot, LaneCounts) {
        let mut lane_snapshot = self.lanes.finish(sums.lanes, now);
        lane_snapshot.tenants = self.lanes.tenants(sums.tenants, now);
        self.waits
            .add_partitions(&sums.in_log, &mut lane_snapshot.partitions);
        (lane_snapshot, sums.counts)
    }
}
