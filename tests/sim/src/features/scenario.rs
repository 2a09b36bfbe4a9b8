//! The parameters of a run, drawn from its seed.

use std::time::Duration;

use keyway_core::{
    BatchConfig, BufferConfig, CommitConfig, CoreConfig, Exhausted, OverloadPolicy, RetryPolicy,
    RiderSource, RouteConfig, Shape,
};
use keyway_offsets::{Limits, ThresholdRatio};

use super::steps::Fault;
use crate::driver::Rng;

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
    pub(super) core: CoreConfig,
    pub(super) keys: usize,
    /// The number of distinct hashes.
    pub(super) classes: usize,
    /// The kinds of the members that follow each other.
    pub(super) kinds: &'static [Kind],
    pub(super) faults: Vec<(Fault, u32)>,
    /// The weight of fetching, against 40 for most other steps.
    pub(super) fetch_weight: u32,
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
}

impl Scenario {
    pub(super) fn draw(rng: &mut Rng) -> Self {
        let (isolates, is_only_slow) = (rng.chance(700), rng.chance(100));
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
            (Fault::PassTime, 8),
        ];
        let mixes: [&[Kind]; 3] = [
            &[Kind::Defers],
            &[Kind::Defers, Kind::Unordered],
            &[Kind::Defers, Kind::Defers, Kind::Honours, Kind::Unordered],
        ];
        Self {
            core: CoreConfig {
                routes: vec![draw_route(rng)],
                limits,
                buffers: BufferConfig {
                    partition_records,
                    partition_bytes: if isolates {
                        1 << 20
                    } else {
                        rng.pick(&[30, 1 << 20])
                    },
                    total_records: partition_records * 5,
                    total_bytes: 1 << 24,
                    output_bytes: rng.pick(&[30, 1 << 20]),
                },
                commit: CommitConfig {
                    interval: Duration::from_millis(rng.pick(&[0, 20, 100])),
                    backoff: Duration::from_millis(10),
                    transactional: rng.chance(450),
                },
                riders: RiderSource::None,
            },
            keys: rng.pick(&[2, 4, 8]),
            classes: rng.pick(&[2, 3, 5, 99]),
            kinds: rng.pick(&mixes),
            // Each run has its own mix of faults.
            faults: faults
                .map(|(fault, weight)| (fault, weight * rng.pick(&[1, 2, 2, 5])))
                .into(),
            fetch_weight: rng.pick(&[5, 40, 150]),
            slow_keys: if is_only_slow { 4 } else { rng.pick(&[0, 1]) },
            fail_rate: if is_only_slow {
                0
            } else {
                rng.pick(&[0, 50, 250])
            },
            output_rate: rng.pick(&[0, 600, 900]),
            isolates,
            is_only_slow,
            overload: None,
        }
    }

    pub(super) fn is_transactional(&self) -> bool {
        self.core.commit.transactional
    }
}

fn draw_route(rng: &mut Rng) -> RouteConfig {
    let calls = rng.pick(&[1, 3, 8]);
    RouteConfig {
        shape: rng.pick(&[
            Shape::Pinned { workers: calls },
            Shape::Pool { concurrency: calls },
        ]),
        batch: rng.chance(200).then(|| BatchConfig {
            max_records: 3,
            ..BatchConfig::default()
        }),
        retry: RetryPolicy {
            exhausted: Exhausted::Skip,
            ..RetryPolicy::fixed(Duration::from_millis(rng.pick(&[150, 700])))
        },
        circuit: None,
        dead_letters: true,
    }
}
