//! Why records wait, as an operator sees it.

/// What keeps a record from completing, other than its own call.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum WaitReason {
    /// All workers are busy.
    Workers,
    /// An earlier record of the key is in a call.
    KeyOrder,
    /// The batch is filling up.
    Batch,
    /// The record is younger than the route's delay, or its handler has postponed it.
    Delay,
    /// A rate limit delays it.
    RateLimit,
    /// The dependency rejects calls or slows down, so the route or this key is throttled.
    Overload,
    /// Its key has failed slowly, and waits for the share of the workers that such keys get.
    Bulkhead,
    /// The first record of its key has failed.
    Retry,
    /// The first record of its key is on hold.
    OnHold,
    /// Something that the handler needs is unavailable.
    Dependency,
    /// The route's circuit breaker is open.
    CircuitBreaker,
    /// Its tenant's circuit breaker is open.
    TenantOutage,
    /// A record that may cause crashes runs alone, or records start in waves.
    CrashIsolation,
    /// The hole map is too long.
    HoleMap,
    /// The causal gate holds it.
    Causes,
    /// Another input of its merge may have an earlier record.
    Merge,
    /// Outputs, a dead letter or a transaction are not acknowledged yet.
    Writes,
    /// Its key is deferred, and it has not been read again yet.
    CatchUp,
    /// It has not been fetched. The core never counts this.
    Fetch,
    /// Its partition is paused or being prepared, the member is stopping, or the start limit is used up.
    Paused,
    /// The membership lease has expired.
    Lease,
    /// It is not fetched, because running records fill the buffers.
    Buffers,
}

impl WaitReason {
    /// All reasons, in the order of their declaration.
    pub const ALL: [Self; 22] = [
        Self::Workers,
        Self::KeyOrder,
        Self::Batch,
        Self::Delay,
        Self::RateLimit,
        Self::Overload,
        Self::Bulkhead,
        Self::Retry,
        Self::OnHold,
        Self::Dependency,
        Self::CircuitBreaker,
        Self::TenantOutage,
        Self::CrashIsolation,
        Self::HoleMap,
        Self::Causes,
        Self::Merge,
        Self::Writes,
        Self::CatchUp,
        Self::Fetch,
        Self::Paused,
        Self::Lease,
        Self::Buffers,
    ];

    /// Returns false for a wait that the application has asked for.
    pub fn is_due(self) -> bool {
        !matches!(self, Self::Batch | Self::Delay)
    }
}

/// The number of waiting records for each reason.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Waits([u64; WaitReason::ALL.len()]);

impl Waits {
    /// Counts more records.
    pub fn add(&mut self, reason: WaitReason, records: u64) {
        self.0[reason as usize] = self.of(reason).saturating_add(records);
    }

    /// Returns the number of records that wait for this reason.
    pub fn of(&self, reason: WaitReason) -> u64 {
        self.0[reason as usize]
    }

    /// Returns the reasons for which records wait, each with their number.
    pub fn iter(&self) -> impl Iterator<Item = (WaitReason, u64)> {
        WaitReason::ALL
            .into_iter()
            .zip(self.0)
            .filter(|(_, records)| *records > 0)
    }

    /// Returns the number of waiting records that are due.
    pub fn due(&self) -> u64 {
        self.iter()
            .filter(|(reason, _)| reason.is_due())
            .map(|(_, records)| records)
            .sum()
    }

    /// Returns the reason for which the most due records wait.
    pub fn largest_due(&self) -> Option<WaitReason> {
        let due = self.iter().filter(|(reason, _)| reason.is_due());
        due.max_by_key(|(_, records)| *records)
            .map(|(reason, _)| reason)
    }
}
