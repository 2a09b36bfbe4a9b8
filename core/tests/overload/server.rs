//! The model's dependency: its capacity, and what it does with the calls of bad keys.

use std::cmp::Reverse;
use std::collections::BinaryHeap;
use std::ops::Range;
use std::time::Duration;

use keyway_core::Timestamp;

/// The time after which a hanging call fails.
pub(super) const TIMEOUT: Duration = Duration::from_secs(30);

/// How the server treats calls beyond its capacity.
#[derive(Clone, Copy, Debug)]
pub(super) enum Server {
    /// It rejects calls above this concurrency.
    Rejects(usize),
    /// It accepts this many calls in each second of its clock.
    FixedWindow(usize),
    /// It accepts this many calls per second, with a burst of one second.
    TokenBucket(usize),
    /// It runs this many calls at once, and queues the others. It also finishes those that have timed out.
    Queues(usize),
}

pub(super) const UNLIMITED: Server = Server::Rejects(usize::MAX);

/// What happens to a call with a bad key.
#[derive(Clone, Copy, Debug)]
pub(super) enum Trouble {
    Rejected,
    Hangs,
    Fails,
    Gets(Response),
    GetsAfter(Response, Duration),
    /// The server goes down with all its calls, for this long.
    Crashes(Duration),
    /// All bad keys share this limit on their records.
    Quota(Server),
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Response {
    Done,
    /// Explicit pushback, such as a 429.
    Rejected,
    TimedOut,
    /// The server's own error, such as a 500.
    Error,
    /// A 503 without `Retry-After`.
    Bare503,
    BadGateway,
    /// The connection was closed before the response.
    Reset,
    /// The connection was refused, so the request was not sent.
    Refused,
}

/// The state of one capacity.
#[derive(Debug, Default)]
struct Load {
    /// When each call in the server ends.
    busy_until: BinaryHeap<Reverse<Timestamp>>,
    /// The time of the latest call in seconds, and how much of a rate limit was used then.
    used: (f64, f64),
    /// No call makes progress in this time.
    stall: Range<Timestamp>,
}

impl Load {
    /// Returns when an accepted call ends. It takes `cost` from a rate limit.
    fn admit(
        &mut self,
        (server, cost): (Server, f64),
        latency: Duration,
        now: Timestamp,
    ) -> Option<Timestamp> {
        while self.busy_until.peek().is_some_and(|until| until.0 <= now) {
            self.busy_until.pop();
        }
        let (seconds, (before, used)) = (now.since(Timestamp::ZERO).as_secs_f64(), self.used);
        let mut take = |rate: usize, used: f64| {
            let is_accepted = used + cost <= rate as f64;
            self.used = (seconds, used + cost * f64::from(is_accepted));
            is_accepted.then_some(now)
        };
        let starts_at = match server {
            Server::Rejects(capacity) if self.busy_until.len() >= capacity => return None,
            Server::FixedWindow(rate) if seconds.floor() > before.floor() => take(rate, 0.0)?,
            Server::FixedWindow(rate) => take(rate, used)?,
            Server::TokenBucket(rate) => {
                take(rate, (used - (seconds - before) * rate as f64).max(0.0))?
            }
            Server::Queues(workers) if self.busy_until.len() >= workers => self.busy_until.pop()?.0,
            _ => now,
        };
        let mut ends_at = starts_at.after(latency);
        if ends_at > self.stall.start {
            ends_at = ends_at.after(self.stall.end.since(starts_at.max(self.stall.start)));
        }
        self.busy_until.push(Reverse(ends_at));
        Some(ends_at)
    }
}

#[derive(Debug, Default)]
pub(super) struct Dependency {
    all: Load,
    bad_keys: Load,
}

impl Dependency {
    pub(super) fn stall(&mut self, during: Range<Timestamp>) {
        self.all.stall = during;
    }

    /// Returns the response to a call, and its duration unless it is a rejection.
    pub(super) fn call(
        &mut self,
        server: Server,
        (trouble, bad_records): (Option<Trouble>, usize),
        latency: Duration,
        now: Timestamp,
    ) -> (Response, Option<Duration>) {
        let is_admitted = match trouble.filter(|_| bad_records > 0) {
            None => true,
            Some(Trouble::Hangs | Trouble::Gets(Response::TimedOut)) => {
                return (Response::TimedOut, Some(TIMEOUT));
            }
            Some(Trouble::Fails | Trouble::Crashes(_)) => return (Response::Error, Some(latency)),
            Some(Trouble::Gets(response)) => return (response, Some(latency)),
            Some(Trouble::GetsAfter(response, took)) => return (response, Some(took)),
            Some(Trouble::Rejected) => false,
            Some(Trouble::Quota(quota)) => {
                let quota = (quota, bad_records as f64);
                self.bad_keys.admit(quota, latency, now).is_some()
            }
        };
        match is_admitted.then(|| self.all.admit((server, 1.0), latency, now)) {
            Some(Some(ends_at)) => (Response::Done, Some(ends_at.since(now))),
            _ => (Response::Rejected, None),
        }
    }
}
