//! In-process engines as members of one group, with a shared event log and a checker for it.
//!
//! ```no_run
//! use keyway_tests::checker::Rules;
//! use keyway_tests::world::World;
//!
//! let world = World::new(2); // a new topic with two partitions and a new group, in the shared cluster
//! world.fill(100, 10); // a hundred records of ten keys
//! world.hold(|_, offset| offset == 3); // their handlers wait
//! let first = world.member("first").short_session().start();
//! world.until_finished(98);
//! first.kill(); // no final commit, no LeaveGroup
//!
//! world.release();
//! let second = world.member("second").start();
//! world.until_finished(100);
//! second.end();
//! let counts = world.verify(&Rules { committed: true, ..Rules::STRICT });
//! assert!(counts.kills == 1 && counts.maps > 0, "the scenario really occurred: {counts:?}");
//! ```
//!
//! The members' observers write the log under one lock, so events are in the order in which they happened. After a kill
//! nothing more of that member is written, as if its process were gone.

mod gate;
mod log;
mod member;
mod members;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Mutex, PoisonError};
use std::time::Duration;

use keyway::{ClientConfig, Outcome, Record as Received};
use keyway_offsets::{DEFAULT_MAX_WINDOW, HoleMap, Offset, OffsetRange, Progress};

use crate::checker::{self, Evidence, Rules, RunStats, verify};
use crate::cluster::{self, Cluster, Committed, Produced};
use crate::{count, wait};

pub use log::Seen;
pub use member::{Member, MemberBuilder};

pub use crate::protocol::Protocol;

use gate::Gate;
use log::Log;
use members::Members;

/// The timeout for anything that takes seconds on an idle machine. A busy one may need much longer.
pub const WAIT_TIMEOUT: Duration = Duration::from_secs(90);

/// A test fixture: a consumer group over a topic, its members, and the log of their events.
pub struct World<'c> {
    /// The cluster of the topic and the group.
    pub cluster: &'c Cluster,
    /// The group's name.
    pub group: String,
    /// The topic's name.
    pub topic: String,
    log: Arc<Log>,
    members: Arc<Members>,
    handling: Arc<HandlerBehaviour>,
    produced: Mutex<Vec<Produced>>,
}

/// The behaviour of all members' handlers.
#[derive(Default)]
struct HandlerBehaviour {
    /// The records whose handlers wait.
    held: Gate,
    /// The records whose attempts fail.
    failing: Gate,
    /// The simulated processing time per record, in microseconds.
    work_micros: AtomicU64,
}

impl HandlerBehaviour {
    fn work(&self) -> Duration {
        Duration::from_micros(self.work_micros.load(Ordering::Relaxed))
    }

    fn outcome(&self, record: &Received) -> Outcome {
        if self.failing.selects(record.partition(), record.offset()) {
            Outcome::Failed("told to fail by the test".into())
        } else {
            Outcome::Done
        }
    }

    /// Handles a record on a thread. The sleep simulates the configured work.
    fn handle(&self, record: &Received) -> Outcome {
        self.held.pass(record.partition(), record.offset());
        let work = self.work();
        if !work.is_zero() {
            std::thread::sleep(work);
        }
        self.outcome(record)
    }

    async fn handle_async(self: Arc<Self>, record: Received) -> Outcome {
        self.held
            .pass_async(record.partition(), record.offset())
            .await;
        let work = self.work();
        if !work.is_zero() {
            tokio::time::sleep(work).await;
        }
        self.outcome(&record)
    }
}

impl World<'static> {
    /// Creates a topic with this many partitions, and a group, in the cluster that all tests of this process share.
    pub fn new(partitions: i32) -> World<'static> {
        World::on(Cluster::start(), partitions, &[])
    }

    /// Creates a topic like [`new`](Self::new), with these properties.
    pub fn with_topic(partitions: i32, config: &[(&str, &str)]) -> World<'static> {
        World::on(Cluster::start(), partitions, config)
    }
}

impl<'c> World<'c> {
    /// Creates a topic with these properties, and a group, in this cluster.
    pub fn on(cluster: &'c Cluster, partitions: i32, config: &[(&str, &str)]) -> World<'c> {
        let topic = cluster.unique("topic");
        cluster.create_topic(&topic, partitions, config);
        World {
            cluster,
            group: cluster.unique("group"),
            topic,
            log: Arc::default(),
            members: Arc::default(),
            handling: Arc::default(),
            produced: Mutex::default(),
        }
    }

    /// Creates another group over the same topic, with a log of its own.
    pub fn another_group(&self) -> World<'c> {
        World {
            cluster: self.cluster,
            group: self.cluster.unique("group"),
            topic: self.topic.clone(),
            log: Arc::default(),
            members: Arc::default(),
            handling: Arc::default(),
            produced: Mutex::new(self.produced()),
        }
    }

    /// Produces records, and adds them to those that the checker expects.
    pub fn produce<R: Into<cluster::Record>>(
        &self,
        records: impl IntoIterator<Item = R>,
    ) -> Vec<Produced> {
        let positions = self.cluster.produce(&self.topic, records);
        self.remember(&positions);
        positions
    }

    /// Produces `records` records with `keys` keys. Record n has key n modulo `keys`, and each key is in one partition.
    pub fn fill(&self, records: usize, keys: usize) -> Vec<Produced> {
        let partitions = self.cluster.partitions(&self.topic) as usize;
        let record = |n: usize| {
            let key = n % keys;
            let partition = (key % partitions) as i32;
            (Some(partition), Some(format!("key-{key}")), format!("{n}"))
        };
        self.produce((0..records).map(record))
    }

    /// Adds these records to those that the checker expects.
    pub fn remember(&self, positions: &[Produced]) {
        self.lock_produced().extend_from_slice(positions);
    }

    /// Removes records from those that the checker expects, since they were deleted, compacted or aborted.
    pub fn forget(&self, gone: impl Fn(&Produced) -> bool) {
        self.lock_produced().retain(|record| !gone(record));
    }

    /// Returns all records that the checker expects.
    pub fn produced(&self) -> Vec<Produced> {
        self.lock_produced().clone()
    }

    fn lock_produced(&self) -> std::sync::MutexGuard<'_, Vec<Produced>> {
        self.produced.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Configures a member with this name.
    pub fn member(&self, name: &str) -> MemberBuilder {
        MemberBuilder::new(self, name)
    }

    /// Returns librdkafka's properties for members of this group.
    pub fn client(&self) -> ClientConfig {
        self.cluster.client()
    }

    /// Blocks the handler of each record for which `held(partition, offset)` is true. Each blocked handler occupies one
    /// of its member's concurrency slots.
    pub fn hold(&self, held: impl Fn(i32, i64) -> bool + Send + Sync + 'static) {
        self.handling.held.set(held);
    }

    /// Lets all waiting handlers continue.
    pub fn release(&self) {
        self.handling.held.open();
    }

    /// Makes attempts fail for each record for which `failing(partition, offset)` is true.
    pub fn fail(&self, failing: impl Fn(i32, i64) -> bool + Send + Sync + 'static) {
        self.handling.failing.set(failing);
    }

    /// Lets all attempts succeed again.
    pub fn heal(&self) {
        self.handling.failing.open();
    }

    /// Sets the time that each record takes in its handler.
    pub fn work(&self, time: Duration) {
        let micros = u64::try_from(time.as_micros())
            .expect("the processing time fits in a u64 of microseconds");
        self.handling.work_micros.store(micros, Ordering::Relaxed);
    }

    /// Passes the events so far to `read`.
    pub fn seen<T>(&self, read: impl FnOnce(&Seen) -> T) -> T {
        read(&self.log.seen())
    }

    /// Waits until `condition` accepts the events so far.
    #[track_caller]
    pub fn until(&self, what: &str, condition: impl Fn(&Seen) -> bool) {
        let met = wait::try_until(WAIT_TIMEOUT, || self.seen(&condition).then_some(()));
        if met.is_none() {
            self.seen(|seen| panic!("timed out after {WAIT_TIMEOUT:?} waiting for {what}\n{seen}"));
        }
    }

    /// Waits until this many distinct records are finished and the engines have counted them.
    ///
    /// Afterwards a member's status includes these records, and so does its next commit.
    #[track_caller]
    pub fn until_finished(&self, records: usize) {
        self.until(&format!("{records} records finished"), |seen| {
            count::at_least(seen.finished(), records)
        });
        self.members.until_counted(&self.log);
    }

    /// Waits until this many distinct records are finished, and the group's commits cover every finished record of the
    /// world's topic.
    ///
    /// A record that was finished but not committed runs again after a kill or a rebalance.
    /// [`until_finished`](Self::until_finished) counts each record once, so it does not wait for such a rerun.
    #[track_caller]
    pub fn until_committed(&self, records: usize) {
        self.until_finished(records);
        wait::until(
            "commits that cover all finished records",
            WAIT_TIMEOUT,
            || {
                let commits = self.committed();
                let maps = commits
                    .iter()
                    .map(|commit| (commit.partition, decode_hole_map(commit)));
                let maps = BTreeMap::from_iter(maps);
                let is_covered = |(partition, offset)| {
                    let map = maps.get(&partition);
                    map.is_some_and(|map| map.is_complete(offset))
                };
                let uncovered = self.seen(|seen| {
                    let finished = seen.finished_in(&self.topic);
                    finished.filter(|&record| !is_covered(record)).count()
                });
                count::exactly(uncovered, 0).then_some(())
            },
        );
    }

    /// Returns the group's commits.
    pub fn committed(&self) -> Vec<Committed> {
        self.cluster.committed(&self.group, &self.topic)
    }

    /// Returns true if [`committed_holes`](Self::committed_holes) are `expected`. For a wait, the offsets are [counts](count).
    #[track_caller]
    pub fn has_committed(&self, expected: &[(i64, u64)]) -> bool {
        let offsets = |commits: &[(i64, u64)]| Vec::from_iter(commits.iter().map(|it| it.0));
        let found = self.committed_holes();
        count::each_exactly(offsets(&found), &offsets(expected)) && found == expected
    }

    /// Returns the committed offset of each partition, with the number of incomplete offsets in its map.
    pub fn committed_holes(&self) -> Vec<(i64, u64)> {
        let of = |committed: &Committed| {
            let open = holes(committed).iter().map(|range| range.len()).sum();
            (committed.offset, open)
        };
        self.committed().iter().map(of).collect()
    }

    /// Checks all events, with the group's current commits as the final state.
    ///
    /// # Panics
    /// On any violation, listing all of them.
    #[track_caller]
    pub fn verify(&self, rules: &Rules) -> RunStats {
        self.verify_after(&[], rules)
    }

    /// Checks all events like [`verify`](Self::verify), for a group that had these commits before its first member.
    #[track_caller]
    pub fn verify_after(&self, before: &[Committed], rules: &Rules) -> RunStats {
        let log = self.log.seen().as_log();
        let evidence = Evidence::of([log], &self.topic, &self.produced())
            .before(&self.topic, before)
            .after(&self.topic, &self.committed());
        verify(&evidence, rules).unwrap_or_else(|error| {
            let first = &error.violations[0];
            panic!("{error}{first}:\n{}", first.history(&evidence.log))
        })
    }
}

impl Drop for World<'_> {
    /// Unblocks waiting handlers, so that their threads exit.
    fn drop(&mut self) {
        self.release();
        self.heal();
    }
}

/// The rules for a clean run: every record was finished and committed, and none ran again after a commit marked it
/// complete.
pub const CLEAN: Rules = Rules {
    committed: true,
    ..checker::Rules::STRICT
};

/// Returns the incomplete offsets of a commit's map.
///
/// # Panics
/// If the metadata can't be decoded.
pub fn holes(committed: &Committed) -> Vec<OffsetRange> {
    decode_hole_map(committed).holes().to_vec()
}

/// Returns a commit's whole hole map, with the offsets of deferred keys.
///
/// # Panics
/// If the metadata can't be decoded.
pub fn progress(committed: &Committed) -> Progress {
    let offset = Offset::new(committed.offset).expect("committed offsets are not negative");
    keyway_rider::read(offset, &committed.metadata, DEFAULT_MAX_WINDOW)
        .into_progress()
        .unwrap_or_else(|error| panic!("{committed:?}: {error}"))
}

fn decode_hole_map(committed: &Committed) -> HoleMap {
    progress(committed).clipped()
}
