//! Buffer accounting: the capacity that records use until they are complete, and each partition's limit.
//!
//! ```text
//!   0 ................... 3/5 ................ 4/5 ................. 5/5    total of all partitions
//!   shared                 | shared, above the  | divided equally among
//!                          | high watermark     | the partitions
//! ```
//!
//! A partition is paused at its own limit, or when it holds three times the free capacity of the shared part. It is never
//! paused below its share of the last fifth. So stalled partitions, however many, leave capacity for the others.
//! Partitions with similar load fill the buffers together before any is paused, because a pause discards prefetched
//! records.
//!
//! While most records wait for their causal dependencies, each partition gets an equal part of the first three fifths
//! instead. Otherwise the partitions that are ahead would fill the buffers and leave no capacity for those
//! dependencies.
//!
//! Staged records that are on [loan] count against none of these limits.

use super::loan;
use super::watermarks::{FlowState, Level};
use crate::base::{Arrival, BatchConfig, BufferConfig, Mutant, mutated};

/// The denominator of `PAUSE_FIFTHS` and `SHARED_FIFTHS`.
const FIFTHS: usize = 5;

/// The fill level, in fifths, at which fetching pauses.
const PAUSE_FIFTHS: usize = 3;

/// The same as a level.
pub(crate) const HIGH_WATERMARK: Level = PAUSE_FIFTHS as Level / FIFTHS as Level;

/// The size of the part of the buffers that all partitions share, in fifths. The rest is divided equally among them.
const SHARED_FIFTHS: usize = 4;

/// A partition may buffer this multiple of the free shared capacity. With 3, only its own limit of half the buffers pauses a
/// partition before fetching pauses for all. One compressed fetch of small records may take two fifths, which 2 would pause.
const FREE_CAPACITY_MULTIPLIER: usize = 3;

/// A paused partition is resumed when it is down to this part of its limits.
pub(crate) const RESUME_DIVISOR: usize = 4;

/// A limit is nearly reached if less than this part of it is free.
const NEARLY_FULL_DIVISOR: usize = 16;

/// The count and bytes of received, incomplete records. Only [`Buffers`] changes these totals.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Buffered {
    records: usize,
    bytes: usize,
    /// The part of them that waits for a transaction, or is in one.
    staged: Capacity,
}

impl Buffered {
    pub(crate) fn records(self) -> usize {
        self.records
    }

    pub(crate) fn bytes(self) -> usize {
        self.bytes
    }

    fn remove(&mut self, bytes: u32) {
        self.records = self.records.saturating_sub(1);
        self.bytes = self.bytes.saturating_sub(bytes as usize);
    }
}

/// An amount of buffer capacity.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Capacity {
    pub(crate) records: usize,
    pub(crate) bytes: usize,
}

impl Capacity {
    pub(crate) const MAX: Self = Self {
        records: usize::MAX,
        bytes: usize::MAX,
    };

    /// Returns true if another record may be added. It may exceed the remaining bytes.
    #[inline]
    pub(crate) fn accepts(self) -> bool {
        self.records > 0 && self.bytes > 0
    }

    /// Returns true if this much fills a batch.
    #[inline]
    pub(crate) fn fills(self, batch: &BatchConfig) -> bool {
        self.records >= batch.max_records || self.bytes >= batch.max_bytes
    }

    /// Adds one record.
    #[inline]
    pub(crate) fn add(&mut self, bytes: u32) {
        self.records += 1;
        self.bytes += bytes as usize;
    }

    /// Subtracts one record.
    #[inline]
    pub(crate) fn take(&mut self, bytes: u32) {
        *self = self.minus(Self {
            records: 1,
            bytes: bytes as usize,
        });
    }

    #[inline]
    pub(crate) fn minus(self, other: Self) -> Self {
        Self {
            records: self.records.saturating_sub(other.records),
            bytes: self.bytes.saturating_sub(other.bytes),
        }
    }

    pub(crate) fn plus(self, other: Self) -> Self {
        Self {
            records: self.records + other.records,
            bytes: self.bytes + other.bytes,
        }
    }
}

/// The records of all partitions, and the state of back-pressure.
#[derive(Debug)]
pub(crate) struct Buffers {
    limits: BufferConfig,
    /// The number of assigned partitions, including those being revoked.
    assigned_partitions: usize,
    /// Records in the core or at workers, including those of ended assignments.
    totals: Buffered,
    /// What staged records may borrow.
    loan: Capacity,
    /// The bytes of the overdraft that outputs have borrowed.
    lent_to_outputs: usize,
    /// The number of records dispatched to workers.
    at_workers: usize,
    pub(crate) state: FlowState,
    /// What has left the buffers in that state.
    turnover: Buffered,
    /// True while most records wait for their causal dependencies.
    equal_shares: bool,
}

impl Buffers {
    pub(crate) fn new(limits: BufferConfig) -> Self {
        Self {
            limits,
            assigned_partitions: 0,
            totals: Buffered::default(),
            loan: loan::for_staged(&limits),
            lent_to_outputs: 0,
            at_workers: 0,
            state: FlowState::Filling { was_slow: false },
            turnover: Buffered::default(),
            equal_shares: false,
        }
    }

    pub(crate) fn begin_assignment(&mut self) {
        self.assigned_partitions += 1;
    }

    pub(crate) fn end_assignment(&mut self) {
        self.assigned_partitions -= 1;
    }

    /// Returns true if some partition is assigned, or being revoked.
    pub(crate) fn have_assignments(&self) -> bool {
        self.assigned_partitions > 0
    }

    /// Adds a record to its partition's total, `own`, and to the overall total.
    pub(crate) fn receive(&mut self, own: &mut Buffered, bytes: u32) {
        for sum in [own, &mut self.totals] {
            sum.records += 1;
            sum.bytes += bytes as usize;
        }
    }

    /// Releases `bytes` of a record that stays buffered.
    pub(crate) fn shrink(&mut self, own: &mut Buffered, bytes: u32) {
        own.bytes -= bytes as usize;
        self.totals.bytes -= bytes as usize;
    }

    /// Counts a buffered record as staged.
    #[inline]
    pub(crate) fn stage(&mut self, own: &mut Buffered, bytes: u32) {
        own.staged.add(bytes);
        self.totals.staged.add(bytes);
    }

    /// Undoes [`Buffers::stage`]. `own` is `None` if the record's assignment has ended.
    #[inline]
    pub(crate) fn unstage(&mut self, own: Option<&mut Buffered>, bytes: u32) {
        if let Some(own) = own {
            own.staged.take(bytes);
        }
        self.totals.staged.take(bytes);
    }

    pub(crate) fn set_lent_to_outputs(&mut self, bytes: usize) {
        self.lent_to_outputs = bytes;
    }

    /// Returns what counts against the limits: all that is not on loan.
    #[inline]
    fn charged(&self, of: Buffered) -> Capacity {
        let Buffered {
            records,
            bytes,
            staged,
        } = of;
        Capacity { records, bytes }.minus(loan::borrowed(staged, self.totals.staged, self.loan))
    }

    /// Removes a record of the current assignment.
    pub(crate) fn release_record(&mut self, own: &mut Buffered, bytes: u32) {
        own.remove(bytes);
        self.turnover.records = self.turnover.records.wrapping_add(1);
        self.turnover.bytes = self.turnover.bytes.wrapping_add(bytes as usize);
        self.totals.remove(bytes);
    }

    /// Removes a record of an ended assignment. The partition's own total was reset when the assignment ended.
    pub(crate) fn release_stale(&mut self, bytes: u32) {
        self.totals.remove(bytes);
    }

    /// Counts a record that is dispatched to a worker.
    pub(crate) fn record_dispatched(&mut self) {
        self.at_workers += 1;
    }

    /// Counts records that a worker has returned, finished or not.
    pub(crate) fn take_back(&mut self, records: usize) {
        self.at_workers -= records;
    }

    /// Returns the number of records at workers.
    pub(crate) fn at_workers(&self) -> usize {
        self.at_workers
    }

    /// Returns the totals of all partitions, including records of ended assignments.
    pub(crate) fn totals(&self) -> Buffered {
        self.totals
    }

    /// Switches to equal shares when more than half of the records wait for causal dependencies, and back when fewer
    /// than a quarter do.
    pub(crate) fn update_buffer_shares(&mut self, awaiting_causes: usize) {
        let limit = if self.equal_shares {
            self.totals.records / 4
        } else {
            self.totals.records / 2
        };
        self.equal_shares = awaiting_causes > limit;
    }

    /// Returns how many more records and bytes a partition may receive before it reaches its limit.
    fn free_capacity(&self, own: Buffered) -> (usize, usize) {
        let (own, all) = (self.charged(own), self.charged(self.totals));
        let free_capacity = |limit: usize, own: usize, total: usize, all: usize| {
            if self.equal_shares {
                return limit.min(self.equal_share_limit(total)).saturating_sub(own);
            }
            // Each received record also reduces the free capacity, so the partition reaches its limit after `x` more
            // records or bytes.
            let dynamic_limit =
                FREE_CAPACITY_MULTIPLIER * shared_capacity(total).saturating_sub(all);
            let x = dynamic_limit
                .saturating_sub(own)
                .div_ceil(FREE_CAPACITY_MULTIPLIER + 1);
            let share = self.guaranteed_capacity(total).saturating_sub(own);
            limit.saturating_sub(own).min(x.max(share))
        };
        let limits = &self.limits;
        (
            free_capacity(
                limits.partition_records,
                own.records,
                limits.total_records,
                all.records,
            ),
            free_capacity(
                limits.partition_bytes,
                own.bytes,
                limits.total_bytes,
                all.bytes,
            ),
        )
    }

    /// Returns how many records of the mean size to fetch. A poll stops at the pause threshold, since records beyond it would
    /// pause their partitions. In the reserve it takes half of the free bytes.
    pub(crate) fn max_records_to_fetch(&self) -> usize {
        let free = match self.bytes_until_full() {
            0 => {
                self.limits
                    .total_bytes
                    .saturating_sub(self.charged(self.totals).bytes)
                    / 2
            }
            bytes => bytes,
        };
        let mean = self.totals.bytes / self.totals.records.max(1);
        free.div_ceil(mean.max(1)).max(1)
    }

    /// Returns true if the partition has reached its record or byte limit.
    pub(crate) fn must_pause(&self, own: Buffered) -> bool {
        let (own, limit) = (self.charged(own), self.partition_limits());
        own.records >= limit.records || own.bytes >= limit.bytes
    }

    /// Returns true if the partition is down to a quarter of its limits. Resuming only then spreads the cost of
    /// refetching what the pause discarded over many records. The records of `deferred` keys are replenished, so
    /// they may take another quarter.
    pub(crate) fn may_resume(&self, own: Buffered, deferred: Capacity) -> bool {
        let (own, limit) = (self.charged(own), self.partition_limits());
        let is_low = |own: usize, deferred: usize, limit: usize| {
            own <= limit / RESUME_DIVISOR + deferred.min(limit / 4)
        };
        is_low(own.records, deferred.records, limit.records)
            && is_low(own.bytes, deferred.bytes, limit.bytes)
    }

    /// Returns true if the partition has half of its limit, or fetching pauses for all.
    pub(crate) fn is_half_full(&self, own: Buffered) -> bool {
        let (own, limit) = (self.charged(own), self.partition_limits());
        own.records >= limit.records / 2
            || own.bytes >= limit.bytes / 2
            || self.are_at_pause_threshold()
    }

    /// Returns what the deferred keys of one partition may use together, if this many partitions have some: a quarter.
    pub(crate) fn deferred_limit(&self, partitions: usize) -> Capacity {
        let quarter = |own: usize, total| own.min(pause_threshold(total) / partitions.max(1)) / 4;
        Capacity {
            records: quarter(self.limits.partition_records, self.limits.total_records),
            bytes: quarter(self.limits.partition_bytes, self.limits.total_bytes),
        }
    }

    pub(crate) fn limits(&self) -> &BufferConfig {
        &self.limits
    }

    /// Returns the current limits of one partition. An empty partition is always within them.
    fn partition_limits(&self) -> Capacity {
        let free = |total: usize, all: usize| {
            if self.equal_shares {
                self.equal_share_limit(total)
            } else {
                let dynamic_limit =
                    FREE_CAPACITY_MULTIPLIER * shared_capacity(total).saturating_sub(all);
                dynamic_limit.max(self.guaranteed_capacity(total)).max(1)
            }
        };
        let (limits, all) = (&self.limits, self.charged(self.totals));
        Capacity {
            records: limits
                .partition_records
                .min(free(limits.total_records, all.records)),
            bytes: limits
                .partition_bytes
                .min(free(limits.total_bytes, all.bytes)),
        }
    }

    /// Returns each partition's limit in equal-share mode.
    fn equal_share_limit(&self, total: usize) -> usize {
        (total / FIFTHS * PAUSE_FIFTHS / self.assigned_partitions.max(1)).max(1)
    }

    /// Returns the capacity guaranteed to each partition, however much the others hold.
    fn guaranteed_capacity(&self, total: usize) -> usize {
        (total - shared_capacity(total)) / self.assigned_partitions.max(1)
    }

    /// Returns true if the buffers have reached the pause threshold of three fifths. The rest is the reserve.
    pub(crate) fn are_at_pause_threshold(&self) -> bool {
        self.charged(self.totals).records >= pause_threshold(self.limits.total_records)
            || self.bytes_until_full() == 0
    }

    pub(crate) fn bytes_until_full(&self) -> usize {
        self.full_bytes()
            .saturating_sub(self.charged(self.totals).bytes)
    }

    /// Returns the pause threshold in bytes. A lone partition stays just below its own limit of half the buffers: pausing it would
    /// discard its prefetch, and let no other partition in.
    fn full_bytes(&self) -> usize {
        let half = self.limits.total_bytes / 2;
        match self.assigned_partitions {
            1 => (half - half / NEARLY_FULL_DIVISOR).max(1),
            _ => pause_threshold(self.limits.total_bytes),
        }
    }

    /// Returns true if the buffers are full, or only lack what was completed since the last poll.
    pub(crate) fn are_nearly_full(&self) -> bool {
        let is_near = self.bytes_until_full() < self.full_bytes() / NEARLY_FULL_DIVISOR;
        self.are_full() || (is_near && !self.state.is_draining())
    }

    /// Returns true if the buffers are at the pause threshold and the reserve capacity may not be used.
    pub(crate) fn are_full(&self) -> bool {
        (self.are_at_pause_threshold() && !self.state.is_draining()) || self.are_overdrawn()
    }

    /// Returns true if the buffers and the loan hold twice the buffers' limit. That takes many partitions, since each may have one record of any size.
    pub(crate) fn are_overdrawn(&self) -> bool {
        (self.totals.bytes + self.lent_to_outputs) / 2 >= self.limits.total_bytes
    }

    pub(crate) fn level(&self, of: Buffered) -> Level {
        self.level_of(self.charged(of))
    }

    /// Returns the level that another record of their mean size would add.
    pub(crate) fn level_per_record(&self, of: Buffered) -> Level {
        let Buffered { records, bytes, .. } = of;
        self.level_of(Capacity { records, bytes }) / records.max(1) as Level
    }

    fn level_of(&self, of: Capacity) -> Level {
        let part = |used: usize, total: usize| used as Level / total.max(1) as Level;
        part(of.records, self.limits.total_records).max(part(of.bytes, self.limits.total_bytes))
    }

    /// Returns what the buffers hold, as a fraction of the pause threshold.
    pub(crate) fn fill(&self) -> f64 {
        let all = self.charged(self.totals);
        let records = all.records as f64 / pause_threshold(self.limits.total_records) as f64;
        records.max(all.bytes as f64 / self.full_bytes() as f64)
    }

    /// Returns the level that partitions divide by their demands; `None` if each has a fixed limit instead.
    pub(crate) fn level_to_share(&self) -> Option<Level> {
        (self.assigned_partitions > 1 && !self.equal_shares).then_some(HIGH_WATERMARK)
    }

    /// Returns how often the buffered records were replaced in the current state. A lone partition keeps no other one waiting, so
    /// for it any progress is fast enough.
    pub(crate) fn turnover(&self) -> f64 {
        match self.assigned_partitions {
            1 if self.turnover.records > 0 => f64::INFINITY,
            _ => self.level(self.turnover) / HIGH_WATERMARK,
        }
    }

    pub(crate) fn enter(&mut self, state: FlowState) {
        if std::mem::replace(&mut self.state, state) != state {
            self.turnover = Buffered::default();
        }
    }

    /// Returns what a partition may receive before it reaches its buffer limit. An empty partition always accepts one
    /// record, however full the buffers are.
    pub(crate) fn capacity_for(&self, own: Buffered) -> Capacity {
        let (records, bytes) = self.free_capacity(own);
        let min = usize::from(own.records() == 0 && !mutated(Mutant::NoReservedPlace));
        Capacity {
            records: records.max(min),
            bytes: bytes.max(min),
        }
    }

    /// Returns how many of these records fit into [`Buffers::capacity_for`] the partition.
    pub(crate) fn count_fitting<P>(&self, own: Buffered, arrivals: &[Arrival<P>]) -> usize {
        let Capacity { records, mut bytes } = self.capacity_for(own);
        let mut admitted = 0;
        for arrival in arrivals.iter().take(records) {
            if bytes == 0 {
                break;
            }
            bytes = bytes.saturating_sub(arrival.bytes as usize);
            admitted += 1;
        }
        admitted
    }
}

/// Returns the fill level at which fetching pauses.
fn pause_threshold(total: usize) -> usize {
    (total / FIFTHS * PAUSE_FIFTHS).max(1)
}

/// Returns the capacity that all partitions share.
fn shared_capacity(total: usize) -> usize {
    total / FIFTHS * SHARED_FIFTHS
}
