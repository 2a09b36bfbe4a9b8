//! The simulated member: the real core, configured as the scenario says, and its work in flight.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use keyway_core::{
    AttemptError, CatchUp, Config, Core, DeadLetter, Epoch, ErrorKind, KeyDeferral, LaneIndex,
    LaneNames, Leases, LedgerSetup, PartitionSlot, PayloadAccessors, Pipelining, RouteSettings,
    Shape, Timestamp,
};
use keyway_offsets::Offset;

use super::commits::Request;
use super::fairness::Fairness;
use super::gate::MarkGate;
use super::log::Record;
use super::scenario::{Kind, Scenario};
use super::world::ROUTE;
use super::writes::Send;
use crate::pool::Pool;
use crate::rate_limiter::{FixedRateLimiter, Permits};
use crate::runner::Runner;

/// One process, from its start to its crash.
pub(super) struct Member {
    pub(super) kind: Kind,
    /// What the ledgers call this process.
    pub(super) process: u32,
    pub(super) core: Core<Record, MarkGate>,
    pub(super) leases: Arc<Leases>,
    pub(super) names: LaneNames,
    pub(super) runners: Vec<Runner<Record>>,
    pub(super) pool: Pool<Record>,
    pub(super) sends: Vec<Send>,
    /// The lanes whose new sends the writer drops.
    pub(super) rejected_lanes: BTreeSet<LaneIndex>,
    /// True once a lane has continued behind its outputs, so that every success keeps its payload.
    pub(super) has_run_ahead: bool,
    pub(super) dead_letters: Vec<DeadLetter<Record>>,
    pub(super) request: Option<Request>,
    /// The catch-up read in flight, with the assignment that requested it.
    pub(super) read: Option<(Epoch, CatchUp<Record>)>,
    /// The current assignment of each partition.
    pub(super) assignments: Vec<Assignment>,
    pub(super) permits: Permits,
    pub(super) fairness: Fairness,
}

/// The state of one assignment.
#[derive(Default)]
pub(super) struct Assignment {
    pub(super) epoch: u64,
    /// The group consumer's next offset, and the newest leader epoch that it has seen.
    pub(super) position: i64,
    pub(super) leader_epoch: Option<i32>,
    /// One past the highest offset of the restored commit.
    pub(super) restored_end: i64,
    pub(super) is_paused: bool,
    pub(super) is_paused_by_user: bool,
    pub(super) is_revoking: bool,
    /// The records that were put on hold, and that the operator has yet to retry.
    pub(super) on_hold: Vec<Offset>,
    /// True once the revoke has stopped waiting for calls, and has requested its final commit.
    pub(super) is_closing: bool,
    /// The id of the record that was last dispatched at each offset.
    pub(super) ids: BTreeMap<i64, u64>,
    /// The id of the record that was last fetched at each offset.
    pub(super) fetched: BTreeMap<i64, u64>,
}

impl Member {
    pub(super) fn start(scenario: &Scenario, kind: Kind, seed: u64) -> Self {
        let (leases, config) = (
            Arc::new(Leases::default()),
            core_config(scenario, kind, seed),
        );
        let (names, gate) = (config.lane_names.clone(), MarkGate::default());
        let mut core = Core::new(config, Arc::clone(&leases), gate, Timestamp::ZERO);
        let permits = Permits::default();
        if scenario.rate_limits.is_set() {
            let mut limiter = FixedRateLimiter::new(scenario.rate_limits, permits.clone());
            limiter.grants_once = false;
            core.set_rate_limiter(Some(Box::new(limiter)));
        }
        for _ in scenario.slots() {
            core.add_partition(ROUTE);
        }
        Self {
            kind,
            process: seed as u32,
            core,
            leases,
            names,
            runners: Vec::new(),
            pool: Pool::default(),
            sends: Vec::new(),
            rejected_lanes: BTreeSet::new(),
            has_run_ahead: false,
            dead_letters: Vec::new(),
            request: None,
            read: None,
            assignments: scenario.slots().map(|_| Assignment::default()).collect(),
            permits,
            fairness: Fairness::default(),
        }
    }

    pub(super) fn assignment(&mut self, slot: PartitionSlot) -> &mut Assignment {
        &mut self.assignments[slot.index()]
    }

    pub(super) fn epoch(&self, slot: PartitionSlot) -> Epoch {
        Epoch(self.assignments[slot.index()].epoch)
    }

    /// Returns the number of deferred keys of each partition.
    pub(super) fn deferred_keys(&self) -> Vec<usize> {
        let partitions = self.core.status().partitions.into_iter();
        partitions
            .map(|partition| partition.deferred.map_or(0, |deferred| deferred.keys))
            .collect()
    }
}

fn core_config(scenario: &Scenario, kind: Kind, seed: u64) -> Config<Record> {
    let accessors = PayloadAccessors {
        timestamp: |record: &Record| Some(record.timestamp),
        error: |record| {
            let (text, kind) = ("failed".into(), ErrorKind::Failed);
            Some(AttemptError {
                text,
                kind,
                first_at: record.first_run_at?,
            })
        },
        key: |_| None,
    };
    let deferral = match kind {
        _ if !scenario.has_key_offsets() => None,
        Kind::Unordered => None,
        Kind::Defers if scenario.tenants > 0 => Some(KeyDeferral::Tenants { has_breakers: true }),
        Kind::Defers if scenario.defers_if_blocked => Some(KeyDeferral::IfBlocked),
        Kind::Defers => Some(KeyDeferral::IfUseful),
        _ => Some(KeyDeferral::Never),
    };
    let route = &scenario.core.routes[0];
    let route = RouteSettings {
        has_ready_queue: matches!(route.shape, Shape::Pool { .. }),
        keys: deferral.map(|deferral| (scenario.selector(), deferral)),
        is_sequential: scenario.is_sequential,
        overload: scenario
            .overload
            .map(|(policy, _)| policy)
            .unwrap_or_default(),
        max_call_time: Duration::from_secs(60),
        has_early_probes: scenario.has_early_probes,
        ..route.clone()
    };
    Config {
        routes: vec![route],
        lease: scenario.lease,
        first_transaction_bytes: seed.is_multiple_of(3).then_some(10),
        pipelining: Pipelining {
            is_skipped: |record| record.id % 5 == 0,
            take_skipped: |record| record.id % 5 == 0,
            reports_completions: true,
            is_streamed: false,
        },
        ledger: scenario.remembers_failures.then_some(LedgerSetup {
            process: seed as u32,
            mark_blamed: |record, _| record,
        }),
        accessors,
        hooks: super::overload::HOOKS,
        lane_names: LaneNames::new(seed),
        hash_key: |selector, record| record.hash(selector),
        tenant_of: |_, record| record.tenant(),
        ..scenario.core.clone()
    }
}
