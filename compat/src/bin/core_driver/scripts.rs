//! The scripts. Each returns its log.

use std::collections::BTreeSet;
use std::num::NonZeroU32;
use std::sync::Arc;
use std::time::Duration;

use keyway_core::{
    Admission, BatchConfig, BufferConfig, CircuitPolicy, CommitAnswer, CommitConfig, Core,
    CoreConfig, Exhausted, Gate, Lens, LetterBound, Pace, PartitionSlot, RetryPolicy, RiderSource,
    RouteConfig, Shape, Survey, Tally, TaskRef, Timestamp, Turn, Verdict, Whose,
};
use keyway_offsets::{Limits, Offset};
use keyway_rider::{MapFormat, RiderState, StateCell, Update};

use crate::driver::{Driver, ROUTE, SLOT, offset};

const POOL: Shape = Shape::Pool { concurrency: 8 };

pub fn run_all() -> String {
    let scripts = [
        ("holes in Java's format", holes(None)),
        ("compact holes", holes(Some(MapFormat::Compact))),
        ("a pinned worker", pinned_worker()),
        ("batches", batches()),
        ("outputs and state", outputs_and_state()),
        ("transaction sizes", transaction_sizes()),
        ("an empty output", empty_output()),
        ("chained lanes", chained_lanes()),
        ("lease and keep-alives", lease_and_keep_alives()),
        ("giving up", giving_up()),
        ("dead-letter limits", dead_letter_limits()),
        ("scheduled probes", probes(false)),
        ("early probes", probes(true)),
        ("a rate limit", rate_limit()),
        ("a gate", gate()),
    ];
    let logs = scripts.map(|(name, log)| format!("== {name}\n{log}"));
    logs.join("\n")
}

fn config(shape: Shape) -> CoreConfig {
    CoreConfig {
        routes: vec![RouteConfig {
            shape,
            batch: None,
            retry: RetryPolicy::fixed(Duration::from_millis(10)),
            circuit: None,
            dead_letters: true,
        }],
        limits: Limits::default(),
        buffers: BufferConfig::default(),
        commit: CommitConfig::default(),
        riders: RiderSource::None,
    }
}

/// Returns a driver whose partition is assigned, after `configure` has called the setters.
fn start(config: CoreConfig, configure: impl FnOnce(&mut Core<i64>)) -> Driver {
    let mut core = Core::new(config, Arc::default());
    configure(&mut core);
    let mut driver = Driver::new(core);
    driver.assign();
    driver
}

fn done(_: i64) -> Verdict<i64> {
    Verdict::Done
}

fn failed(payload: i64) -> Verdict<i64> {
    let after = None;
    Verdict::Failed { payload, after }
}

fn staged(bytes: u32) -> impl Fn(i64) -> Verdict<i64> {
    move |payload| Verdict::Staged {
        payload,
        update: None,
        bytes,
    }
}

fn holes(format: Option<MapFormat>) -> String {
    let mut d = start(config(POOL), |core| {
        format.into_iter().for_each(|to| core.set_map_format(to));
    });
    d.arrive(0, "abcd");
    d.finish(&[1, 3], done);
    d.respond(CommitAnswer::Stored);
    d.call("commit_again", Core::commit_again);
    d.advance(0);
    d.respond(CommitAnswer::Stored);
    d.finish(&[0], failed);
    d.advance(10);
    d.call("lost", |core, _| core.lost(SLOT));
    d.finish(&[0, 2], done);
    // The attempts are forgotten with the assignment.
    d.assign();
    d.arrive(0, "a");
    d.log
}

fn pinned_worker() -> String {
    let mut d = start(config(Shape::Pinned { workers: 1 }), |core| {
        core.set_lens(Lens {
            timestamp: |offset| Some(*offset),
            error: |_| None,
            key: |_| Some("key".into()),
        });
    });
    d.arrive(0, "aaa");
    let mut long_lived = Vec::new();
    for _ in 0..2 {
        d.core.visit_lingering(|offset| long_lived.push(*offset));
    }
    let fits = d.core.room_for_records() > 0;
    d.print(format_args!("long-lived {long_lived:?}, fits more {fits}"));
    d.finish(&[0], done);
    let (is_laden, laden) = (d.core.is_laden(), d.core.next_laden(|_, _| true));
    let laden = laden.map(|(_, worker)| worker.0);
    d.print(format_args!("backlogged {is_laden}, {laden:?}"));
    let mut report = d.report(&[1, 2], failed);
    report.finished.remove(0);
    d.call("completed_after", |core, now| {
        core.completed_after(1, report, now)
    });
    let survey: Survey = d.core.survey(&BTreeSet::new(), 10, d.now);
    let keys = Vec::from_iter(survey.failing.iter().map(|lane| lane.key.clone()));
    d.print(format_args!("failing {keys:?}"));
    let tallies: Vec<(PartitionSlot, Tally)> = d.core.take_tallies().collect();
    let Tally {
        completed, failed, ..
    } = tallies[0].1;
    d.print(format_args!("completed {completed}, failed {failed}"));
    d.call("set_surplus 1", |core, now| core.set_surplus(ROUTE, 1, now));
    d.call("set_surplus 0", |core, now| core.set_surplus(ROUTE, 0, now));
    d.log
}

fn batches() -> String {
    let mut config = config(Shape::Pool { concurrency: 1 });
    config.routes[0].batch = Some(BatchConfig {
        max_records: 3,
        ..BatchConfig::default()
    });
    let mut d = start(config, |_| {});
    d.arrive(0, "abcd");
    let report = d.report(&[0], done);
    d.call("returned_early", |core, now| {
        core.returned_early(report, now)
    });
    d.finish(&[1, 2], done);
    d.log
}

#[derive(Clone)]
struct Sum(u8);

impl RiderState for Sum {
    type Update = u8;

    fn apply(&mut self, update: &u8) {
        self.0 += update;
    }

    fn encode(&self, _: usize) -> Option<Vec<u8>> {
        Some(vec![self.0])
    }
}

fn outputs_and_state() -> String {
    let mut config = config(POOL);
    config.riders = RiderSource::State;
    let mut d = start(config, |_| {});
    d.core.attach_state(SLOT, StateCell::new(Sum(1)));
    d.arrive(0, "aa");
    d.finish(&[0], |payload| Verdict::Outputs {
        payload,
        update: Some(Update::new(2_u8)),
        bytes: 10,
    });
    d.print(format_args!("writing {}", d.core.is_writing()));
    d.acknowledge_outputs();
    d.print(format_args!("writing {}", d.core.is_writing()));
    d.finish(&[1], |_| Verdict::DoneWith(Update::new("another type")));
    d.log
}

fn transactional() -> CoreConfig {
    let mut config = config(POOL);
    config.commit.transactional = true;
    config
}

fn transaction_sizes() -> String {
    let mut d = start(transactional(), |core| core.slow_start_transactions(20));
    d.arrive(0, "abcdefgh");
    d.finish(&[0, 1, 2, 3, 4, 5, 6, 7], staged(10));
    d.respond(CommitAnswer::Stored);
    let (_, records) = d.commit.as_ref().expect("a transaction");
    d.core.transaction_was_slow(records);
    d.respond(CommitAnswer::Repeat);
    d.advance(1_000);
    d.core.transaction_was_quick();
    d.respond(CommitAnswer::Stored);
    d.core.nothing_may_be_written();
    d.respond(CommitAnswer::Stored);
    d.advance(1_000);
    d.log
}

/// An output may have neither key nor value. It is a write all the same.
fn empty_output() -> String {
    let mut d = start(transactional(), Core::nothing_may_be_written);
    d.arrive(0, "abc");
    d.finish(&[0], done);
    d.respond(CommitAnswer::Stored);
    d.finish(&[1], staged(0));
    d.finish(&[2], done);
    d.advance(1_000);
    d.log
}

fn chained_lanes() -> String {
    let mut d = start(transactional(), Core::chain_lanes);
    d.arrive(0, "aa");
    d.finish(&[0], staged(10));
    d.finish(&[1], |payload| Verdict::GiveUp { payload });
    let (_, records) = d.commit.as_mut().expect("a transaction");
    records[0][0].refused = true;
    d.respond(CommitAnswer::Repeat);
    d.advance(10);
    d.finish(&[0], staged(0));
    d.advance(1_000);
    d.log
}

fn lease_and_keep_alives() -> String {
    let mut d = start(config(POOL), |core| {
        core.require_lease(Duration::from_secs(30), Timestamp::ZERO);
        core.keep_alive_every(Duration::from_secs(10));
    });
    d.core.topic_identified(SLOT);
    d.arrive(0, "a");
    d.advance(0);
    let keep_alive = d.core.next_keep_alive().expect("one at each assignment");
    d.print(format_args!("keep-alive {}", keep_alive.partitions.len()));
    d.call("keep_alive_finished", |core, now| {
        core.keep_alive_finished(&keep_alive, &[CommitAnswer::Stored], now);
    });
    d.call("renew_lease", |core, now| core.renew_lease(now, now));
    for _ in 0..2 {
        d.advance(5_000);
        let is_due = d.core.next_keep_alive().is_some();
        d.print(format_args!("keep-alive due {is_due}"));
    }
    d.advance(30_000);
    d.arrive(1, "b");
    d.log
}

fn with_attempts(attempts: u32, exhausted: Exhausted) -> CoreConfig {
    let mut config = config(POOL);
    config.routes[0].retry.attempts = NonZeroU32::new(attempts);
    config.routes[0].retry.exhausted = exhausted;
    config
}

fn giving_up() -> String {
    let log = |exhausted| {
        let mut config = with_attempts(1, exhausted);
        config.buffers.partition_records = 2;
        let mut d = start(config, |_| {});
        d.arrive(0, "aa");
        d.finish(&[0], failed);
        if exhausted == Exhausted::Skip {
            d.finish(&[1], done);
        }
        d.log
    };
    let policies = [Exhausted::Hold, Exhausted::Skip, Exhausted::Stop];
    policies.map(log).concat()
}

fn dead_letter_limits() -> String {
    let log = |configure: fn(&mut Core<i64>)| {
        let mut d = start(with_attempts(1, Exhausted::DeadLetter), configure);
        d.arrive(0, "abc");
        (0..3).for_each(|offset| d.finish(&[offset], failed));
        d.log
    };
    let by_rate = log(|core| {
        let (letters, per) = (1, Duration::from_secs(60));
        core.bound_letters(ROUTE, LetterBound { letters, per });
    });
    by_rate + &log(|core| core.limit_dead_letter_streak(ROUTE, 2))
}

fn probes(are_early: bool) -> String {
    let mut config = config(POOL);
    config.routes[0].circuit = Some(CircuitPolicy {
        at_least: 2,
        ..CircuitPolicy::default()
    });
    let mut d = start(config, |core| {
        if are_early {
            core.enable_early_probes(ROUTE);
        }
    });
    d.arrive(0, "ab");
    d.finish(&[0, 1], failed);
    d.arrive(2, "c");
    d.advance(2_500);
    d.log
}

/// Delays every record until this time.
#[derive(Debug)]
struct NotBefore(Timestamp);

impl Pace<i64> for NotBefore {
    fn turn(&mut self, _: &TaskRef, _: &i64, _: u8, now: Timestamp) -> Turn {
        use Turn::{Start, Wait};
        if now >= self.0 {
            return Start;
        }
        Wait {
            until: self.0,
            whose: Whose::Member,
            passed: 0,
        }
    }
}

fn rate_limit() -> String {
    let mut d = start(config(POOL), |_| {});
    let limiter = NotBefore(d.now.after(Duration::from_millis(20)));
    d.call("set_pace", |core, _| core.set_pace(Some(Box::new(limiter))));
    d.arrive(0, "a");
    d.advance(10);
    d.advance(10);
    d.log
}

/// Holds every record, and releases the offsets that it is given.
struct ManualGate(Vec<i64>);

impl Gate<i64> for ManualGate {
    fn admit(&mut self, _: PartitionSlot, _: Offset, _: &mut i64) -> Admission {
        Admission::Held
    }

    fn next_freed(&mut self) -> Option<(PartitionSlot, Offset)> {
        self.0.pop().map(|freed| (SLOT, offset(freed)))
    }
}

fn gate() -> String {
    let core = Core::with_gate(config(POOL), Arc::default(), ManualGate(Vec::new()));
    let mut d = Driver::new(core);
    d.assign();
    d.arrive(0, "ab");
    d.core.gate_mut().0.push(1);
    d.call("pass_gate", Core::pass_gate);
    d.log
}
