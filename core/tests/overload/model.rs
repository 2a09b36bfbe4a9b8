//! A discrete-event model of members, each with several partitions, that call one server.

use std::cmp::Reverse;
use std::collections::{BinaryHeap, VecDeque};
use std::ops::Range;
use std::time::Duration;

use keyway_core::{Adaptive, RouteStatus, Shape, Task, Timestamp, WorkerIndex};

use super::faults::{Downtime, Faults};
use super::member::{Action, Consumer, EndedCall, Keyway, Settings};
use super::plain::PlainRetries;
use super::server::{Dependency, Response, Server, TIMEOUT, Trouble};
use crate::support::seeds::uniform;

/// The number of tenants, among which the keys are divided.
const TENANTS: u32 = 7;

pub(super) const SECOND: Duration = Duration::from_secs(1);

const REJECTION_TIME: Duration = Duration::from_millis(1);
const SKIP_TIME: Duration = Duration::from_micros(10);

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
    /// Only the records of [`Model::script`] arrive.
    Scripted,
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
    /// The record's position in [`Model::arrived`].
    pub(super) id: u32,
    pub(super) key: u32,
    pub(super) tenant: [u8; 1],
    pub(super) is_bad: bool,
    /// True if the handler skips it without a call.
    pub(super) is_ignored: bool,
    pub(super) arrived_at: Timestamp,
    pub(super) calls: u32,
    /// The response to its latest call.
    pub(super) response: Response,
}

impl keyway_core::Prefetch for Record {}

/// One record's part in a finished call.
#[derive(Clone, Copy, Debug)]
pub(super) struct Call {
    pub(super) ends_at: Timestamp,
    pub(super) took: Duration,
    pub(super) member: usize,
    pub(super) attempt: u32,
    /// The number of records in the call.
    pub(super) size: usize,
    pub(super) record: Record,
}

struct InFlight {
    member: usize,
    worker: Option<WorkerIndex>,
    tasks: Vec<Task<Record>>,
    started_at: Timestamp,
}

struct Member {
    consumer: Box<dyn Consumer>,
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
    /// The fraction of the healthy records that the handler skips.
    pub(super) ignored_share: f64,
    /// After this time a call fails, although the server would respond.
    pub(super) timeout: Duration,
    pub(super) trouble: Option<Trouble>,
    pub(super) faults: Faults,
    /// How the server rejects a call beyond its capacity.
    pub(super) when_full: Response,
    pub(super) settings: Settings,
    pub(super) arrived: Vec<Record>,
    pub(super) given_up: Vec<(Record, Timestamp)>,
    pub(super) crashes: u32,
    /// The arrival time and the key of each scripted record that is still to come, and whether it is bad.
    script: VecDeque<(Timestamp, u32, bool)>,
    members: Vec<Member>,
    pub(super) dependency: Dependency,
    now: Timestamp,
    next_arrival: Timestamp,
    in_flight: Vec<Option<InFlight>>,
    /// When each entry of `in_flight` ends.
    pending: BinaryHeap<Reverse<(Timestamp, usize)>>,
    calls: Vec<Call>,
    seed: u64,
    draws: u64,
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
            ignored_share: 0.0,
            timeout: Duration::MAX,
            trouble: None,
            faults: Faults::default(),
            when_full: Response::Rejected,
            settings: Settings::default(),
            arrived: Vec::new(),
            given_up: Vec::new(),
            crashes: 0,
            script: VecDeque::new(),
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
        self.add_member(Keyway::new(self.settings, shape, adaptive, self.now))
    }

    pub(super) fn join_plain(&mut self, concurrency: u32) -> &mut Self {
        self.add_member(PlainRetries::new(self.settings, concurrency))
    }

    fn add_member(&mut self, consumer: impl Consumer + 'static) -> &mut Self {
        self.members.push(Member {
            consumer: Box::new(consumer),
            healthy: 0,
            next_key: 0,
        });
        self.serve(self.members.len() - 1);
        self
    }

    /// Sets the records that arrive, in order of time. Each goes to the member that owns its key.
    pub(super) fn script(&mut self, records: Vec<(Timestamp, u32, bool)>) {
        (self.traffic, self.script) = (Traffic::Scripted, records.into());
    }

    /// Forgets the records so far, which must be complete, and has the script begin again.
    pub(super) fn forget_records(&mut self) {
        self.arrived.clear();
        self.calls.clear();
        self.given_up.clear();
        self.next_arrival = self.now;
    }

    pub(super) fn status(&self) -> RouteStatus {
        self.members[0].consumer.status().expect("a core")
    }

    /// Runs until this second.
    pub(super) fn run_until(&mut self, second: u32) -> &mut Self {
        self.run_to(at_second(second))
    }

    pub(super) fn run_for(&mut self, time: Duration) -> &mut Self {
        self.run_to(self.now.after(time))
    }

    /// Runs for this time, in which the first member starts no call.
    pub(super) fn pause_for(&mut self, time: Duration) -> &mut Self {
        for (is_paused, time) in [(true, time), (false, Duration::ZERO)] {
            self.members[0].consumer.set_paused(is_paused, self.now);
            self.serve(0);
            self.run_for(time);
        }
        self
    }

    fn run_to(&mut self, end: Timestamp) -> &mut Self {
        loop {
            let members = self.members.iter();
            let deadlines = members.map(|member| member.consumer.next_deadline());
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
                self.members[member].consumer.tick(self.now);
                assert!(self.members[member].consumer.next_deadline() > self.now);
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
            Traffic::Scripted => return self.arrive_scripted(),
            Traffic::Live(rate) => (rate, key, self.is_bad(key)),
            Traffic::Tenants(quiet, noisy) => {
                if self.draw() * (quiet + noisy) <= noisy {
                    (quiet + noisy, key, true)
                } else {
                    // Nine quiet tenants, each with as many keys as the noisy one.
                    let tenant = 1 + (self.draw() * 8.999) as u32;
                    let key = key.wrapping_add(tenant.wrapping_mul(self.keys));
                    (quiet + noisy, key, false)
                }
            }
        };
        self.arrive(member, &[(key, is_bad)]);
        let gap = Duration::from_secs_f64(self.draw().ln().abs() / rate);
        self.next_arrival = self.next_arrival.after(gap);
    }

    fn arrive_scripted(&mut self) {
        let due = self.script.partition_point(|(at, ..)| *at <= self.now);
        let due = Vec::from_iter(
            self.script
                .drain(..due)
                .map(|(_, key, is_bad)| (key, is_bad)),
        );
        let members = self.members.len();
        for member in 0..members {
            let is_own = |(key, _): &(u32, bool)| {
                (uniform((*key).into()) * 1e6) as usize % members == member
            };
            self.arrive(member, &Vec::from_iter(due.iter().copied().filter(is_own)));
            self.serve(member);
        }
        self.next_arrival = self.script.front().map_or(Timestamp::NEVER, |(at, ..)| *at);
    }

    fn arrive(&mut self, member: usize, keys: &[(u32, bool)]) {
        let (member, first) = (&mut self.members[member], self.arrived.len());
        for &(key, is_bad) in keys {
            member.healthy += usize::from(!is_bad);
            self.arrived.push(Record {
                id: self.arrived.len() as u32,
                key,
                tenant: [(key % TENANTS) as u8],
                is_bad,
                is_ignored: !is_bad
                    && uniform(!self.seed - self.arrived.len() as u64) <= self.ignored_share,
                arrived_at: self.now,
                calls: 0,
                response: Response::Done,
            });
        }
        member.consumer.arrive(&self.arrived[first..], self.now);
    }

    /// Reports a call to its member, and returns that.
    fn finish(&mut self, call: usize) -> usize {
        let is_timed = !self.faults.has_untimed_calls || !call.is_multiple_of(4);
        let call = self.in_flight[call].take().expect("a call ends once");
        let member = &mut self.members[call.member];
        let (response, took) = (
            call.tasks[0].payload.response,
            self.now.since(call.started_at),
        );
        for &Task { at, payload } in &call.tasks {
            self.calls.push(Call {
                ends_at: self.now,
                took,
                member: call.member,
                attempt: at.attempt,
                size: call.tasks.len(),
                record: payload,
            });
            member.healthy -= usize::from(response == Response::Done && !payload.is_bad);
        }
        let ended = EndedCall {
            worker: call.worker,
            tasks: call.tasks,
            took: took * u32::from(is_timed),
            retry_after: self.retry_after.filter(|_| response == Response::Rejected),
        };
        member.consumer.finish(ended, self.now);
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
        while let Some(action) = self.members[member].consumer.next_action(self.now) {
            match action {
                Action::Call(worker, tasks) => self.start(member, worker, tasks),
                Action::GiveUp(record) => self.given_up.push((record, self.now)),
            }
        }
    }

    fn start(&mut self, member: usize, worker: Option<WorkerIndex>, mut tasks: Vec<Task<Record>>) {
        let (response, took) = self.call(&tasks);
        for Task { payload, .. } in &mut tasks {
            (payload.response, payload.calls) = (response, payload.calls + 1);
        }
        self.pending
            .push(Reverse((self.now.after(took), self.in_flight.len())));
        self.in_flight.push(Some(InFlight {
            member,
            worker,
            tasks,
            started_at: self.now,
        }));
    }

    /// Returns three random numbers for a call. With a script they depend on its record, and not on the consumer.
    fn luck(&mut self, first: &Record) -> [f64; 3] {
        let call =
            uniform(self.seed + u64::from(first.id) * 256 + u64::from(first.calls)).to_bits();
        let [replica, noise, latency] =
            [0, 1, 2].map(|index| uniform(call.wrapping_mul(3).wrapping_add(index)));
        match self.traffic {
            Traffic::Scripted => [replica, noise, latency],
            _ => [replica, noise, self.draw()],
        }
    }

    /// Returns the response to a call, and its duration.
    fn call(&mut self, tasks: &[Task<Record>]) -> (Response, Duration) {
        if tasks.iter().all(|task| task.payload.is_ignored) {
            return (Response::Done, SKIP_TIME);
        }
        let [replica, noise, draw] = self.luck(&tasks[0].payload);
        let factor = match self.spread {
            Spread::Uniform(width) => 1.0 + width * (2.0 * draw - 1.0),
            Spread::Exponential => draw.ln().abs(),
            Spread::Tail(fraction) if draw <= fraction => 50.0,
            Spread::Tail(_) => 0.95 + 0.1 * draw,
        };
        let latency = self.latency.mul_f64(factor);
        let bad_records = tasks.iter().filter(|task| task.payload.is_bad).count();
        let (response, took) = match (
            self.faults.at_start([replica, noise], self.now),
            self.trouble,
        ) {
            (Some(Response::TimedOut), _) => (Response::TimedOut, TIMEOUT),
            (Some(response @ (Response::Error | Response::Reset)), _) => (response, latency),
            (Some(response), _) => return (response, REJECTION_TIME),
            (None, Some(Trouble::Crashes(downtime))) if bad_records > 0 => {
                return self.crash(downtime);
            }
            (None, trouble) => {
                match self
                    .dependency
                    .call(self.server, (trouble, bad_records), latency, self.now)
                {
                    (response, Some(took)) => (response, took),
                    (_, None) if bad_records > 0 => (Response::Rejected, REJECTION_TIME),
                    (_, None) => (self.when_full, REJECTION_TIME),
                }
            }
        };
        let cut_off = self.faults.cut_off(replica, took, self.now);
        match (cut_off, self.faults.proxy.when_cut_off()) {
            (Some(_), Response::TimedOut) => (Response::TimedOut, TIMEOUT),
            (Some(took), response) => (response, took),
            (None, _) if took > self.timeout => (Response::TimedOut, self.timeout),
            (None, _) => (response, took),
        }
    }

    /// Takes the server down, and cuts off all its calls. Returns the result of the call that has caused it.
    fn crash(&mut self, downtime: Duration) -> (Response, Duration) {
        self.crashes += 1;
        self.faults.downtimes.push(Downtime {
            during: self.now..self.now.after(downtime),
            share: 1.0,
        });
        let (response, ends_at) = (
            self.faults.proxy.when_cut_off(),
            self.now.after(REJECTION_TIME),
        );
        for Reverse((due, index)) in std::mem::take(&mut self.pending) {
            if due < self.now.after(self.faults.report_skew) {
                self.pending.push(Reverse((due, index)));
                continue;
            }
            let call = self.in_flight[index].as_mut().expect("a call in flight");
            for task in call.tasks.iter_mut().filter(|_| due > ends_at) {
                task.payload.response = response;
            }
            self.pending.push(Reverse((due.min(ends_at), index)));
        }
        (response, REJECTION_TIME)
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
