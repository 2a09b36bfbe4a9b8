//! Runs a storm: members join and leave at random while records keep arriving.

use std::env;
use std::fmt;
use std::ops::Range;
use std::thread::{self, JoinHandle};
use std::time::{Duration, Instant, SystemTime, UNIX_EPOCH};

use keyway::{Report, StopReason};
use keyway_tests::checker::Rules;
use keyway_tests::event_log::Kind;
use keyway_tests::random::{Random, seed};
use keyway_tests::world::{CLEAN, Member, Protocol, WAIT_TIMEOUT, World};
use keyway_tests::{count, wait};

use crate::stalls::{ProducedBatch, longest_stall};

/// Dynamic or static membership. A static member's instance id persists across restarts.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Identity {
    Dynamic,
    Static,
}

struct StormSize {
    members: usize,
    partitions: i32,
    records: usize,
    keys: usize,
    membership_changes: usize,
    /// Milliseconds between two membership changes.
    pause_millis: Range<u64>,
}

impl StormSize {
    const SMALL: StormSize = StormSize {
        members: 4,
        partitions: 12,
        records: 20_000,
        keys: 240,
        membership_changes: 10,
        pause_millis: 500..1_500,
    };

    const FULL: StormSize = StormSize {
        members: 12,
        partitions: 80,
        records: 500_000,
        keys: 4_000,
        membership_changes: 120,
        pause_millis: 500..3_000,
    };

    fn chosen() -> StormSize {
        match env::var("KEYWAY_STORM").as_deref() {
            Ok("full") => StormSize::FULL,
            Ok(other) => {
                panic!("KEYWAY_STORM={other} is invalid: set it to \"full\", or leave it unset")
            }
            Err(_) => StormSize::SMALL,
        }
    }
}

/// The handler time per record, and each member's concurrency. Together they are slow enough that every rebalance finds
/// unfinished work.
const HANDLER_TIME: Duration = Duration::from_millis(8);
const CONCURRENCY: u32 = 8;

const DRAIN_TIMEOUT: Duration = Duration::from_secs(8);
const STOP_TIMEOUT: Duration = Duration::from_secs(5);

/// How long a shutdown waits for the response to its final commit.
const COMMIT_TIMEOUT: Duration = Duration::from_secs(5);

/// How far a shutdown may overrun its deadline if the broker does not respond: the commit timeout, 6 s to leave the
/// group, and a margin for a busy machine.
const MAX_OVERRUN: Duration = Duration::from_secs(5 + 6 + 3);

/// The longest allowed stall of an owned partition. It covers a restore, a busy machine, and a session that must
/// expire.
const MAX_STALL: Duration = Duration::from_secs(15);

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Shutdown {
    Drain,
    Stop,
    Crash,
}

/// A member slot in the group, in which one member runs at a time.
struct MemberSlot {
    number: usize,
    starts: usize,
    state: SlotState,
}

enum SlotState {
    Empty,
    Running(Member),
    /// The member is shutting down. A thread waits for the shutdown and records how long it took.
    ShuttingDown {
        mode: Shutdown,
        name: String,
        end: JoinHandle<(Result<Report, StopReason>, Duration)>,
    },
}

/// Statistics of a storm.
#[derive(Default)]
struct Stats {
    membership_changes: usize,
    shutdowns_by_kind: [usize; 3],
    max_shutdown_time: [Duration; 3],
    /// The number of shutdowns that left complete records uncommitted.
    uncommitted: usize,
}

impl fmt::Display for Stats {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let [drains, stops, crashes] = self.shutdowns_by_kind;
        let [drain, stop, _] = self.max_shutdown_time;
        write!(
            f,
            "{} membership changes: {drains} drains (longest {drain:.1?}), {stops} stops (longest {stop:.1?}), \
             {crashes} crashes; {} shutdowns left records uncommitted",
            self.membership_changes, self.uncommitted
        )
    }
}

struct Storm<'w> {
    world: &'w World<'static>,
    protocol: Protocol,
    identity: Identity,
    slots: Vec<MemberSlot>,
    shutdown_count: usize,
    stats: Stats,
}

impl Storm<'_> {
    fn start_member(&mut self, slot: usize) {
        let slot = &mut self.slots[slot];
        slot.starts += 1;
        let name = format!("m{}.{}", slot.number, slot.starts);
        let mut member = self
            .world
            .member(&name)
            .protocol(self.protocol)
            .short_session()
            .with(|builder| {
                builder
                    .concurrency(CONCURRENCY)
                    .commit_timeout(COMMIT_TIMEOUT)
            });
        if self.identity == Identity::Static {
            member = member.property("group.instance.id", &format!("slot-{}", slot.number));
        }
        slot.state = SlotState::Running(member.start());
    }

    fn shut_down_member(&mut self, slot: usize) {
        let mode = [Shutdown::Drain, Shutdown::Stop, Shutdown::Crash][self.shutdown_count % 3];
        self.shutdown_count += 1;
        self.shut_down_with(slot, mode);
    }

    fn shut_down_with(&mut self, slot: usize, mode: Shutdown) {
        let slot = &mut self.slots[slot];
        let SlotState::Running(member) = std::mem::replace(&mut slot.state, SlotState::Empty)
        else {
            panic!("slot {} is empty", slot.number);
        };
        self.stats.shutdowns_by_kind[mode as usize] += 1;
        match mode {
            Shutdown::Drain => member.drain(DRAIN_TIMEOUT),
            Shutdown::Stop => member.stop(STOP_TIMEOUT),
            Shutdown::Crash => return member.kill(),
        }
        let since = Instant::now();
        let name = member.name().to_owned();
        let end = thread::spawn(move || (member.wait(), since.elapsed()));
        slot.state = SlotState::ShuttingDown { mode, name, end };
    }

    /// Starts or stops a random member, except those already shutting down.
    fn toggle_random_member(&mut self, random: &mut Random) {
        let settled: Vec<usize> = (0..self.slots.len())
            .filter(|&slot| !matches!(self.slots[slot].state, SlotState::ShuttingDown { .. }))
            .collect();
        if settled.is_empty() {
            return;
        }
        let slot = random.pick(&settled);
        self.stats.membership_changes += 1;
        match self.slots[slot].state {
            SlotState::Empty => self.start_member(slot),
            _ => self.shut_down_member(slot),
        }
    }

    /// Reaps the members that have stopped. Returns true if none is still shutting down.
    fn reap_stopped_members(&mut self) -> bool {
        for slot in 0..self.slots.len() {
            match &self.slots[slot].state {
                SlotState::Empty => {}
                SlotState::Running(member) => {
                    let end = member.ended();
                    assert!(
                        end.is_none(),
                        "{} stopped on its own: {end:?}",
                        member.name()
                    );
                }
                SlotState::ShuttingDown { end, .. } if !end.is_finished() => {}
                SlotState::ShuttingDown { .. } => {
                    let state = std::mem::replace(&mut self.slots[slot].state, SlotState::Empty);
                    if let SlotState::ShuttingDown { mode, name, end } = state {
                        let (end, took) = end.join().expect("the waiting thread does not panic");
                        self.record_shutdown(mode, &name, end, took);
                    }
                }
            }
        }
        let is_ending = |slot: &MemberSlot| matches!(slot.state, SlotState::ShuttingDown { .. });
        !self.slots.iter().any(is_ending)
    }

    fn record_shutdown(
        &mut self,
        mode: Shutdown,
        name: &str,
        end: Result<Report, StopReason>,
        took: Duration,
    ) {
        let report = end.unwrap_or_else(|reason| panic!("{name} failed: {reason}"));
        let within = match mode {
            Shutdown::Drain => DRAIN_TIMEOUT,
            Shutdown::Stop | Shutdown::Crash => STOP_TIMEOUT,
        };
        assert!(
            took < within + MAX_OVERRUN,
            "{mode:?} of {name} took {took:?} with a deadline of {within:?}: {report:?}"
        );
        assert_eq!(report.left_running, 0, "{mode:?} of {name}: {report:?}");
        if !report.all_committed {
            // Uncommitted records are only acceptable if the member lost its partitions, or if the final commit timed
            // out.
            let lost = self.world.seen(|seen| seen.count(Kind::Lost, name));
            assert!(
                lost > 0 || took >= COMMIT_TIMEOUT,
                "{mode:?} of {name} after {took:?}: {report:?}"
            );
            self.stats.uncommitted += 1;
        }
        let max_shutdown_time = &mut self.stats.max_shutdown_time[mode as usize];
        *max_shutdown_time = took.max(*max_shutdown_time);
    }

    fn until_shutdowns_finish(&mut self) {
        wait::until("all shutdowns have finished", WAIT_TIMEOUT, || {
            self.reap_stopped_members().then_some(())
        });
    }
}

fn now_nanos() -> u64 {
    let since_epoch = SystemTime::now().duration_since(UNIX_EPOCH);
    since_epoch.unwrap_or_default().as_nanos() as u64
}

pub(crate) fn storm(protocol: Protocol, identity: Identity) {
    let size = StormSize::chosen();
    let seed = seed("KEYWAY_STORM_SEED");
    let what = format!("{protocol:?}, {identity:?} members, KEYWAY_STORM_SEED={seed}");
    println!("{what}");
    // With RUST_LOG set, the log shows why a member lost partitions.
    let _ = tracing_subscriber::fmt()
        .with_env_filter(tracing_subscriber::EnvFilter::from_default_env())
        .with_writer(std::io::stderr)
        .try_init();
    let mut random = Random::of(seed);

    let world = World::new(size.partitions);
    world.work(HANDLER_TIME);
    let mut feeds = Vec::new();
    let mut feed = |records| {
        let produced = world.fill(records, size.keys);
        feeds.push(ProducedBatch {
            ns: now_nanos(),
            produced,
        });
    };
    // Half of the records are produced up front, most others during the storm, and the rest after it.
    let batch = size.records * 2 / 5 / size.membership_changes;
    let mut rest = size.records;
    let mut next = |records: usize| {
        let records = records.min(rest);
        rest -= records;
        records
    };
    feed(next(size.records / 2));

    let mut storm = Storm {
        world: &world,
        protocol,
        identity,
        slots: (0..size.members)
            .map(|number| MemberSlot {
                number,
                starts: 0,
                state: SlotState::Empty,
            })
            .collect(),
        shutdown_count: 0,
        stats: Stats::default(),
    };
    (0..size.members).for_each(|slot| storm.start_member(slot));
    for _ in 0..size.membership_changes {
        let at = Instant::now() + Duration::from_millis(random.below(size.pause_millis.clone()));
        wait::until("the next membership change", WAIT_TIMEOUT, || {
            storm.reap_stopped_members();
            (Instant::now() >= at).then_some(())
        });
        storm.toggle_random_member(&mut random);
        feed(next(batch));
    }

    // From here on, no rebalance can rescue a stalled partition.
    storm.until_shutdowns_finish();
    for slot in 0..size.members {
        if matches!(storm.slots[slot].state, SlotState::Empty) {
            storm.start_member(slot);
        }
    }
    feed(next(size.records));
    let finished = || world.seen(|seen| seen.finished());
    let met = wait::try_until(WAIT_TIMEOUT, || {
        storm.reap_stopped_members();
        count::at_least(finished(), size.records).then_some(())
    });
    if met.is_none() {
        let finished = finished();
        world.seen(|seen| panic!("{what}: stalled after the storm at {finished} records\n{seen}"));
    }
    for slot in 0..size.members {
        storm.shut_down_with(slot, Shutdown::Drain);
    }
    storm.until_shutdowns_finish();

    let run_stats = world.verify(&Rules {
        only_crashes_repeat: storm.stats.uncommitted == 0,
        ..CLEAN
    });
    let stall = world.seen(|seen| longest_stall(seen.events(), &feeds));
    let lost = world.seen(|seen| {
        let lost = seen.events().iter();
        lost.filter(|event| event.kind == Kind::Lost).count()
    });
    println!(
        "{what}: {}; {lost} partitions lost; {} records, {} repeated; longest stall {:.1?}",
        storm.stats, run_stats.finished, run_stats.repeated, stall.length
    );
    assert!(stall.length < MAX_STALL, "{what}: {stall:?}");
    assert_eq!(run_stats.finished, size.records, "{run_stats:?}");
    assert!(
        storm.stats.shutdowns_by_kind.iter().all(|&count| count > 0)
            && run_stats.kills > 0
            && run_stats.maps > 0,
        "each kind of shutdown must occur: {}; {run_stats:?}",
        storm.stats
    );
}
