//! The parameters of a run, drawn from its seed: topics, members, limits and the rate of each fault.

use std::time::Duration;

use keyway_core::{
    BufferConfig, CommitConfig, Config, Pipelining, RetryPolicy, RiderSource, RouteSettings, Shape,
};
use keyway_offsets::Limits;
use keyway_sim::driver::Rng;

use crate::record::Payload;

/// The probability of each event, per mille.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Rates {
    pub(crate) fails: u32,
    pub(crate) outputs: u32,
    pub(crate) output_to_consumed_topic: u32,
    pub(crate) send_fails: u32,
    pub(crate) commit_retriable: u32,
    pub(crate) response_lost: u32,
    pub(crate) omit_map: u32,
    pub(crate) no_header: u32,
}

/// The scheduler weights of the fault steps and the slow steps.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Weights {
    pub(crate) crash: u32,
    pub(crate) evict: u32,
    pub(crate) revoke: u32,
    pub(crate) compact: u32,
    pub(crate) marker: u32,
    pub(crate) lose_shard: u32,
    pub(crate) malformed: u32,
    /// The weight of finishing a handler. A higher weight makes handlers faster.
    pub(crate) finish: u32,
    /// The weight of a commit's steps. A higher weight lowers commit latency.
    pub(crate) commit: u32,
}

/// Everything that a seed decides before the first step.
#[derive(Clone, Debug)]
pub(crate) struct Scenario {
    /// The number of partitions of each topic that the group consumes.
    pub(crate) consumed_partitions: Vec<u32>,
    /// The number of partitions of each other topic.
    pub(crate) unconsumed_partitions: Vec<u32>,
    /// True if a record waits only for causes in partitions with its own number.
    pub(crate) is_copartitioned: bool,
    /// True if the members, and the services around them, write lineages.
    pub(crate) has_lineages: bool,
    /// With `per_key`: the number of records in a generation of key histories.
    pub(crate) generation_records: Option<usize>,
    /// True if lanes continue while their outputs are sent. Otherwise they wait, as with keyed state.
    pub(crate) runs_ahead: bool,
    pub(crate) members: usize,
    pub(crate) lanes: usize,
    /// The maximum number of records that producers write.
    pub(crate) records: usize,
    /// The number of records written before the group starts.
    pub(crate) preexisting_records: usize,
    /// True if the group starts after those records, as with `auto.offset.reset=latest`.
    pub(crate) starts_latest: bool,
    /// True if the operator has accepted in advance that the group's stored causal state may be lost.
    pub(crate) accepts_loss: bool,
    pub(crate) core: Config<Payload>,
    pub(crate) rates: Rates,
    pub(crate) weights: Weights,
}

impl Scenario {
    pub(crate) fn draw(rng: &mut Rng) -> Self {
        let gated_topics = rng.between(1, 3);
        let ungated_topics = rng.between(1, 2);
        let consumed_partitions = (0..gated_topics).map(|_| rng.between(1, 3) as u32);
        let mut consumed_partitions: Vec<u32> = consumed_partitions.collect();
        let is_copartitioned = rng.chance(330);
        if is_copartitioned {
            consumed_partitions.fill(rng.between(2, 3) as u32);
        }
        let unconsumed_partitions = (0..ungated_topics).map(|_| rng.between(1, 2) as u32);
        let unconsumed_partitions: Vec<u32> = unconsumed_partitions.collect();
        let lossy = rng.chance(250);
        Self {
            consumed_partitions,
            unconsumed_partitions,
            is_copartitioned,
            has_lineages: false,
            generation_records: None,
            runs_ahead: false,
            members: rng.between(2, 3),
            lanes: rng.pick(&[1, 3, 8]),
            records: rng.between(20, 90),
            preexisting_records: rng.pick(&[0, 0, 6]),
            starts_latest: rng.chance(300),
            accepts_loss: lossy && rng.chance(500),
            core: draw_core(rng),
            rates: Rates {
                fails: rng.pick(&[0, 50, 200]),
                outputs: rng.pick(&[100, 400, 800]),
                output_to_consumed_topic: rng.pick(&[0, 300, 700]),
                send_fails: rng.pick(&[0, 100]),
                commit_retriable: rng.pick(&[0, 100, 300]),
                response_lost: rng.pick(&[0, 50, 200]),
                omit_map: rng.pick(&[0, 0, 300]),
                no_header: rng.pick(&[0, 200]),
            },
            weights: Weights {
                crash: rng.pick(&[0, 1, 3]),
                evict: rng.pick(&[0, 0, 1]),
                revoke: rng.pick(&[0, 3, 8]),
                compact: rng.pick(&[0, 0, 3]),
                marker: rng.pick(&[0, 3, 8]),
                lose_shard: if lossy { 2 } else { 0 },
                malformed: if rng.chance(80) { 1 } else { 0 },
                finish: rng.pick(&[6, 20, 60]),
                commit: rng.pick(&[4, 20, 60]),
            },
        }
    }

    /// Turns lineages on, in half of the runs with transactions.
    pub(crate) fn add_lineages(&mut self, rng: &mut Rng) {
        self.has_lineages = true;
        // Records overtake each other only in a member that holds several.
        if rng.chance(600) {
            self.lanes = 8;
            self.core.routes[0].shape = Shape::Pool { concurrency: 8 };
            (
                self.core.buffers.partition_records,
                self.core.buffers.total_records,
            ) = (10_000, 10_000);
            self.rates.omit_map = rng.pick(&[0, 300]);
        }
        if rng.chance(500) {
            self.add_transactions(rng);
        }
    }

    /// Makes outputs depend on their key's history. Generations are short, so that keys are forgotten.
    pub(crate) fn add_key_histories(&mut self, rng: &mut Rng) {
        self.generation_records = Some(rng.pick(&[1, 3, 8, 1_000]));
        self.lanes = rng.pick(&[2, 8, 20]);
        self.rates.output_to_consumed_topic = rng.pick(&[300, 700]);
    }

    /// Turns transactions on. In most runs a few outputs fill their buffer, and transactions begin with a slow start.
    pub(crate) fn add_transactions(&mut self, rng: &mut Rng) {
        self.core.commit.transactional = true;
        // A transaction never omits a map, and its outcome is always resolved.
        (self.rates.omit_map, self.rates.response_lost) = (0, 0);
        // The engine would stop at its first send.
        (self.weights.lose_shard, self.weights.malformed) = (0, 0);
        self.core.buffers.output_bytes = rng.pick(&[2, 4, 1 << 20]);
        self.core.first_transaction_bytes = rng.pick(&[None, Some(1), Some(1)]);
        if rng.chance(600) {
            // Many outputs are rejected, later ones fill the buffer before the retry, and no new assignment ends a stall.
            (self.rates.outputs, self.rates.send_fails) = (800, 100);
            self.core.routes[0].retry = RetryPolicy::fixed(Duration::from_millis(2));
            (self.weights.crash, self.weights.evict, self.weights.revoke) = (0, 0, 0);
        }
    }
}

fn draw_core(rng: &mut Rng) -> Config<Payload> {
    let total = rng.pick(&[1, 3, 6, 20, 10_000]);
    Config {
        routes: vec![RouteSettings {
            shape: Shape::Pool {
                concurrency: rng.pick(&[1, 2, 4, 8]),
            },
            batch: None,
            retry: RetryPolicy::fixed(Duration::from_micros(200)),
            circuit: None,
            dead_letters: false,
            ..RouteSettings::default()
        }],
        limits: Limits::default(),
        buffers: BufferConfig {
            partition_records: rng.pick(&[1, 4, 10_000]),
            partition_bytes: 1 << 20,
            total_records: total,
            total_bytes: 1 << 20,
            output_bytes: 1 << 20,
            loan_bytes: 0,
        },
        commit: CommitConfig {
            interval: Duration::from_micros(rng.pick(&[0, 100, 2_000])),
            backoff: Duration::from_micros(rng.pick(&[10, 1_000])),
            transactional: false,
        },
        riders: RiderSource::None,
        pipelining: Pipelining {
            reports_completions: true,
            ..Pipelining::default()
        },
        ..Config::default()
    }
}
