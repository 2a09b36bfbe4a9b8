//! A random pipeline: its traffic, how it flushes, and what its store responds.

use std::time::Duration;

use fastrand::Rng;
use keyway::{Failure, FailureAction, Outcome};

use crate::world::SECOND;

/// The resolution of the clock.
pub(super) const STEP: Duration = Duration::from_millis(50);

#[derive(Clone, Debug)]
pub(super) struct Scenario {
    pub(super) seed: u64,
    pub(super) partitions: u32,
    pub(super) keys: u32,
    /// The records that are there at the start.
    pub(super) backlog: u32,
    /// For how long two more records arrive with each step.
    pub(super) live_for: Duration,
    /// The mean number of offsets that compaction has removed before each record of the backlog.
    pub(super) gap: u32,
    pub(super) partition_buffer: Option<usize>,
    /// The interval of the pipeline's timer, and the batch handler's `batch_wait`.
    pub(super) tick: Duration,
    pub(super) flush_time: Duration,
    /// True if the loop goes on gathering during a flush.
    pub(super) is_background: bool,
    /// False if the loop finishes each `Ack` by itself.
    pub(super) uses_flushes: bool,
    /// At a request the loop flushes only the largest of this many tables.
    pub(super) tables: u32,
    /// The first flush from each of these times on fails as a whole.
    pub(super) failed_flushes: Vec<(Duration, Outcome)>,
    /// The numbers of the records that the store rejects. It accepts a retry.
    pub(super) rejected_rows: Vec<(u32, Outcome)>,
}

/// A record, whose value is its number.
pub(super) struct Input {
    pub(super) arrives_at: Duration,
    pub(super) key: u32,
    pub(super) gap: u32,
}

impl Scenario {
    pub(super) fn random(seed: u64, uses_flushes: bool) -> Self {
        let rng = &mut Rng::with_seed(seed);
        let backlog = rng.u32(200..1_500);
        let live_for = pick(rng, [0, 0, 10, 20]) * SECOND;
        let failed_flushes = (0..pick(rng, [0, 0, 1, 1, 2]))
            .map(|_| {
                (
                    live_for.mul_f32(rng.f32()),
                    of_whole_flush(rng, uses_flushes),
                )
            })
            .collect();
        let rejected_rows = (0..pick(rng, [0, 0, 1, 4]))
            .map(|_| (rng.u32(..backlog), of_one_row(rng)))
            .collect();
        Self {
            seed,
            partitions: rng.u32(1..=4),
            keys: pick(rng, [4, 40, 100_000]),
            backlog,
            live_for,
            gap: pick(rng, [0, 0, 20, 700]),
            partition_buffer: pick(rng, [None, None, Some(100), Some(400)]),
            tick: pick(rng, [1, 2, 5]) * SECOND,
            flush_time: pick(rng, [1, 4, 20]) * STEP,
            is_background: rng.bool(),
            uses_flushes,
            tables: if uses_flushes {
                pick(rng, [1, 1, 3])
            } else {
                1
            },
            failed_flushes,
            rejected_rows,
        }
    }

    pub(super) fn inputs(&self) -> Vec<Input> {
        let mut rng = Rng::with_seed(!self.seed);
        let backlog = (0..self.backlog).map(|_| (Duration::ZERO, self.gap));
        let steps = self.live_for.div_duration_f32(STEP) as u32;
        let live = (0..2 * steps).map(|number| (number / 2 * STEP, 0));
        let input = |(arrives_at, gap): (Duration, u32)| Input {
            arrives_at,
            key: rng.u32(..self.keys),
            gap: rng.u32(..=2 * gap),
        };
        backlog.chain(live).map(input).collect()
    }
}

fn pick<T, const N: usize>(rng: &mut Rng, choices: [T; N]) -> T {
    rng.choice(choices).expect("a choice")
}

fn retryable(rng: &mut Rng) -> Outcome {
    let delay = pick(rng, [1, 3]) * SECOND;
    let outcomes = [
        Outcome::Failed("an error".into()),
        Outcome::Failed(Failure::retry_after(delay, "later")),
        Outcome::Failed(Failure::overloaded("busy")),
        Outcome::Failed(Failure::overloaded_for(delay, "busy")),
        Outcome::Failed(Failure::unavailable("down")),
        Outcome::Postpone(delay),
    ];
    pick(rng, outcomes)
}

/// Without a `Flush`, each overloaded row counts as a rejected call. So such a pipeline reports an outage instead.
fn of_whole_flush(rng: &mut Rng, uses_flushes: bool) -> Outcome {
    match retryable(rng) {
        outcome if uses_flushes => outcome,
        Outcome::Failed(failure) if matches!(failure.action(), FailureAction::Overloaded(_)) => {
            Failure::unavailable(failure).into()
        }
        outcome => outcome,
    }
}

fn of_one_row(rng: &mut Rng) -> Outcome {
    let outcomes = [
        retryable(rng),
        Outcome::Failed(Failure::give_up("bad")),
        Outcome::Failed(Failure::dead_letter("bad")),
        Outcome::Skip,
    ];
    pick(rng, outcomes)
}
