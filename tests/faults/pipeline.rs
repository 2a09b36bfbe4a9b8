//! A group that produces one output per input record while members and brokers fail.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError, mpsc};
use std::thread;
use std::time::Duration;

use keyway_tests::checker::outputs::{Input, Moment, RunStats, verify};
use keyway_tests::cluster::Cluster;
use keyway_tests::member_process::MemberProcess;
use keyway_tests::random::Random;
use keyway_tests::world::Protocol;
use keyway_tests::{count, wait};

use crate::fleet::{WAIT_TIMEOUT, new_group};

const PARTITIONS: i32 = 6;
const OUTPUT_PARTITIONS: i32 = 4;

/// The key that fails until `heal` is called.
const STUCK_KEY: u64 = 0;

/// Arguments that make every member transactional.
const TRANSACTIONAL: [&str; 2] = ["transactional=true", "interval=100"];

/// The number of batches produced during a fault, `BATCH_INTERVAL` apart.
const BATCHES: usize = 20;
const BATCH_INTERVAL: Duration = Duration::from_millis(300);

/// The kind of membership and the number of keys.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Setup {
    pub(crate) protocol: Protocol,
    /// True if each slot has a static instance id, which its successive processes share.
    pub(crate) static_members: bool,
    pub(crate) keys: u64,
}

/// The topics, the group and its members.
pub(crate) struct Pipeline<'c> {
    cluster: &'c Cluster,
    setup: Setup,
    group: String,
    input: String,
    output: String,
    feed: InputProducer<'c>,
    /// Further arguments of all members.
    pub(crate) arguments: Vec<String>,
    slots: Vec<MemberSlot>,
    is_key_unstuck: bool,
    /// The log directory, which is preserved if a test fails.
    directory: Option<tempfile::TempDir>,
}

#[derive(Default)]
struct MemberSlot {
    processes: usize,
    member: Option<MemberProcess>,
    is_paused: bool,
}

/// Produces records into the input topic.
#[derive(Clone)]
struct InputProducer<'c> {
    cluster: &'c Cluster,
    topic: String,
    keys: u64,
    state: Arc<Mutex<InputState>>,
}

struct InputState {
    random: Random,
    /// All inputs so far, with their keys.
    inputs: BTreeMap<Input, Vec<u8>>,
}

impl InputProducer<'_> {
    fn state(&self) -> MutexGuard<'_, InputState> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Produces records with random keys. Each key has one partition.
    fn produce_records(&self, count: usize) {
        let mut state = self.state();
        let InputState { random, inputs } = &mut *state;
        let keys: Vec<u64> = (0..count).map(|_| random.below(0..self.keys)).collect();
        let record = |&key: &u64| {
            let partition = (key % PARTITIONS as u64) as i32;
            (Some(partition), Some(key_name(key)), "input")
        };
        let placed = self.cluster.produce(&self.topic, keys.iter().map(record));
        let placed = placed.iter().map(|at| (at.partition, at.offset));
        inputs.extend(placed.zip(keys.iter().map(|&key| key_name(key).into_bytes())));
    }

    /// Produces `count` records in batches, and the remainder at once when `ended` disconnects.
    fn produce_batches(&self, count: usize, ended: &mpsc::Receiver<()>) {
        let mut remaining = count;
        let batch = count.div_ceil(BATCHES);
        // The channel disconnects when the fault is over, or if injecting it panics.
        while remaining > 0
            && ended.recv_timeout(BATCH_INTERVAL) == Err(mpsc::RecvTimeoutError::Timeout)
        {
            self.produce_records(batch.min(remaining));
            remaining -= batch.min(remaining);
        }
        self.produce_records(remaining);
    }
}

fn key_name(key: u64) -> String {
    format!("key-{key}")
}

impl<'c> Pipeline<'c> {
    pub(crate) fn new(cluster: &'c Cluster, setup: Setup, random: Random) -> Pipeline<'c> {
        let (input, output) = (cluster.unique("input"), cluster.unique("output"));
        cluster.create_topic(&input, PARTITIONS, &[]);
        cluster.create_topic(&output, OUTPUT_PARTITIONS, &[]);
        let feed = InputProducer {
            cluster,
            topic: input.clone(),
            keys: setup.keys,
            state: Arc::new(Mutex::new(InputState {
                random,
                inputs: BTreeMap::new(),
            })),
        };
        Pipeline {
            cluster,
            group: new_group(cluster, setup.protocol),
            setup,
            input,
            output,
            feed,
            arguments: Vec::new(),
            slots: Vec::new(),
            is_key_unstuck: false,
            directory: Some(tempfile::tempdir().expect("a temporary directory")),
        }
    }

    /// Produces this many records while `act` runs. The first half is produced up front, as a backlog.
    pub(crate) fn while_producing<T>(
        &mut self,
        records: usize,
        act: impl FnOnce(&mut Self) -> T,
    ) -> T {
        let feed = self.feed.clone();
        feed.produce_records(records / 2);
        let (fault_guard, ended) = mpsc::channel();
        thread::scope(|scope| {
            scope.spawn(move || feed.produce_batches(records - records / 2, &ended));
            let _fault_guard: mpsc::Sender<()> = fault_guard;
            act(self)
        })
    }

    /// Returns a function with which another thread produces this many records.
    pub(crate) fn producer(&self) -> impl Fn(usize) + Send + use<'c> {
        let feed = self.feed.clone();
        move |records| feed.produce_records(records)
    }

    /// Adds a member slot, in which one process runs at a time and can be replaced. Returns its index.
    pub(crate) fn add_slot(&mut self) -> usize {
        self.slots.push(MemberSlot::default());
        self.slots.len() - 1
    }

    pub(crate) fn start(&mut self, slot: usize) {
        let process = format!("{slot}-{}", self.slots[slot].processes);
        let directory = self.directory.as_ref().expect("the log directory");
        let file = |kind: &str| directory.path().join(format!("{kind}-{process}"));
        let mut arguments = vec![
            format!("brokers={}", self.cluster.bootstrap()),
            format!("group={}", self.group),
            format!("topic={}", self.input),
            format!("output={}", self.output),
            format!("protocol={}", self.setup.protocol),
            format!("events={}", file("events").display()),
            format!("log={}", file("log").display()),
            "work=1000".to_owned(),
            "property.reconnect.backoff.max.ms=1000".to_owned(),
        ];
        arguments.extend(TRANSACTIONAL.map(str::to_owned));
        arguments.extend(self.arguments.iter().cloned());
        if self.setup.static_members {
            arguments.push(format!("property.group.instance.id=slot-{slot}"));
        }
        if !self.is_key_unstuck {
            arguments.push(format!("poison={}", key_name(STUCK_KEY)));
        }
        let slot = &mut self.slots[slot];
        slot.member = Some(MemberProcess::start(&arguments));
        slot.processes += 1;
    }

    fn member(&mut self, slot: usize) -> &mut MemberProcess {
        let member = self.slots[slot].member.as_mut();
        member.expect("a running member")
    }

    pub(crate) fn kill(&mut self, slot: usize) {
        let member = self.slots[slot].member.take();
        member.expect("a running member").kill();
    }

    pub(crate) fn pause(&mut self, slot: usize) {
        self.member(slot).pause();
        self.slots[slot].is_paused = true;
    }

    pub(crate) fn resume(&mut self, slot: usize) {
        self.member(slot).resume();
        self.slots[slot].is_paused = false;
    }

    /// Stops a member gracefully, and asserts that all its finished records are committed.
    pub(crate) fn leave(&mut self, slot: usize) {
        let member = self.slots[slot].member.take();
        let report = member.expect("a running member").stop();
        assert_eq!(report["all_committed"], true, "{report}");
    }

    /// Like [`leave`](Self::leave), at a time when the last commit may fail.
    pub(crate) fn leave_during_outage(&mut self, slot: usize) {
        let member = self.slots[slot].member.take();
        member.expect("a running member").stop();
    }

    /// Lets the stuck key's attempts succeed.
    pub(crate) fn unstick_key(&mut self) {
        self.is_key_unstuck = true;
        let members = self
            .slots
            .iter_mut()
            .filter_map(|slot| slot.member.as_mut());
        members.for_each(|member| member.send_command("heal"));
    }

    /// Waits until the running members own all partitions, and each has at least one.
    pub(crate) fn until_balanced(&mut self) {
        let mut held = Vec::new();
        let all = wait::try_until(WAIT_TIMEOUT, || {
            held = self.status_values("partitions");
            let all_have_one = held.iter().all(|&held| held > 0);
            (all_have_one && count::exactly(held.iter().sum::<u64>(), PARTITIONS)).then_some(())
        });
        assert!(all.is_some(), "the members own {held:?} partitions");
    }

    /// Restarts static members that the group has fenced, as a supervisor would. That can happen after a coordinator
    /// failover, since the new coordinator may only know the instance's previous process.
    fn restart_fenced(&mut self) {
        for slot in 0..self.slots.len() {
            let MemberSlot {
                member: Some(member),
                is_paused: false,
                ..
            } = &mut self.slots[slot]
            else {
                continue;
            };
            let ended = member.status()["ended"].to_string();
            if ended.contains("fenced by other consumer") {
                println!("  slot {slot} was fenced and restarts");
                self.kill(slot);
                self.start(slot);
            }
        }
    }

    /// Returns this status field of each running member.
    fn status_values(&mut self, name: &str) -> Vec<u64> {
        if self.setup.static_members {
            self.restart_fenced();
        }
        let running = self.slots.iter_mut().filter(|slot| !slot.is_paused);
        let members = running.filter_map(|slot| slot.member.as_mut());
        let field = |member: &mut MemberProcess| {
            let status = member.status();
            assert!(
                status["ended"].is_null(),
                "the member stopped on its own: {status}"
            );
            status[name].as_u64().expect("a number")
        };
        members.map(field).collect()
    }

    /// Produces records and waits for more outputs.
    pub(crate) fn until_more_outputs(&mut self, records: usize) {
        let before = self.output_ends();
        self.feed.produce_records(records);
        wait::until("outputs", WAIT_TIMEOUT, || {
            // Polling the status detects a member that has stopped.
            self.status_values("partitions");
            (self.output_ends() > before).then_some(())
        });
    }

    fn output_ends(&self) -> i64 {
        self.cluster.end_offsets(&self.output).iter().sum()
    }

    /// Returns true if a transaction with outputs is open.
    pub(crate) fn is_in_transaction(&self) -> bool {
        self.cluster.is_in_a_transaction(&self.output)
    }

    /// Checks the outputs so far, while members are still running.
    pub(crate) fn check_so_far(&self) -> RunStats {
        self.verify(Moment::Between)
    }

    /// Waits for the last record, stops all members gracefully, and checks all outputs.
    pub(crate) fn finish(&mut self) -> RunStats {
        let ends = self.cluster.end_offsets(&self.input);
        let mut committed = Vec::new();
        let all = wait::try_until(WAIT_TIMEOUT, || {
            self.status_values("partitions");
            let found = self.cluster.committed(&self.group, &self.input);
            committed = found.iter().map(|committed| committed.offset).collect();
            count::each_exactly(committed.iter().copied(), &ends).then_some(())
        });
        let mut statuses = || -> Vec<_> {
            let members = self
                .slots
                .iter_mut()
                .filter_map(|slot| slot.member.as_mut());
            members.map(|member| member.status().to_string()).collect()
        };
        assert!(
            all.is_some(),
            "committed {committed:?} of {ends:?}: {:#?}",
            statuses()
        );
        for slot in 0..self.slots.len() {
            if self.slots[slot].member.is_some() {
                self.leave(slot);
            }
        }
        // A killed member's open transaction ends when it times out.
        wait::until("all transactions have ended", WAIT_TIMEOUT, || {
            (!self.is_in_transaction()).then_some(())
        });
        self.verify(Moment::End)
    }

    fn verify(&self, moment: Moment) -> RunStats {
        let outputs = match moment {
            // A killed or paused member may have left a transaction open.
            Moment::Between => self.cluster.read_during_transaction(&self.output),
            Moment::End => self.cluster.read(&self.output),
        };
        let committed = self.cluster.committed(&self.group, &self.input);
        let state = self.feed.state();
        let result = verify(&state.inputs, &outputs, &committed, moment);
        result.unwrap_or_else(|violations| {
            panic!("{moment:?}, {} outputs:\n{violations}", outputs.len())
        })
    }

    /// Returns the number of outputs in aborted transactions.
    pub(crate) fn aborted_outputs(&self) -> usize {
        let all = self.cluster.read_uncommitted(&self.output).len();
        all - self.cluster.read(&self.output).len()
    }
}

impl Drop for Pipeline<'_> {
    fn drop(&mut self) {
        if thread::panicking() {
            let kept = self.directory.take().map(tempfile::TempDir::keep);
            eprintln!("the members' logs are in {kept:?}");
        }
    }
}
