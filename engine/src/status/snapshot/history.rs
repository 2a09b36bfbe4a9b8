//! A member's recent history, kept in the process so that it is available when dashboards are not.

use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Duration;

use keyway_core::{Durations, Timestamp};

use super::Status;

/// The time between two samples.
pub(crate) const SAMPLE_INTERVAL: Duration = Duration::from_secs(10);

/// One hour of samples, for the count of dead letters.
const MAX_SAMPLES: u64 = 360;

/// Maximum events kept: more than a page shows without scrolling.
const MAX_EVENTS: usize = 50;

/// An event repeats if an equal one is among this many of the latest.
const FOLDED_WITHIN: usize = 10;

/// The main statistics at one moment. Counters are totals since the start.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Sample {
    pub(crate) at: Timestamp,
    pub(crate) done: u64,
    pub(crate) failed: u64,
    pub(crate) rejected: u64,
    pub(crate) dead_letters: u64,
    pub(crate) remaining: u64,
    pub(crate) time_lag: Duration,
    pub(crate) calls: usize,
}

impl Sample {
    pub(crate) fn of(status: &Status, at: Timestamp) -> Self {
        Self {
            at,
            done: status.completed,
            failed: status.failed,
            rejected: status.overloaded,
            dead_letters: status.dead_letters,
            remaining: status.lag(),
            time_lag: status.late().unwrap_or_default(),
            calls: status.calls(),
        }
    }

    /// Returns the throughput in records per second since an earlier sample.
    pub(crate) fn rate_since(&self, earlier: &Self) -> f64 {
        (self.done - earlier.done) as f64 / self.seconds_since(earlier)
    }

    /// Returns the part of that throughput that became dead letters.
    pub(crate) fn dead_letter_rate_since(&self, earlier: &Self) -> f64 {
        (self.dead_letters - earlier.dead_letters) as f64 / self.seconds_since(earlier)
    }

    fn seconds_since(&self, earlier: &Self) -> f64 {
        self.at.since(earlier.at).as_secs_f64().max(1.0)
    }
}

/// An entry in the member's event log.
#[derive(Clone, Debug)]
pub(crate) struct Event {
    /// Milliseconds since the Unix epoch.
    pub(crate) at: i64,
    pub(crate) kind: &'static str,
    pub(crate) text: String,
    /// How many equal events this one stands for. `at` is the time of the last.
    pub(crate) count: u64,
}

/// Samples and events, the oldest first. A clone shares them until the next one is added.
#[derive(Clone, Default)]
pub(crate) struct History {
    /// The first sample is taken at startup, then one every 10 s.
    pub(crate) samples: Arc<VecDeque<Sample>>,
    /// The statistics of the latest snapshot.
    pub(crate) latest: Sample,
    pub(crate) events: Arc<VecDeque<Event>>,
    /// Handler call durations: `[0]` for the 10 s before the last sample, and `[1]` since the last sample.
    calls: [Durations; 2],
}

impl History {
    /// Records a snapshot's statistics. Returns true if a sample was due.
    pub(crate) fn record_sample(&mut self, latest: Sample) -> bool {
        self.latest = latest;
        let step = |at: Timestamp| at.as_nanos() / SAMPLE_INTERVAL.as_nanos() as u64;
        // Several samples are due if the thread stalled, or a test's clock jumped.
        let due = self
            .samples
            .back()
            .map_or(1, |last| step(latest.at).saturating_sub(step(last.at)));
        for _ in 0..due.min(MAX_SAMPLES + 1) {
            push_bounded(&mut self.samples, latest, MAX_SAMPLES as usize + 1);
            self.calls[0] = std::mem::take(&mut self.calls[1]);
        }
        due > 0
    }

    pub(crate) fn record_call_durations(&mut self, calls: &Durations) {
        self.calls[1].merge(calls);
    }

    /// Adds an event. One that keeps repeating is folded: its first occurrence stays, and its latest counts the others.
    pub(crate) fn record_event(&mut self, mut event: Event) {
        let recent = self.events.iter().enumerate().rev().take(FOLDED_WITHIN);
        let mut equal =
            recent.filter(|(_, other)| (other.kind, &other.text) == (event.kind, &event.text));
        if let Some((index, latest)) = equal.next()
            && (latest.count > 1 || equal.next().is_some())
        {
            event.count += latest.count;
            Arc::make_mut(&mut self.events).remove(index);
        }
        push_bounded(&mut self.events, event, MAX_EVENTS);
    }

    /// Returns the records completed per second in the last 10 to 20 s.
    pub(crate) fn throughput(&self) -> f64 {
        self.latest.rate_since(self.sample_before(SAMPLE_INTERVAL))
    }

    /// Returns the records per second whose calls were rejected as overloaded in that time.
    pub(crate) fn rejection_rate(&self) -> f64 {
        let earlier = self.sample_before(SAMPLE_INTERVAL);
        (self.latest.rejected - earlier.rejected) as f64 / self.latest.seconds_since(earlier)
    }

    /// Returns the latest sample that is at least `time` old, or else the oldest.
    pub(crate) fn sample_before(&self, time: Duration) -> &Sample {
        let steps = (time.as_secs() / SAMPLE_INTERVAL.as_secs()) as usize;
        let index = self.samples.len().saturating_sub(steps + 1);
        self.samples.get(index).unwrap_or(&self.latest)
    }

    /// Returns the call durations of the last 10 to 20 s.
    pub(crate) fn recent_call_durations(&self) -> Durations {
        let mut calls = self.calls[0].clone();
        calls.merge(&self.calls[1]);
        calls
    }
}

impl std::fmt::Debug for History {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("History").finish_non_exhaustive()
    }
}

fn push_bounded<T: Clone>(list: &mut Arc<VecDeque<T>>, item: T, max: usize) {
    let list = Arc::make_mut(list);
    if list.len() >= max {
        list.pop_front();
    }
    list.push_back(item);
}
