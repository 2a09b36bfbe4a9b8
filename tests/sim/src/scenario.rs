//! The parameters of a run, drawn from its seed before the first step.
//!
//! Buffers, windows and caps are tiny, so that a run reaches every limit within a few hundred steps.

use std::num::NonZeroU32;
use std::time::Duration;

use keyway_core::{
    BatchConfig, BufferConfig, CircuitPolicy, CommitConfig, Config, Exhausted, LetterBound,
    Ordering, RetryPolicy, RiderSource, RouteId, RouteSettings, Shape,
};
use keyway_offsets::{DEFAULT_CAP_CHARS, Limits, ThresholdRatio};
use keyway_rider::MapFormat;

use crate::driver::Rng;
use crate::membership::Timeouts;
use crate::rate_limiter::RateLimitIntervals;
use crate::record::Payload;
use crate::sequence::Sequencing;

/// The probability of each kind of failure, per mille.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Rates {
    pub(crate) fail: u32,
    pub(crate) skip: u32,
    pub(crate) panic: u32,
    pub(crate) stop: u32,
    pub(crate) dead_letter: u32,
    pub(crate) give_up: u32,
    pub(crate) outputs: u32,
    /// Outputs that can't be sent.
    pub(crate) send_fails: u32,
    /// Dead letters that can't be written.
    pub(crate) dead_letter_fails: u32,
    /// Outputs and dead letters that are written although the producer reports a failure.
    pub(crate) ambiguous_write: u32,
    pub(crate) batch_fails_whole: u32,
    pub(crate) commit_retriable: u32,
    pub(crate) commit_denied: u32,
    pub(crate) response_lost: u32,
    pub(crate) slow: u32,
}

/// The scheduler weights of the fault steps.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Weights {
    pub(crate) revoke: u32,
    pub(crate) evict: u32,
    pub(crate) crash: u32,
    pub(crate) stop: u32,
    pub(crate) compact: u32,
    pub(crate) retain: u32,
    pub(crate) marker: u32,
    pub(crate) take_back: u32,
    pub(crate) pause: u32,
    pub(crate) resize: u32,
}

/// The parameters of one run.
#[derive(Clone, Debug)]
pub(crate) struct Scenario {
    pub(crate) members: usize,
    pub(crate) partitions: usize,
    pub(crate) ordering: Ordering,
    pub(crate) core: Config<Payload>,
    /// The broker's limit for offset metadata, in characters. The core may start with a higher limit.
    pub(crate) broker_cap: usize,
    /// The number of distinct keys. There are few, so that lanes fill up.
    pub(crate) keys: usize,
    pub(crate) null_keys: u32,
    /// The maximum number of records per fetch.
    pub(crate) fetch_max: usize,
    /// The number of records produced in the whole run.
    pub(crate) records: usize,
    /// The first offset of the logs.
    pub(crate) first_offset: i64,
    /// True if the source reports its position as well as records.
    pub(crate) position_reports: bool,
    /// True if a group without a commit starts at the log end offset.
    pub(crate) start_latest: bool,
    /// The share of records that the gate holds, per mille.
    pub(crate) gate_hold_rate: u32,
    /// The share of records that fail every batch of more than one record, per mille.
    pub(crate) poison: u32,
    /// The share of members that stop after starting a fixed number of records, per mille.
    pub(crate) start_limit_rate: u32,
    /// The rate limits for starting records.
    pub(crate) rate_limits: RateLimitIntervals,
    pub(crate) revoke_wait: Duration,
    pub(crate) rates: Rates,
    pub(crate) weights: Weights,
    /// The limit on a route's dead letters.
    pub(crate) dead_letter_limit: Option<LetterBound>,
    /// Set if sessions and committed offsets expire.
    pub(crate) timeouts: Option<Timeouts>,
    pub(crate) sequencing: Sequencing,
}

impl Scenario {
    pub(crate) fn draw(rng: &mut Rng) -> Self {
        let mut scenario = Self::draw_base(rng);
        // The simulator can't distinguish the dead letters of a transaction from those of rejected outputs, so such
        // scenarios get no limit.
        if !scenario.transactional() && scenario.rates.outputs == 0 && rng.chance(500) {
            scenario.dead_letter_limit = Some(LetterBound {
                letters: rng.between(0, 3) as u32,
                per: Duration::from_micros(rng.pick(&[500, 20_000])),
            });
        }
        if scenario.transactional() && rng.chance(500) {
            scenario.make_sequential(rng);
        }
        if scenario.lowers_broker_cap() {
            scenario.favour_long_maps();
        }
        scenario
    }

    /// Enables sequential dispatch, with the kind of route that stages use.
    fn make_sequential(&mut self, rng: &mut Rng) {
        for route in &mut self.core.routes {
            route.shape = Shape::Pinned {
                workers: rng.between(1, 3) as u32,
            };
            route.batch = None;
        }
        // These limits let other lanes pass, and the model does not know which lane they block.
        self.rate_limits.every_third_record = None;
        self.start_limit_rate = 0;
        self.sequencing = Sequencing::Partition;
        if self.partitions > 1 && rng.chance(500) {
            let idle_wait = Duration::from_micros(rng.pick(&[0, 500, 20_000]));
            self.sequencing = Sequencing::Merge { idle_wait };
            self.core.routes.truncate(1);
            // A run would spend its steps on keep-alive commits and probes before a wait for an input times out.
            self.timeouts = None;
            if let Some(circuit) = &mut self.core.routes[0].circuit {
                (circuit.open_for, circuit.longest) =
                    (Duration::from_secs(1), Duration::from_secs(4));
            }
        } else if rng.chance(500) {
            self.timeouts = Some(Timeouts::draw(rng));
        }
    }

    /// Returns the map format that members start with. Each is used in half of the scenarios.
    pub(crate) fn map_format(&self) -> MapFormat {
        [MapFormat::Compact, MapFormat::Java][self.records % 2]
    }

    /// Returns true in a quarter of the transactional scenarios.
    fn lowers_broker_cap(&self) -> bool {
        self.transactional() && self.records % 4 == 1
    }

    /// Makes it likely that a crash leaves a map with more holes than one transaction has outputs.
    fn favour_long_maps(&mut self) {
        self.core.limits = Limits::default();
        self.broker_cap = self.core.limits.cap_chars;
        let buffers = &mut self.core.buffers;
        (buffers.partition_records, buffers.total_records) = (10_000, 10_000);
        (buffers.partition_bytes, buffers.total_bytes) = (1 << 20, 1 << 20);
        buffers.output_bytes = 25;
        for route in &mut self.core.routes {
            (route.retry.initial, route.retry.max) =
                (Duration::from_millis(20), Duration::from_millis(80));
        }
        (self.rates.outputs, self.rates.fail) = (900, 300);
        // With a shorter backoff, a run would spend its steps before a stalled member gives up.
        self.core.commit.backoff = Duration::from_millis(100);
        // A keep-alive repeats the stored commit, which the broker would reject.
        self.timeouts = None;
        (self.fetch_max, self.keys, self.weights.crash) = (8, 6, 1);
    }

    /// After a crash, may lower the broker's limit below what the stored maps need.
    pub(crate) fn lower_broker_cap(&mut self) {
        if self.lowers_broker_cap() && self.broker_cap == self.core.limits.cap_chars {
            self.broker_cap = 4;
        }
    }

    fn draw_base(rng: &mut Rng) -> Self {
        let partitions = rng.between(1, 3);
        let limits = draw_limits(rng);
        let with_batches = rng.chance(450);
        Self {
            members: if rng.chance(600) { 2 } else { 1 },
            partitions,
            ordering: rng.pick(&[
                Ordering::Key,
                Ordering::Key,
                Ordering::Key,
                Ordering::Partition,
                Ordering::Unordered,
            ]),
            broker_cap: if rng.chance(300) {
                limits.cap_chars / 2
            } else {
                limits.cap_chars
            },
            core: Config {
                routes: (0..rng.between(1, 2))
                    .map(|_| draw_route(rng, with_batches))
                    .collect(),
                limits,
                // A periodic rider refresh would keep the run from ever becoming idle, so separate tests cover it.
                riders: rng.pick(&[
                    RiderSource::None,
                    RiderSource::State,
                    RiderSource::State,
                    RiderSource::Supplier { refresh: None },
                ]),
                buffers: draw_buffers(rng),
                commit: CommitConfig {
                    interval: Duration::from_micros(rng.pick(&[0, 500, 5_000, 50_000])),
                    backoff: Duration::from_micros(rng.pick(&[100, 2_000, 10_000])),
                    transactional: rng.chance(350),
                },
                ..Config::default()
            },
            keys: rng.between(1, 6),
            null_keys: rng.pick(&[0, 0, 200]),
            fetch_max: rng.between(1, 8),
            records: rng.between(40, 400),
            first_offset: rng.pick(&[0, 0, 1, 5, 1_000, 1 << 40]),
            position_reports: rng.chance(700),
            start_latest: rng.chance(100),
            gate_hold_rate: rng.pick(&[0, 0, 0, 60]),
            poison: if with_batches { rng.pick(&[0, 40]) } else { 0 },
            start_limit_rate: rng.pick(&[0, 0, 0, 500]),
            rate_limits: draw_rate_limits(rng),
            revoke_wait: Duration::from_micros(rng.pick(&[200, 5_000])),
            rates: draw_rates(rng),
            weights: draw_weights(rng),
            dead_letter_limit: None,
            timeouts: rng.chance(300).then(|| Timeouts::draw(rng)),
            sequencing: Sequencing::None,
        }
    }

    /// Returns true if outputs and offsets are committed together.
    pub(crate) fn transactional(&self) -> bool {
        self.core.commit.transactional
    }

    /// Returns the route of a partition's records.
    pub(crate) fn route(&self, partition: usize) -> RouteId {
        RouteId((partition % self.core.routes.len()) as u16)
    }
}

fn draw_limits(rng: &mut Rng) -> Limits {
    let cap = if rng.chance(600) {
        rng.between(8, 40)
    } else {
        DEFAULT_CAP_CHARS
    };
    let ratio = ThresholdRatio::new(rng.pick(&[0.5, 0.75, 1.0])).expect("between 0 and 1");
    let limits = Limits::new(cap, ratio);
    if rng.chance(300) {
        limits.with_max_window(rng.between(4, 40) as u64)
    } else {
        limits
    }
}

fn draw_route(rng: &mut Rng, with_batches: bool) -> RouteSettings {
    let shape = if rng.chance(600) {
        Shape::Pinned {
            workers: rng.between(1, 3) as u32,
        }
    } else {
        Shape::Pool {
            concurrency: rng.between(1, 4) as u32,
        }
    };
    let batch = (with_batches && rng.chance(800)).then(|| BatchConfig {
        max_records: rng.between(1, 8),
        max_bytes: rng.pick(&[6, 20, 1 << 20]),
        wait: Duration::from_micros(rng.pick(&[0, 0, 3_000])),
        same_lane: rng.chance(500),
    });
    RouteSettings {
        shape,
        batch,
        retry: draw_retry(rng),
        circuit: draw_circuit(rng),
        dead_letters: true,
        ..RouteSettings::default()
    }
}

fn draw_retry(rng: &mut Rng) -> RetryPolicy {
    let initial = Duration::from_micros(rng.pick(&[0, 300, 20_000]));
    RetryPolicy {
        initial,
        factor: rng.pick(&[1.0, 2.0]),
        max: initial * 4,
        jitter: rng.pick(&[0.0, 0.5]),
        attempts: NonZeroU32::new(rng.pick(&[0, 0, 1, 2, 3])),
        // A record on hold would never complete, so the hold policy is omitted here; separate tests cover it.
        exhausted: rng.pick(&[
            Exhausted::Skip,
            Exhausted::DeadLetter,
            Exhausted::DeadLetter,
            Exhausted::Stop,
        ]),
    }
}

fn draw_circuit(rng: &mut Rng) -> Option<CircuitPolicy> {
    if rng.chance(700) {
        return None;
    }
    let open_for = Duration::from_micros(rng.pick(&[200, 5_000]));
    let of_last = rng.between(2, 10) as u32;
    Some(CircuitPolicy {
        share: rng.pick(&[0.2, 0.5, 1.0]),
        of_last,
        at_least: rng.between(1, of_last as usize) as u32,
        window: Duration::from_millis(rng.pick(&[1, 100])),
        open_for,
        longest: open_for * 4,
        probes: rng.between(1, 2) as u32,
    })
}

fn draw_buffers(rng: &mut Rng) -> BufferConfig {
    let wide = rng.chance(300);
    let total = if wide { 10_000 } else { rng.between(4, 40) };
    BufferConfig {
        partition_records: if wide { 10_000 } else { rng.between(2, 20) },
        partition_bytes: if rng.chance(300) { 40 } else { 1 << 20 },
        total_records: total,
        total_bytes: if rng.chance(200) { 100 } else { 1 << 20 },
        output_bytes: rng.pick(&[25, 60, 1 << 20]),
        loan_bytes: 0,
    }
}

pub(crate) fn draw_rate_limits(rng: &mut Rng) -> RateLimitIntervals {
    if rng.chance(700) {
        return RateLimitIntervals::default();
    }
    let mut draw = || {
        let micros = rng.pick(&[0, 50, 1_000, 20_000]);
        (micros > 0).then(|| Duration::from_micros(micros))
    };
    RateLimitIntervals {
        every_third_record: draw(),
        partition: draw(),
        member: draw(),
    }
}

fn draw_rates(rng: &mut Rng) -> Rates {
    Rates {
        fail: rng.pick(&[0, 50, 300]),
        skip: rng.pick(&[0, 50]),
        panic: rng.pick(&[0, 20]),
        stop: rng.pick(&[0, 0, 5]),
        dead_letter: rng.pick(&[0, 0, 30]),
        give_up: rng.pick(&[0, 0, 30]),
        outputs: rng.pick(&[0, 0, 300, 900]),
        send_fails: rng.pick(&[0, 100, 400]),
        dead_letter_fails: rng.pick(&[0, 200, 600]),
        ambiguous_write: rng.pick(&[0, 200]),
        batch_fails_whole: rng.pick(&[0, 100, 400]),
        commit_retriable: rng.pick(&[0, 100]),
        commit_denied: rng.pick(&[0, 0, 100]),
        response_lost: rng.pick(&[0, 100, 400]),
        slow: rng.pick(&[0, 20, 800]),
    }
}

fn draw_weights(rng: &mut Rng) -> Weights {
    Weights {
        revoke: rng.pick(&[0, 2, 8]),
        evict: rng.pick(&[0, 0, 2]),
        crash: rng.pick(&[0, 1, 3]),
        stop: rng.pick(&[0, 1]),
        compact: rng.pick(&[0, 3, 10]),
        retain: rng.pick(&[0, 0, 3]),
        marker: rng.pick(&[0, 2, 8]),
        take_back: rng.pick(&[0, 3, 10]),
        pause: rng.pick(&[0, 0, 3]),
        resize: rng.pick(&[0, 0, 0, 2]),
    }
}
