//! The members of one group as processes that a test can kill, pause and restart. Each process has its own event log.

use std::collections::BTreeSet;
use std::fs;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError, mpsc};
use std::thread;
use std::time::{Duration, Instant, SystemTime, UNIX_EPOCH};

use keyway_tests::checker::{Evidence, Rules, RunStats, held, split_at_pause, verify};
use keyway_tests::cluster::{Cluster, Committed, Produced, set_session_timeout};
use keyway_tests::command::Running;
use keyway_tests::crash_point::CrashPoint;
use keyway_tests::event_log::{EventLog, Kind, record_kill};
use keyway_tests::world::{CLEAN, Protocol, progress};
use keyway_tests::{count, wait};

/// The timeout for any single step on a busy machine.
pub(crate) const WAIT_TIMEOUT: Duration = Duration::from_secs(120);

pub(crate) const PARTITIONS: i32 = 8;
const KEYS: usize = 160;

/// The default concurrency.
const WORKERS: usize = 16;

/// The time between two batches of input records.
const BATCH_INTERVAL: Duration = Duration::from_millis(300);

/// A group, its topic, and its member processes.
pub(crate) struct Fleet<'c> {
    cluster: &'c Cluster,
    group: String,
    pub(crate) topic: String,
    /// Further arguments of all members.
    pub(crate) arguments: Vec<String>,
    protocol: Protocol,
    handler_time: Duration,
    directory: tempfile::TempDir,
    produced: Arc<Mutex<Vec<Produced>>>,
    slots: Vec<MemberSlot>,
}

#[derive(Default)]
struct MemberSlot {
    processes: Vec<Process>,
    running: Option<Running>,
}

/// One member process.
struct Process {
    events: PathBuf,
    /// When a pause longer than the session began, in wall-clock nanoseconds since 1970.
    paused_at: Option<u64>,
}

impl MemberSlot {
    fn process(&self) -> &Process {
        self.processes.last().expect("a started member")
    }
}

impl<'c> Fleet<'c> {
    pub(crate) fn new(
        cluster: &'c Cluster,
        protocol: Protocol,
        handler_time: Duration,
    ) -> Fleet<'c> {
        let topic = cluster.unique("topic");
        cluster.create_topic(&topic, PARTITIONS, &[]);
        Fleet {
            cluster,
            group: new_group(cluster, protocol),
            topic,
            arguments: Vec::new(),
            protocol,
            handler_time,
            directory: tempfile::tempdir().expect("a temporary directory"),
            produced: Arc::default(),
            slots: Vec::new(),
        }
    }

    fn produced(&self) -> MutexGuard<'_, Vec<Produced>> {
        self.produced.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Produces records. Each key has one partition.
    pub(crate) fn feed(&self, records: usize) {
        let placed = feed(self.cluster, &self.topic, records);
        self.produced().extend(placed);
    }

    /// Like [`Fleet::feed`], with keys of five tenants, such as `t0/key-5`.
    pub(crate) fn feed_tenants(&self, records: usize) {
        let record = |n: usize| {
            let (partition, key) = (n as i32 % PARTITIONS, n % KEYS);
            (
                Some(partition),
                Some(format!("t{}/key-{key}", key % 5)),
                n.to_string(),
            )
        };
        let placed = self.cluster.produce(&self.topic, (0..records).map(record));
        self.produced().extend(placed);
    }

    /// Returns how many records were produced.
    pub(crate) fn produced_count(&self) -> usize {
        self.produced().len()
    }

    /// Keeps producing batches of `batch` records while `act` runs.
    pub(crate) fn while_producing<T>(
        &mut self,
        batch: usize,
        act: impl FnOnce(&mut Self) -> T,
    ) -> T {
        let (cluster, topic) = (self.cluster, self.topic.clone());
        let produced = Arc::clone(&self.produced);
        let (stop, fed) = mpsc::channel::<()>();
        thread::scope(|scope| {
            scope.spawn(move || {
                // Ends when the sender is dropped, even if `act` panics.
                while fed.recv_timeout(BATCH_INTERVAL) == Err(mpsc::RecvTimeoutError::Timeout) {
                    let placed = feed(cluster, &topic, batch);
                    let mut produced = produced.lock().unwrap_or_else(PoisonError::into_inner);
                    produced.extend(placed);
                }
            });
            let _stop = stop;
            act(self)
        })
    }

    /// Adds a member slot, in which one process runs at a time and can be replaced. Returns its index.
    pub(crate) fn add_slot(&mut self) -> usize {
        self.slots.push(MemberSlot::default());
        self.slots.len() - 1
    }

    /// Starts a member with a short session, and optionally a point at which it crashes.
    pub(crate) fn start(&mut self, slot: usize, crash_at: Option<CrashPoint>) {
        self.spawn(slot, crash_at.map(|crash_at| format!("crash={crash_at}")));
    }

    /// Starts a member that the test never kills or pauses, with a session that outlasts a stalled machine. Under the
    /// consumer protocol all members share the group's timeout.
    pub(crate) fn start_survivor(&mut self, slot: usize) {
        let is_classic = self.protocol != Protocol::Consumer;
        self.spawn(
            slot,
            is_classic.then(|| "session.timeout.ms=30000".to_owned()),
        );
    }

    fn spawn(&mut self, slot: usize, extra_argument: Option<String>) {
        let processes = self.slots[slot].processes.len();
        let name = format!("events-{slot}-{processes}");
        self.slots[slot].processes.push(Process {
            events: self.directory.path().join(name),
            paused_at: None,
        });
        let mut arguments = vec![
            format!("brokers={}", self.cluster.bootstrap()),
            format!("group={}", self.group),
            format!("topic={}", self.topic),
            format!("events={}", self.slots[slot].process().events.display()),
            format!("protocol={}", self.protocol),
            format!("work={}", self.handler_time.as_millis()),
        ];
        arguments.extend(self.arguments.iter().cloned().chain(extra_argument));
        let arguments: Vec<&str> = arguments.iter().map(String::as_str).collect();
        let program = Path::new(env!("CARGO_BIN_EXE_fault-member"));
        self.slots[slot].running = Some(Running::program(program, &arguments));
    }

    /// Kills the process with SIGKILL.
    pub(crate) fn kill(&mut self, slot: usize) {
        let slot = &mut self.slots[slot];
        let mut running = slot.running.take().expect("a running member");
        assert_eq!(running.ended(), None, "the member exited on its own");
        running.kill();
        record_kill(&slot.process().events);
    }

    /// Kills the process unless it has already exited successfully. Returns true if it was killed.
    pub(crate) fn kill_if_running(&mut self, slot: usize) -> bool {
        let Some(end) = self.slots[slot].running.as_mut().and_then(Running::ended) else {
            self.kill(slot);
            return true;
        };
        assert!(end.success(), "the shutdown failed: {end}");
        self.slots[slot].running = None;
        false
    }

    /// Returns true if the process has exited.
    pub(crate) fn is_dead(&mut self, slot: usize) -> bool {
        let running = self.slots[slot].running.as_mut();
        running.is_none_or(|running| running.ended().is_some())
    }

    /// Waits until the process has killed itself.
    pub(crate) fn until_dead(&mut self, slot: usize) {
        let slot = &mut self.slots[slot];
        let end = slot
            .running
            .take()
            .expect("a running member")
            .join(WAIT_TIMEOUT);
        assert_eq!(
            end.code(),
            None,
            "expected SIGKILL, but the member exited: {end}"
        );
        record_kill(&slot.process().events);
    }

    /// Waits until the process has killed itself. Produces more whenever all records are finished, since other members
    /// may have left it too few to reach its crash point.
    pub(crate) fn feed_until_dead(&mut self, slot: usize) {
        wait::until("the crash", WAIT_TIMEOUT, || {
            let dead = wait::try_until(BATCH_INTERVAL, || self.is_dead(slot).then_some(()));
            if dead.is_none() && self.finished() >= self.produced_count() {
                self.feed(KEYS);
            }
            dead
        });
        self.until_dead(slot);
    }

    /// Sends SIGTERM without waiting.
    pub(crate) fn send_sigterm(&self, slot: usize) {
        self.running(slot).signal("TERM");
    }

    /// Waits for a graceful shutdown, after which every finished record is committed, except in lost partitions.
    pub(crate) fn until_ended(&mut self, slot: usize) {
        let running = self.slots[slot].running.take().expect("a running member");
        let end = running.join(WAIT_TIMEOUT);
        let lost = EventLog::read(&self.slots[slot].process().events).count(Kind::Lost);
        assert!(
            end.success() || lost > 0,
            "the shutdown failed although no partition was lost: {end}"
        );
    }

    /// Stops a member gracefully, even if it has only just started.
    pub(crate) fn end(&mut self, slot: usize) {
        wait::until(
            "the member has installed its signal handler",
            WAIT_TIMEOUT,
            || self.slots[slot].process().events.exists().then_some(()),
        );
        self.send_sigterm(slot);
        self.until_ended(slot);
    }

    /// Like [`end`](Self::end), at a time when the last commit may fail.
    pub(crate) fn end_during_outage(&mut self, slot: usize) {
        stop_during_outage(self.slots[slot].running.take().expect("a running member"));
    }

    /// Returns how many members were killed so far.
    pub(crate) fn kills(&self) -> usize {
        let kills = (0..self.slots.len()).map(|slot| self.log(slot).count(Kind::Killed));
        kills.sum()
    }

    fn running(&self, slot: usize) -> &Running {
        self.slots[slot].running.as_ref().expect("a running member")
    }

    /// Suspends the process. The test must not resume it before its session has expired.
    pub(crate) fn pause(&mut self, slot: usize) {
        self.running(slot).pause();
        let process = self.slots[slot]
            .processes
            .last_mut()
            .expect("a started member");
        process.paused_at = Some(now_nanos());
    }

    pub(crate) fn resume(&mut self, slot: usize) {
        self.running(slot).resume();
    }

    /// Returns the events of all processes that have occupied the slot.
    pub(crate) fn log(&self, slot: usize) -> EventLog {
        let processes = self.slots[slot].processes.iter();
        EventLog {
            events: processes
                .flat_map(|process| EventLog::read(&process.events).events)
                .collect(),
        }
    }

    /// Returns how many partitions the member owns, according to its own log.
    pub(crate) fn owned_partitions(&self, slot: usize) -> usize {
        let log = EventLog::read(&self.slots[slot].process().events);
        log.events
            .last()
            .map_or(0, |last| held(&log.events, &last.member).len())
    }

    /// Returns how many distinct records are finished.
    pub(crate) fn finished(&self) -> usize {
        let mut finished = BTreeSet::new();
        for slot in 0..self.slots.len() {
            let done = self.log(slot).events.into_iter();
            finished.extend(
                done.filter(|event| event.kind == Kind::Done)
                    .filter_map(|event| Some((event.partition, event.offset?))),
            );
        }
        finished.len()
    }

    /// Waits until every produced record is finished.
    pub(crate) fn until_all_finished(&self) {
        let fed = self.produced_count();
        let all = wait::try_until(WAIT_TIMEOUT, || {
            count::at_least(self.finished(), fed).then_some(())
        });
        assert!(
            all.is_some(),
            "only {} of {fed} records finished",
            self.finished()
        );
    }

    /// Waits until every produced record is committed.
    pub(crate) fn until_all_committed(&self) {
        wait::until("everything is committed", WAIT_TIMEOUT, || {
            count::each_exactly(self.committed(), &self.log_end_offsets()).then_some(())
        });
    }

    /// Waits until these members own all partitions.
    pub(crate) fn until_owned_by(&self, slots: &[usize]) {
        let all = wait::try_until(WAIT_TIMEOUT, || self.is_owned_by(slots).then_some(()));
        let held = || {
            slots
                .iter()
                .map(|&slot| self.owned_partitions(slot))
                .collect::<Vec<_>>()
        };
        assert!(all.is_some(), "slots {slots:?} own {:?} partitions", held());
    }

    pub(crate) fn is_owned_by(&self, slots: &[usize]) -> bool {
        let held = || slots.iter().map(|&slot| self.owned_partitions(slot));
        held().all(|held| held > 0) && held().sum::<usize>() == PARTITIONS as usize
    }

    pub(crate) fn commits(&self) -> Vec<Committed> {
        self.cluster.committed(&self.group, &self.topic)
    }

    /// Returns the group's committed offsets.
    pub(crate) fn committed(&self) -> Vec<i64> {
        self.commits().iter().map(|commit| commit.offset).collect()
    }

    /// Returns how many keys are deferred in the group's commits.
    pub(crate) fn deferred_keys(&self) -> usize {
        let commits = self.cluster.committed(&self.group, &self.topic);
        commits
            .iter()
            .map(|commit| progress(commit).key_offsets().len())
            .sum()
    }

    pub(crate) fn log_end_offsets(&self) -> Vec<i64> {
        self.cluster.end_offsets(&self.topic)
    }

    /// Checks the guarantees against all events, with the group's current commits as the final state.
    pub(crate) fn verify(&self) -> RunStats {
        self.verify_with(&Rules {
            only_crashes_repeat: true,
            ..CLEAN
        })
    }

    pub(crate) fn verify_with(&self, rules: &Rules) -> RunStats {
        let processes = || self.slots.iter().flat_map(|slot| &slot.processes);
        let logs = processes().map(|process| {
            let log = EventLog::read(&process.events);
            match process.paused_at {
                None => log,
                Some(from) => {
                    split_at_pause(log, from, WORKERS).unwrap_or_else(|error| panic!("{error}"))
                }
            }
        });
        let evidence = Evidence::of(logs, &self.topic, &self.produced()).after(
            &self.topic,
            &self.cluster.committed(&self.group, &self.topic),
        );
        verify(&evidence, rules).unwrap_or_else(|report| {
            let first = &report.violations[0];
            let kept = std::env::temp_dir().join(self.cluster.unique("keyway-fault"));
            fs::create_dir_all(&kept).expect("a temporary directory");
            for Process { events, .. } in processes().filter(|process| process.events.exists()) {
                let name = events.file_name().expect("a file name");
                fs::copy(events, kept.join(name)).expect("the event log is copied");
            }
            panic!(
                "{report}{first}:\n{}\nthe logs are in {}",
                first.history(&evidence.log),
                kept.display()
            )
        })
    }
}

fn feed(cluster: &Cluster, topic: &str, records: usize) -> Vec<Produced> {
    let record = |n: usize| {
        let key = n % KEYS;
        let partition = key as i32 % PARTITIONS;
        (Some(partition), Some(format!("key-{key}")), n.to_string())
    };
    cluster.produce(topic, (0..records).map(record))
}

/// Stops a member with SIGTERM. It may exit with 1, which reports work that it could not commit.
pub(crate) fn stop_during_outage(mut running: Running) {
    assert_eq!(running.ended(), None, "the member exited on its own");
    running.signal("TERM");
    let end = running.join(WAIT_TIMEOUT);
    assert!(matches!(end.code(), Some(0 | 1)), "{end}");
}

/// Returns the wall-clock time in nanoseconds since 1970, as in the event logs.
pub(crate) fn now_nanos() -> u64 {
    let since_epoch = SystemTime::now().duration_since(UNIX_EPOCH);
    since_epoch.unwrap_or_default().as_nanos() as u64
}

/// Sleeps for a fault's random duration. There is no condition to wait for.
pub(crate) fn sleep_millis(millis: u64) {
    let at = Instant::now() + Duration::from_millis(millis);
    wait::until("the fault's delay", WAIT_TIMEOUT, || {
        (Instant::now() >= at).then_some(())
    });
}

/// Returns the number of records in a backlog.
pub(crate) fn backlog() -> usize {
    keyway_tests::random::number("KEYWAY_FAULT_RECORDS").map_or(20_000, |records| records as usize)
}

/// Returns the protocol that `KEYWAY_GROUP_PROTOCOL` selects, with the `range` assignor if it is the classic one.
pub(crate) fn default_protocol() -> Protocol {
    Protocol::selected()[0]
}

/// Returns the name of a new group for members that are killed or paused.
pub(crate) fn new_group(cluster: &Cluster, protocol: Protocol) -> String {
    let group = cluster.unique("group");
    if protocol == Protocol::Consumer {
        set_session_timeout(&cluster.client(), &group, Duration::from_secs(6));
    }
    group
}
