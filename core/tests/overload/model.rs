//! A discrete-event model of members, each a real core with several partitions, that call one server.

use std::cmp::Reverse;
use std::collections::BinaryHeap;
use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use keyway_core::{
    Adaptive, Arrival, BatchConfig, BufferConfig, CircuitPolicy, Command, CommitConfig, Core,
    CoreConfig, Epoch, Finished, LaneNames, OverloadHooks, OverloadPolicy, PartitionSlot, Pushback,
    Report, Restored, RetryPolicy, RiderSource, RouteConfig, RouteId, RouteStatus, Shape, Task,
    Timestamp, Verdict, Work, WorkerIndex,
};
use keyway_offsets::{Limits, Offset, ThresholdRatio};
use keyway_rider::Rider;

use super::server::{Dependency, Response, Server, Trouble};

const ROUTE: RouteId = RouteId(0);
const PARTITIONS: usize = 3;
pub(super) const SECOND: Duration = Duration::from_secs(1);

const REJECTION_TIME: Duration = Duration::from_millis(1);

/// The number of keys if each record has its own.
pub(super) const UNIQUE: u32 = u32::MAX;

/// The number of healthy records that a member with a backlog has at least.
const BACKLOG: usize = 2_000;

#[derive(Clone, Copy, Debug)]
pub(super) enum Traffic {
    /// Each member has an endless backlog, with the keys in turn.
    Backlog,
    /// This many records arrive per second, with random keys.
    Live(f64),
    /// Healthy keys get the first number of records per second, and [`Model::keys`] bad keys the second.
    Tenants(f64, f64),
}

/// How long the server takes, relative to [`Model::latency`].
#[derive(Clone, Copy, Debug)]
pub(super) enum Spread {
    /// Within this fraction of it.
    Uniform(f64),
    Exponential,
    /// This fraction of the calls takes fifty times as long.
    Tail(f64),
}

#[derive(Clone, Copy, Debug)]
pub(super) struct Record {
    pub(super) key: u32,
    pub(super) is_bad: bool,
    pub(super) arrived_at: Timestamp,
    /// The response to its latest call.
    pub(super) response: Response,
}

/// One record's part in a finished call.
#[derive(Clone, Copy, Debug)]
pub(super) struct Call {
    pub(super) ends_at: Timestamp,
    pub(super) took: Duration,
    pub(super) member: usize,
    pub(super) attempt: u32,
    pub(super) record: Record,
}

struct InFlight {
    member: usize,
    worker: Option<WorkerIndex>,
    tasks: Vec<Task<Record>>,
    took: Duration,
}

struct Member {
    core: Core<Record>,
    /// The epoch and the next offset of each partition.
    partitions: Vec<(Epoch, i64)>,
    /// The number of incomplete records of healthy keys.
    healthy: usize,
    next_key: u32,
}

pub(super) struct Model {
    pub(super) server: Server,
    pub(super) latency: Duration,
    pub(super) spread: Spread,
    pub(super) retry_after: Option<Duration>,
    pub(super) traffic: Traffic,
    /// The producers' `linger.ms`: live records arrive at multiples of it.
    pub(super) linger: Duration,
    pub(super) keys: u32,
    /// The fraction of the keys that is bad.
    pub(super) bad_share: f64,
    pub(super) trouble: Option<Trouble>,
    /// The batch size of the members that join. A batch with a bad key is treated like that key.
    pub(super) batch: Option<usize>,
    pub(super) retry: RetryPolicy,
    pub(super) arrived: Vec<Record>,
    members: Vec<Member>,
    dependency: Dependency,
    now: Timestamp,
    next_arrival: Timestamp,
    in_flight: Vec<Option<InFlight>>,
    /// When each entry of `in_flight` ends.
    pending: BinaryHeap<Reverse<(Timestamp, usize)>>,
    calls: Vec<Call>,
    seed: u64,
    draws: u64,
}

/// Maps a number to a pseudo-random one above 0 and up to 1 (SplitMix64).
fn uniform(value: u64) -> f64 {
    let mixed = value.wrapping_add(1).wrapping_mul(0x9e37_79b9_7f4a_7c15);
    let mixed = (mixed ^ (mixed >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
    let mixed = (mixed ^ (mixed >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
    (((mixed ^ (mixed >> 31)) >> 11) + 1) as f64 / (1_u64 << 53) as f64
}

pub(super) fn at_second(second: u32) -> Timestamp {
    Timestamp::ZERO.after(second * SECOND)
}

impl Model {
    pub(super) fn new(server: Server, latency_millis: u64) -> Self {
        Self {
            server,
            latency: Duration::from_millis(latency_millis),
            spread: Spread::Uniform(0.01),
            retry_after: matches!(server, Server::FixedWindow(_)).then_some(SECOND),
            traffic: Traffic::Backlog,
            linger: Duration::from_nanos(1),
            keys: 2_000,
            bad_share: 0.0,
            trouble: None,
            batch: None,
            retry: RetryPolicy::fixed(SECOND),
            arrived: Vec::new(),
            members: Vec::new(),
            dependency: Dependency::default(),
            now: Timestamp::ZERO,
            next_arrival: Timestamp::ZERO,
            in_flight: Vec::new(),
            pending: BinaryHeap::new(),
            calls: Vec::new(),
            seed: 0,
            draws: 0,
        }
    }

    /// Returns a model with more random latencies, which depend on the seed.
    pub(super) fn seeded(server: Server, latency_millis: u64, seed: u64) -> Self {
        Self {
            seed: seed << 40,
            spread: Spread::Uniform(0.2),
            retry_after: None,
            ..Self::new(server, latency_millis)
        }
    }

    fn draw(&mut self) -> f64 {
        self.draws += 1;
        uniform(self.seed + self.draws)
    }

    pub(super) fn join(&mut self, concurrency: u32, adaptive: Adaptive) -> &mut Self {
        self.join_as(Shape::Pool { concurrency }, adaptive)
    }

    pub(super) fn join_as(&mut self, shape: Shape, adaptive: Adaptive) -> &mut Self {
        let mut core = Core::new(self.config(shape), Arc::default());
        let hooks = OverloadHooks {
            pushback: |record: &Record| {
                (record.response == Response::Rejected).then_some(Pushback::Overloaded)
            },
            ..OverloadHooks::default()
        };
        let policy = OverloadPolicy {
            adaptive,
            ..OverloadPolicy::default()
        };
        core.overload_control().configure(ROUTE, hooks, policy);
        core.enable_early_probes(ROUTE);
        let restored = Restored {
            committed: Some(Offset::ZERO),
            start: Offset::ZERO,
            map: None,
            leader_epoch: None,
            rider: Rider::None,
        };
        let assign = |_| {
            let slot = core.add_partition(ROUTE).expect("a free slot");
            (core.assigned(slot, &restored, self.now), 0)
        };
        let partitions = (0..PARTITIONS).map(assign).collect();
        self.members.push(Member {
            core,
            partitions,
            healthy: 0,
            next_key: 0,
        });
        self.serve(self.members.len() - 1);
        self
    }

    fn config(&self, shape: Shape) -> CoreConfig {
        let route = RouteConfig {
            shape,
            batch: self.batch.map(|max_records| BatchConfig {
                max_records,
                max_bytes: usize::MAX,
                wait: SECOND / 5,
                same_lane: false,
            }),
            retry: self.retry,
            circuit: Some(CircuitPolicy::default()),
            dead_letters: false,
        };
        // The records of bad keys pile up, and there is no key isolation here.
        CoreConfig {
            routes: vec![route],
            limits: Limits::new(1 << 24, ThresholdRatio::default()),
            buffers: BufferConfig {
                partition_records: 1 << 22,
                total_records: 1 << 24,
                ..BufferConfig::default()
            },
            commit: CommitConfig {
                interval: 86_400 * SECOND,
                ..CommitConfig::default()
            },
            riders: RiderSource::None,
        }
    }

    pub(super) fn status(&self) -> RouteStatus {
        self.members[0].core.status().routes.remove(0)
    }

    /// Runs until this second.
    pub(super) fn run_until(&mut self, second: u32) -> &mut Self {
        let end = at_second(second);
        loop {
            let members = self.members.iter();
            let deadlines = members.map(|member| member.core.next_deadline());
            let (deadline, mut member) = deadlines.zip(0..).min().expect("a member");
            let next = self.pending.peek().map(|call| call.0);
            let (ends_at, call) = next.unwrap_or((Timestamp::NEVER, 0));
            let linger = self.linger.as_nanos() as u64;
            let arrival = self
                .next_arrival
                .as_nanos()
                .div_ceil(linger)
                .saturating_mul(linger);
            let arrival = Timestamp::from_nanos(arrival);
            let next_event = deadline.min(ends_at).min(arrival);
            self.now = next_event.clamp(self.now, end);
            if self.now == end {
                return self;
            } else if ends_at <= self.now {
                self.pending.pop();
                member = self.finish(call);
            } else if arrival <= self.now {
                member = (self.draw() * 1e6) as usize % self.members.len();
                self.arrive_live(member);
            } else {
                self.members[member].core.tick(self.now);
                assert!(self.members[member].core.next_deadline() > self.now);
            }
            self.serve(member);
        }
    }

    fn is_bad(&self, key: u32) -> bool {
        match self.keys {
            UNIQUE => uniform(!self.seed - u64::from(key)) <= self.bad_share,
            // An exact share, scattered over the keys.
            keys => {
                let rank = (u64::from(key) * 7_919 + (self.seed >> 40)) % u64::from(keys);
                (rank as f64) < self.bad_share * f64::from(keys)
            }
        }
    }

    fn arrive_live(&mut self, member: usize) {
        let key = (self.draw() * f64::from(self.keys)) as u32 % self.keys;
        let (rate, key, is_bad) = match self.traffic {
            Traffic::Backlog => return self.next_arrival = Timestamp::NEVER,
            Traffic::Live(rate) => (rate, key, self.is_bad(key)),
            Traffic::Tenants(quiet, noisy) => match self.draw() * (quiet + noisy) <= noisy {
                true => (quiet + noisy, key, true),
                // Nine quiet tenants, each with as many keys as the noisy one.
                false => {
                    let tenant = 1 + (self.draw() * 8.999) as u32;
                    let key = key.wrapping_add(tenant.wrapping_mul(self.keys));
                    (quiet + noisy, key, false)
                }
            },
        };
        self.arrive(member, &[(key, is_bad)]);
        let gap = Duration::from_secs_f64(self.draw().ln().abs() / rate);
        self.next_arrival = self.next_arrival.after(gap);
    }

    fn arrive(&mut self, member: usize, keys: &[(u32, bool)]) {
        let (member, names) = (&mut self.members[member], LaneNames::new(0));
        for (slot, (epoch, next)) in (0..).map(PartitionSlot).zip(&mut member.partitions) {
            let mut arrivals = Vec::new();
            let is_here = |(key, _): &&(u32, bool)| *key as usize % PARTITIONS == slot.index();
            for &(key, is_bad) in keys.iter().filter(is_here) {
                let payload = Record {
                    key,
                    is_bad,
                    arrived_at: self.now,
                    response: Response::Done,
                };
                arrivals.push(Arrival {
                    offset: Offset::new(*next).expect("an offset"),
                    lane: names.keyed(slot, &key.to_be_bytes()),
                    bytes: 1,
                    leader_epoch: None,
                    payload,
                });
                *next += 1;
                member.healthy += usize::from(!is_bad);
                self.arrived.push(payload);
            }
            if !arrivals.is_empty() {
                member.core.records(slot, *epoch, &mut arrivals, self.now);
            }
            assert!(arrivals.is_empty(), "the buffer is full");
        }
    }

    /// Reports a call to its member, and returns that.
    fn finish(&mut self, call: usize) -> usize {
        let call = self.in_flight[call].take().expect("a call ends once");
        let member = &mut self.members[call.member];
        let response = call.tasks[0].payload.response;
        let result = |Task { at, payload }: Task<Record>| {
            self.calls.push(Call {
                ends_at: self.now,
                took: call.took,
                member: call.member,
                attempt: at.attempt,
                record: payload,
            });
            member.healthy -= usize::from(response == Response::Done && !payload.is_bad);
            let after = self.retry_after.filter(|_| response == Response::Rejected);
            let verdict = match response {
                Response::Done => Verdict::Done,
                _ => Verdict::Failed { payload, after },
            };
            Finished { at, verdict }
        };
        let report = Report {
            route: ROUTE,
            worker: call.worker,
            finished: call.tasks.into_iter().map(result).collect(),
            busy: call.took,
            slow: 1,
            batch_failed: self.batch.is_some() && response == Response::TimedOut,
        };
        member.core.completed(report, self.now);
        call.member
    }

    /// Refills a member's backlog, and starts the calls that it dispatches.
    fn serve(&mut self, member: usize) {
        let size = BACKLOG.min(self.keys as usize);
        while matches!(self.traffic, Traffic::Backlog) && self.members[member].healthy < size {
            let first = self.members[member].next_key;
            self.members[member].next_key += size as u32;
            let keys = (first..first + size as u32).map(|number| number % self.keys);
            let keys = Vec::from_iter(keys.map(|key| (key, self.is_bad(key))));
            self.arrive(member, &keys);
        }
        while let Some(command) = self.members[member].core.next_command() {
            let Command::Dispatch { work, worker, .. } = command else {
                continue;
            };
            let tasks = match work {
                Work::Batch(tasks) => tasks,
                Work::Records(mut tasks) => {
                    // Before the first report, a worker may get a second record. The engine takes it back from a slow call.
                    if tasks.len() > 1 {
                        let (core, from) = (&mut self.members[member].core, worker);
                        let from = from.unwrap_or(WorkerIndex(0));
                        core.taken_back(ROUTE, from, &mut tasks.split_off(1), self.now);
                    }
                    tasks
                }
            };
            self.start(member, worker, tasks);
        }
    }

    fn start(&mut self, member: usize, worker: Option<WorkerIndex>, mut tasks: Vec<Task<Record>>) {
        let draw = self.draw();
        let factor = match self.spread {
            Spread::Uniform(width) => 1.0 + width * (2.0 * draw - 1.0),
            Spread::Exponential => draw.ln().abs(),
            Spread::Tail(fraction) if draw <= fraction => 50.0,
            Spread::Tail(_) => 0.95 + 0.1 * draw,
        };
        let bad_records = tasks.iter().filter(|task| task.payload.is_bad).count();
        let trouble = (self.trouble, bad_records);
        let latency = self.latency.mul_f64(factor);
        let (response, took) = self
            .dependency
            .call(self.server, trouble, latency, self.now);
        let took = took.unwrap_or(REJECTION_TIME);
        for task in &mut tasks {
            task.payload.response = response;
        }
        self.pending
            .push(Reverse((self.now.after(took), self.in_flight.len())));
        self.in_flight.push(Some(InFlight {
            member,
            worker,
            tasks,
            took,
        }));
    }

    /// Returns the calls that ended in these seconds, once for each of their records.
    pub(super) fn calls(&self, seconds: Range<u32>) -> impl Iterator<Item = &Call> {
        let position = |second| {
            let is_earlier = |call: &Call| call.ends_at < at_second(second);
            self.calls.partition_point(is_earlier)
        };
        self.calls[position(seconds.start)..position(seconds.end)].iter()
    }

    /// Returns how many records of bad or healthy keys got this response per second.
    pub(super) fn rate(&self, seconds: Range<u32>, is_bad: bool, response: Response) -> f64 {
        let calls = self.calls(seconds.clone()).map(|call| call.record);
        let found = calls.filter(|record| (record.is_bad, record.response) == (is_bad, response));
        found.count() as f64 / seconds.len() as f64
    }

    /// Returns the healthy keys' successes per second, and their rejections per success.
    pub(super) fn rates(&self, seconds: Range<u32>) -> (f64, f64) {
        let done = self.rate(seconds.clone(), false, Response::Done);
        (done, self.rate(seconds, false, Response::Rejected) / done)
    }

    /// Returns the smallest share of the successes that a member has.
    pub(super) fn smallest_share(&self, seconds: Range<u32>) -> f64 {
        let mut successes = vec![0.0; self.members.len()];
        for call in self.calls(seconds) {
            successes[call.member] += f64::from(call.record.response == Response::Done);
        }
        successes.iter().copied().fold(f64::MAX, f64::min) / successes.iter().sum::<f64>()
    }

    pub(super) fn median_latency(&self, seconds: Range<u32>) -> Duration {
        let mut latencies: Vec<_> = self.calls(seconds).map(|call| call.took).collect();
        latencies.sort_unstable();
        latencies[latencies.len() / 2]
    }
}
