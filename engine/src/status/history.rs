//! The recent past of a member, kept in the process so that it is there when the dashboards are not.

use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Duration;

use keyway_core::{Durations, Timestamp};

use super::Status;

/// The time between two samples.
pub(crate) const SAMPLE_EVERY: Duration = Duration::from_secs(10);

/// The samples of an hour, for the count of dead letters.
const MOST_SAMPLES: u64 = 360;

/// The most events: more than a page shows without scrolling.
const MOST_EVENTS: usize = 50;

/// The figures at one moment. Counts are those since the start.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Sample {
    pub(crate) at: Timestamp,
    pub(crate) done: u64,
    pub(crate) failed: u64,
    pub(crate) dead_letters: u64,
    pub(crate) remaining: u64,
    pub(crate) late: Duration,
    pub(crate) calls: usize,
}

impl Sample {
    pub(crate) fn of(status: &Status, at: Timestamp) -> Self {
        Self {
            at,
            done: status.completed,
            failed: status.failed,
            dead_letters: status.dead_letters,
            remaining: status.lag(),
            late: status.late().unwrap_or_default(),
            calls: status.calls(),
        }
    }

    /// Returns the records done each second since an earlier sample.
    pub(crate) fn rate_since(&self, earlier: &Self) -> f64 {
        let time = self.at.since(earlier.at).max(Duration::from_secs(1));
        (self.done - earlier.done) as f64 / time.as_secs_f64()
    }
}

/// Something that happened to the member.
#[derive(Clone, Debug)]
pub(crate) struct Event {
    /// Milliseconds since 1970.
    pub(crate) at: i64,
    pub(crate) what: &'static str,
    pub(crate) text: String,
}

/// Samples and events, the oldest first. A clone shares them until the next one is added.
#[derive(Clone, Default)]
pub(crate) struct History {
    /// One at the start, and one for each 10 s since.
    pub(crate) samples: Arc<VecDeque<Sample>>,
    /// The figures of the latest snapshot.
    pub(crate) latest: Sample,
    pub(crate) events: Arc<VecDeque<Event>>,
    /// The times of calls in the 10 s before the last sample, and since.
    calls: [Durations; 2],
}

impl History {
    /// Notes the figures of a snapshot. Returns true if it was time for a sample.
    pub(crate) fn note(&mut self, latest: Sample) -> bool {
        self.latest = latest;
        let step = |at: Timestamp| at.as_nanos() / SAMPLE_EVERY.as_nanos() as u64;
        // More than one if the thread stood still, or a test's clock has jumped.
        let due = self
            .samples
            .back()
            .map_or(1, |last| step(latest.at).saturating_sub(step(last.at)));
        for _ in 0..due.min(MOST_SAMPLES + 1) {
            push(&mut self.samples, latest, MOST_SAMPLES as usize + 1);
            self.calls[0] = std::mem::take(&mut self.calls[1]);
        }
        due > 0
    }

    pub(crate) fn note_calls(&mut self, calls: &Durations) {
        self.calls[1].merge(calls);
    }

    pub(crate) fn note_event(&mut self, event: Event) {
        push(&mut self.events, event, MOST_EVENTS);
    }

    /// Returns the last sample that is at least so old, or else the first.
    pub(crate) fn before(&self, time: Duration) -> &Sample {
        let steps = (time.as_secs() / SAMPLE_EVERY.as_secs()) as usize;
        let index = self.samples.len().saturating_sub(steps + 1);
        self.samples.get(index).unwrap_or(&self.latest)
    }

    /// Returns the times of the calls in the last 10 to 20 s.
    pub(crate) fn recent_calls(&self) -> Durations {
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

fn push<T: Clone>(list: &mut Arc<VecDeque<T>>, item: T, most: usize) {
    let list = Arc::make_mut(list);
    if list.len() >= most {
        list.pop_front();
    }
    list.push_back(item);
}
