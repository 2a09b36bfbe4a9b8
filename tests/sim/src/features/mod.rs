//! The simulation of all features together. Each seed draws a combination of key isolation, tenants, circuit breaker, lease, rate
//! and start limits, overload control, shedding, batches, sequences, transactions, pipelined outputs, the ledger and the gate. It runs two or three
//! partitions under crashes, rebalances, lost commits, rejected transactions, retention, compaction, truncation and hash
//! collisions.
//!
//! The main simulation mirrors the core's buffers and maps exactly, which would mean a second implementation of deferral.
//! Here a judge knows records only by identity, and shares no state with the member.
//!
//! A run has three phases: random faults; no faults, except that some keys fail forever; and the recovery of those keys.
//! With a ledger there is one more, in which records crash the member.

mod commits;
mod crashes;
mod fairness;
mod gate;
mod group;
mod judge;
mod log;
mod member;
mod overload;
mod reads;
mod scenario;
mod steps;
mod waits;
mod work;
mod world;
mod writes;

use std::ops::Range;

use self::world::World;
use crate::driver::{Simulation, Summary, Violation};

crate::events! {
    Deferred: "a commit had key offsets",
    DeferredByPolicy: "the policy deferred a key",
    AtKeyLimit: "a partition had the max number of deferred keys",
    Rejoined: "the last deferred key rejoined",
    Restored: "key offsets were restored",
    RestoredWithHoles: "key offsets were restored beside holes",
    RestoredUnordered: "a member without ordering restored key offsets",
    Read: "a catch-up read was delivered",
    ReadLate: "a catch-up read arrived after its assignment",
    Rejected: "a transaction was rejected while keys were deferred",
    CoveredInPart: "a transaction left out staged records while keys were deferred",
    Truncated: "a commit with key offsets was clipped at a truncation",
    Deleted: "retention overtook a deferred key",
    Isolated: "healthy keys finished beside failing ones, with a full buffer of those in the log",
    DeferredUnderBreaker: "the policy deferred a key while the circuit breaker was open",
    LeaseExpired: "the lease expired while records were at workers",
    RateLimited: "a rate limit delayed a partition with deferred keys",
    Released: "the gate released a record",
    HoldEnded: "an operator retried a record on hold",
    Shed: "a record was shed",
    SuspectWaited: "a suspect waited for the bulkhead",
    TenantOutage: "a tenant's circuit breaker was open",
    BatchRejected: "a batch was rejected as a whole",
    BatchFailed: "a batch failed as a whole",
    PartWaited: "a part of a split batch waited for its turn",
    OutputDropped: "an output was dropped behind a rejected one of its lane",
    OutputElsewhere: "an output was in flight to another partition behind a rejected one of its lane",
    CrashSuspect: "a record was suspected of crashing the dependency",
    RanAlone: "a record of a crashed wave ran alone",
    Blamed: "a record was blamed for crashes",
    AttemptsRestored: "a record started with attempts from a ledger",
    Overtaken: "another lane started while one was ready",
}

/// The simulation of all features.
#[derive(Clone, Copy, Debug)]
pub struct FeatureSim;

impl Simulation for FeatureSim {
    type Event = Event;
    const PACKAGE: &'static str = "keyway-sim --bin keyway-feature-sim";
    const DEFAULT_STEPS: usize = 2_000;
    const DEFAULT_SEEDS: Range<u64> = 0..1_000;

    fn simulate(seed: u64, steps: usize, trace: bool) -> Result<Summary<Event>, Violation> {
        World::new(seed, trace).simulate(steps)
    }
}
