//! Seeded scenarios in which nothing fails: backlogs, live traffic and busy keys.

use crate::support::invariance::Change;
use crate::support::seeds::{Dice, uniform};

pub(super) const MILLI: u64 = 1_000_000;
pub(super) const SECOND: u64 = 1_000 * MILLI;

/// The engine's default memory budget, and the parts of it that decide here.
pub(super) const BUDGET: usize = 256 << 20;
pub(super) const BUFFER_BYTES: usize = BUDGET / 16 * 3;
pub(super) const HIGH_WATERMARK: usize = BUFFER_BYTES / 5 * 3;
pub(super) const REFILL_BYTES: usize = BUFFER_BYTES / 5 * 2;

/// What a buffered record costs beside its size.
pub(super) const RECORD_OVERHEAD: usize = 512;

/// The number of keys that a backlog with many is drawn from.
const MANY_KEYS: f64 = 100_000.0;

/// Times are in nanoseconds.
#[derive(Clone, Copy, Debug)]
pub(super) struct Record {
    pub(super) key: u64,
    pub(super) produced_at: u64,
    pub(super) call_time: u64,
    pub(super) class: Class,
}

impl keyway_core::Prefetch for Record {}

#[derive(Clone, Copy, Debug, PartialEq)]
pub(super) enum Class {
    Backlog,
    Live,
    /// Of the overloaded key. A scenario does not wait for these.
    Excess,
}

#[derive(Clone, Copy, Debug, PartialEq)]
pub(super) enum Keys {
    Many,
    Few(u32),
    /// One key has this share.
    Hot(f64),
    Zipf,
    /// Each key has this many consecutive records.
    Runs(usize),
    /// There is no backlog. In this many partitions, one key gets three times the records that it can run, beside others.
    Overloaded(usize),
}

#[derive(Clone, Copy, Debug)]
pub(super) struct Scenario {
    pub(super) seed: u64,
    pub(super) keys: Keys,
    /// The number of partitions with a backlog. They come first.
    pub(super) backlogged: usize,
    /// The backlog's size, as a multiple of the high watermark.
    pub(super) backlog: f64,
    pub(super) live: usize,
    /// What a live partition needs of an equal share of the workers.
    pub(super) live_load: f64,
    pub(super) has_live_route: bool,
    pub(super) record_bytes: usize,
    pub(super) compression: usize,
    pub(super) workers: usize,
    pub(super) is_pinned: bool,
    pub(super) call_millis: u64,
    pub(super) batch: usize,
    pub(super) linger_millis: u64,
    pub(super) change: Option<Change>,
}

impl Scenario {
    pub(super) fn draw(seed: u64) -> Self {
        use Keys::{Few, Hot, Many, Overloaded, Runs, Zipf};
        let mut dice = Dice(seed << 32);
        let record_bytes = dice.pick(&[100, 1_000, 1_000, 4_000, 10_000, 10_000]);
        let batch = dice.pick(&[1, 1, 1, 20]);
        let lasting = if record_bytes < 10_000 { 3.0 } else { 12.0 };
        Self {
            seed,
            keys: dice.pick(&[
                Many,
                Many,
                Many,
                Few(100),
                Few(1_000),
                Hot(0.01),
                Hot(0.06),
                Zipf,
                Runs(20),
                Overloaded(1),
            ]),
            backlogged: dice.pick(&[1, 2, 3, 12, 12, 48, 200]),
            backlog: dice.pick(&[0.6, 2.0, lasting]),
            live: dice.pick(&[0, 1, 4, 10]),
            live_load: dice.pick(&[0.02, 0.1, 0.7]),
            has_live_route: dice.pick(&[false, false, true]),
            record_bytes,
            compression: dice.pick(&[1, 1, 5]),
            workers: dice.pick(if batch > 1 {
                &[2, 4, 8]
            } else {
                &[16, 50, 128]
            }),
            is_pinned: dice.pick(&[false, false, true]),
            call_millis: dice.pick(&[5, 20, 50, 200]),
            batch,
            linger_millis: if batch > 1 { dice.pick(&[0, 100]) } else { 0 },
            change: None,
        }
    }

    pub(super) fn partitions(&self) -> usize {
        self.backlogged + self.live
    }

    pub(super) fn route_of(&self, partition: usize) -> usize {
        usize::from(self.has_live_route && partition >= self.backlogged)
    }

    pub(super) fn buffered_bytes(&self) -> usize {
        self.record_bytes + RECORD_OVERHEAD
    }

    /// Returns the records of each partition.
    pub(super) fn logs(&self) -> Vec<Vec<Record>> {
        let mut dice = Dice(self.seed << 32 | 1 << 16);
        let mut logs = vec![Vec::new(); self.partitions()];
        let count = (self.backlog * (HIGH_WATERMARK / self.buffered_bytes()) as f64) as usize;
        let call_time = self.call_millis * MILLI;
        // A batch takes as long whatever its records.
        let spread = if self.batch > 1 { 0.0 } else { 1.0 };
        let record = |key, produced_at, class, dice: &mut Dice| Record {
            key,
            produced_at,
            call_time: (call_time as f64 * (1.0 + spread * (dice.fraction() - 0.5))) as u64,
            class,
        };
        for index in 0..count {
            let draw = dice.fraction();
            let any = 1 + (dice.fraction() * MANY_KEYS) as u64;
            let key = match self.keys {
                Keys::Few(keys) => (draw * f64::from(keys)) as u64,
                Keys::Hot(share) if draw < share => 0,
                Keys::Many | Keys::Hot(_) => any,
                Keys::Zipf => MANY_KEYS.powf(draw) as u64,
                Keys::Runs(length) => (index / length) as u64,
                Keys::Overloaded(partitions) => {
                    let (key, class) = if draw < 0.6 {
                        (0, Class::Excess)
                    } else {
                        (any, Class::Live)
                    };
                    logs[index % partitions].push(record(
                        key,
                        (index / partitions) as u64 * call_time / 5,
                        class,
                        &mut dice,
                    ));
                    continue;
                }
            };
            let partition = (uniform(key ^ self.seed << 32) * 1e9) as usize % self.backlogged;
            logs[partition].push(record(key, 0, Class::Backlog, &mut dice));
        }
        // Live traffic lasts for as long as the workers need for the backlog alone.
        let time_per_record = call_time as f64 / (self.workers * self.batch) as f64;
        let interval = time_per_record * self.partitions() as f64 / self.live_load;
        for log in &mut logs[self.backlogged..] {
            let phase = dice.fraction();
            for key in 0..(count as f64 * time_per_record / interval) as u64 {
                let produced_at = (interval * (key as f64 + phase)) as u64;
                log.push(record(key, produced_at, Class::Live, &mut dice));
            }
        }
        logs
    }
}
