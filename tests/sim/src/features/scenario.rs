//! The parameters of a run, drawn from its seed.

use std::time::Duration;

use keyway_core::{
    BatchConfig, BufferConfig, CircuitPolicy, CommitConfig, Config, Exhausted, OverloadPolicy,
    PartitionSlot, RetryPolicy, RiderSource, RouteSettings, Shape,
};
use keyway_offsets::{KeySelector, Limits, ThresholdRatio};

use super::log::Record;
use super::overload::draw_overload;
use super::steps::Fault;
use crate::driver::Rng;
use crate::rate_limiter::RateLimitIntervals;
use crate::scenario::draw_rate_limits;

/// How a member treats keys.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Kind {
    Defers,
    /// It orders by key, and honours the key offsets that it finds.
    Honours,
    /// It has no ordering, so a key's complete records need not be a prefix.
    Unordered,
}

#[derive(Debug)]
pub(super) struct Scenario {
    pub(super) core: Config<Record>,
    pub(super) partitions: usize,
    pub(super) keys: usize,
    /// The number of distinct hashes.
    pub(super) classes: usize,
    /// The kinds of the members that follow each other.
    pub(super) kinds: &'static [Kind],
    pub(super) faults: Vec<(Fault, u32)>,
    /// The weight of fetching, against 40 for most other steps.
    pub(super) fetch_weight: u32,
    /// The same for the broker's responses to outputs. The slower they are, the longer the pipelines.
    pub(super) send_weight: u32,
    /// The keys below this number are slow.
    pub(super) slow_keys: u8,
    /// The probabilities per mille that an attempt or a write fails, and that a record has outputs.
    pub(super) fail_rate: u32,
    pub(super) output_rate: u32,
    /// True if the limits leave the policy enough space to keep healthy keys going.
    pub(super) isolates: bool,
    /// True if only slow keys are deferred in the first phase, and only by the policy.
    pub(super) is_only_slow: bool,
    /// The route's policies, and the probability per mille that a call is rejected or postpones its record.
    pub(super) overload: Option<(OverloadPolicy, u32)>,
    /// True if the calls of bad keys are rejected, together with their whole batch, instead of failing.
    pub(super) rejects_bad_keys: bool,
    /// The probability per mille that a call which does not succeed takes seconds.
    pub(super) hang_rate: u32,
    /// True if a member that defers keys does so only if they block their partition, as by default.
    pub(super) defers_if_blocked: bool,
    pub(super) lease: Option<Duration>,
    pub(super) rate_limits: RateLimitIntervals,
    pub(super) has_early_probes: bool,
    pub(super) is_sequential: bool,
    /// The probability per mille that the gate holds a record.
    pub(super) gate_rate: u32,
    /// The number of tenants; 0 for a route without.
    pub(super) tenants: u8,
    pub(super) remembers_failures: bool,
    /// False if each lane waits for its outputs, as with a keyed handler.
    pub(super) runs_ahead: bool,
    /// True if a record that fails takes its whole batch with it.
    pub(super) fails_batches: bool,
    /// True if calls report durations at which hot lanes and live partitions pass the ready queue.
    pub(super) has_slow_calls: bool,
}

impl Scenario {
    /// Draws each feature independently, and then drops what the engine's builder would reject or ignore.
    pub(super) fn draw(rng: &mut Rng) -> Self {
        let mut scenario = Self::draw_features(rng);
        let (has_key_offsets, is_transactional) =
            (scenario.has_key_offsets(), scenario.is_transactional());
        let route = &scenario.core.routes[0];
        scenario.is_sequential &= is_transactional
            && route.batch.is_none()
            && matches!(route.shape, Shape::Pinned { .. });
        if let Some((policy, _)) = &mut scenario.overload {
            if scenario.gate_rate > 0 {
                (policy.expiry, policy.latest_wins) = (None, false);
            }
            scenario.isolates &= !policy.latest_wins;
            // A rejection may count as a failure.
            scenario.is_only_slow = false;
        }
        scenario.rejects_bad_keys &= scenario.overload.is_some();
        let has_latest_wins = scenario.overload.is_some_and(|(its, _)| its.latest_wins);
        if !has_key_offsets || has_latest_wins || scenario.is_sequential {
            scenario.tenants = 0;
        }
        if scenario.tenants > 0 {
            // Slow lanes may take every key offset.
            (scenario.defers_if_blocked, scenario.is_only_slow) = (false, false);
            // A tenant's breaker opens only if several of its lanes fail.
            if rng.chance(600) {
                (scenario.keys, scenario.classes) = (24, 99);
            }
        }
        // Suspects can starve the ready queue only if there are many.
        if scenario.overload.is_some() && scenario.classes > scenario.keys && scenario.keys == 8 {
            scenario.keys = 40;
        }
        if !has_key_offsets {
            scenario.isolates = false;
            scenario
                .faults
                .retain(|(fault, _)| !matches!(fault, Fault::Toggle));
        }
        // A copy, so that seeds without holds do not depend on the draw. A retry would pardon a record that crashes the member.
        if rng.clone().below(7) == 0 && !scenario.remembers_failures && !scenario.is_only_slow {
            scenario.core.routes[0].retry.exhausted = Exhausted::Hold;
            scenario.output_rate = 900;
        }
        // A rerun is shed only if its output went to another partition than the rejected one, and it expires or is superseded meanwhile.
        let sheds = scenario
            .overload
            .is_some_and(|(its, _)| its.latest_wins || its.expiry.is_some());
        if sheds && scenario.runs_ahead {
            (scenario.send_weight, scenario.output_rate) = (1, 900);
            scenario.core.buffers.output_bytes = 1 << 20;
            scenario.fetch_weight = scenario.fetch_weight.max(40);
            for (fault, weight) in &mut scenario.faults {
                // These end a pipeline before it is long enough.
                if matches!(
                    fault,
                    Fault::Crash | Fault::Revoke | Fault::Truncate | Fault::PassTime
                ) {
                    *weight = weight.div_ceil(8);
                }
            }
            scenario.faults.push((Fault::RejectSlowly, 20));
        }
        scenario
    }

    fn draw_features(rng: &mut Rng) -> Self {
        let (isolates, is_only_slow) = (rng.chance(700), rng.chance(100));
        let (partitions, transactional) = (rng.pick(&[2, 2, 3]), rng.chance(450));
        let cap = if isolates {
            rng.pick(&[200, 4_096])
        } else {
            rng.between(50, 110)
        };
        let mut limits = Limits::new(cap, ThresholdRatio::default());
        if rng.chance(300) {
            limits = limits.with_max_window(rng.between(12, 60) as u64);
        }
        let partition_records = rng.pick(&[8, 16, 32, 64, 300]);
        let truncates = rng.chance(400);
        let deletes = rng.chance(400);
        let faults = [
            (Fault::Append, 12),
            (Fault::Toggle, if is_only_slow { 0 } else { 12 }),
            (Fault::ChangeBadKeys, u32::from(!is_only_slow)),
            (Fault::Crash, rng.pick(&[0, 1, 2])),
            (Fault::Revoke, 1),
            (Fault::Pause, rng.pick(&[0, 1])),
            (Fault::Truncate, u32::from(truncates)),
            (Fault::Delete, u32::from(deletes)),
            (Fault::Compact, u32::from(deletes)),
            (Fault::LimitStarts, rng.pick(&[0, 0, 0, 2])),
            (Fault::PassTime, 8),
        ];
        let mixes: [&[Kind]; 3] = [
            &[Kind::Defers],
            &[Kind::Defers, Kind::Unordered],
            &[Kind::Defers, Kind::Defers, Kind::Honours, Kind::Unordered],
        ];
        Self {
            core: Config {
                routes: vec![draw_route(rng)],
                limits,
                buffers: BufferConfig {
                    partition_records,
                    partition_bytes: if isolates {
                        1 << 20
                    } else {
                        rng.pick(&[30, 1 << 20])
                    },
                    total_records: partition_records * 5 * if isolates { partitions } else { 1 },
                    total_bytes: 1 << 24,
                    output_bytes: rng.pick(&[30, 1 << 20]),
                    loan_bytes: 0,
                },
                commit: CommitConfig {
                    interval: Duration::from_millis(rng.pick(&[0, 20, 100])),
                    backoff: Duration::from_millis(10),
                    transactional,
                },
                riders: RiderSource::None,
                ..Config::default()
            },
            partitions,
            keys: rng.pick(&[2, 4, 8]),
            classes: rng.pick(&[2, 3, 5, 99]),
            kinds: rng.pick(&mixes),
            // Each run has its own mix of faults.
            faults: faults
                .map(|(fault, weight)| (fault, weight * rng.pick(&[1, 2, 2, 5])))
                .into(),
            fetch_weight: rng.pick(&[5, 40, 150]),
            send_weight: rng.pick(&[2, 8, 40]),
            slow_keys: if is_only_slow { 4 } else { rng.pick(&[0, 1]) },
            fail_rate: if is_only_slow {
                0
            } else {
                rng.pick(&[0, 50, 250])
            },
            output_rate: rng.pick(&[0, 600, 900]),
            isolates,
            is_only_slow,
            overload: rng.chance(350).then(|| draw_overload(rng, transactional)),
            rejects_bad_keys: rng.chance(400),
            hang_rate: rng.pick(&[0, 0, 0, 200, 1_000]),
            defers_if_blocked: rng.chance(300),
            lease: rng.chance(300).then_some(Duration::from_millis(500)),
            rate_limits: draw_rate_limits(rng),
            has_early_probes: rng.chance(700),
            is_sequential: rng.chance(500),
            gate_rate: if rng.chance(100) { 60 } else { 0 },
            tenants: rng.pick(&[0, 0, 0, 0, 0, 0, 0, 1, 2, 7]),
            remembers_failures: rng.chance(300),
            runs_ahead: rng.chance(700) && !transactional,
            fails_batches: rng.chance(600),
            // A copy, so that seeds without this feature do not depend on its draw.
            has_slow_calls: rng.clone().chance(200),
        }
    }

    pub(super) fn slots(&self) -> impl Iterator<Item = PartitionSlot> + use<> {
        (0..self.partitions as u32).map(PartitionSlot)
    }

    /// Returns what names the lanes. Keys of different classes don't share one.
    pub(super) fn selector(&self) -> KeySelector {
        match self.tenants {
            0 => KeySelector::Key,
            _ => KeySelector::TenantLanes {
                tenant: KeySelector::Header("t".into()).into(),
                lanes: u16::MAX,
            },
        }
    }

    /// Returns the tenant of a class of keys. One class has none.
    pub(super) fn tenant_of(&self, class: Option<[u8; 1]>) -> Option<[u8; 1]> {
        let [class] = class.unwrap_or_default();
        (class != 4).then_some([class.checked_rem(self.tenants)?])
    }

    /// Returns true unless a feature rules out deferred keys.
    pub(super) fn has_key_offsets(&self) -> bool {
        self.gate_rate == 0 && !self.has_same_lane_batches()
    }

    pub(super) fn has_same_lane_batches(&self) -> bool {
        self.core.routes[0]
            .batch
            .is_some_and(|batch| batch.same_lane)
    }

    pub(super) fn has_holds(&self) -> bool {
        self.core.routes[0].retry.exhausted == Exhausted::Hold
    }

    pub(super) fn is_transactional(&self) -> bool {
        self.core.commit.transactional
    }
}

fn draw_route(rng: &mut Rng) -> RouteSettings {
    let calls = rng.pick(&[1, 3, 8]);
    RouteSettings {
        shape: rng.pick(&[
            Shape::Pinned { workers: calls },
            Shape::Pool { concurrency: calls },
        ]),
        batch: rng.chance(200).then(|| BatchConfig {
            max_records: rng.pick(&[3, 3, 8]),
            wait: Duration::from_millis(rng.pick(&[0, 0, 5])),
            same_lane: rng.chance(300),
            max_bytes: rng.pick(&[8, 1 << 20, 1 << 20]),
        }),
        retry: RetryPolicy {
            exhausted: Exhausted::Skip,
            ..RetryPolicy::fixed(Duration::from_millis(rng.pick(&[150, 700])))
        },
        circuit: rng.chance(400).then(|| CircuitPolicy {
            of_last: 6,
            at_least: 3,
            open_for: Duration::from_millis(50),
            longest: Duration::from_millis(200),
            ..CircuitPolicy::default()
        }),
        dead_letters: true,
        ..RouteSettings::default()
    }
}
