//! Detects topics whose records mostly become dead letters, or expire. They count as complete, so throughput and lag look healthy.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;
use std::time::Duration;

use keyway_core::{PartitionStats, Timestamp};

use crate::base::error_text::shown_error;
use crate::member::slots::Slots;
use crate::member::writes::Writes;
use crate::status::snapshot::{Trouble, TroubleKind};

/// The min number of unhandled records in the window that are a problem, if they are at least half of it.
const MIN_UNHANDLED: u64 = 10;

/// The window has the records of this time, so that a short series of bad records in a busy topic is no problem.
const MIN_WINDOW: Duration = Duration::from_secs(10);

/// In a quiet topic the window extends until it has this many records..
const MIN_WINDOW_RECORDS: u64 = 2 * MIN_UNHANDLED;

/// ..or is this long.
const MAX_WINDOW: Duration = Duration::from_secs(600);

/// The latest completions of each topic, once for each kind of problem.
#[derive(Default)]
pub(super) struct UnhandledShares {
    windows: BTreeMap<(TroubleKind, Arc<str>), Window>,
    /// By topic, the filtered records that are not complete yet.
    filtered: BTreeMap<Arc<str>, u64>,
}

#[derive(Default)]
struct Window {
    /// The time, the completed records and the unhandled ones among them, for each snapshot.
    steps: VecDeque<(Timestamp, u64, u64)>,
    completed: u64,
    unhandled: u64,
    /// Since when the unhandled records have been a problem.
    since: Option<Timestamp>,
}

impl Window {
    fn add(&mut self, completed: u64, unhandled: u64, now: Timestamp) {
        self.completed += completed;
        self.unhandled += unhandled;
        match self.steps.back_mut() {
            Some(step) if step.0 == now => *step = (now, step.1 + completed, step.2 + unhandled),
            _ => self.steps.push_back((now, completed, unhandled)),
        }
    }

    fn advance(&mut self, now: Timestamp) {
        while let Some(&(at, completed, unhandled)) = self.steps.front() {
            let is_spare =
                now.since(at) > MIN_WINDOW && self.completed - completed >= MIN_WINDOW_RECORDS;
            if !is_spare && now.since(at) <= MAX_WINDOW {
                break;
            }
            self.steps.pop_front();
            self.completed -= completed;
            self.unhandled -= unhandled;
        }
        let is_problem = self.unhandled >= MIN_UNHANDLED && 2 * self.unhandled >= self.completed;
        self.since = is_problem.then(|| self.since.unwrap_or(now));
    }
}

impl UnhandledShares {
    /// Adds a partition's counters since the previous snapshot.
    pub(super) fn add(&mut self, topic: &Arc<str>, counters: &PartitionStats, now: Timestamp) {
        // Filtered records would hide that all others fail. With transactions they are counted before they complete.
        let pending = self.filtered.remove(topic).unwrap_or(0) + counters.filtered;
        let completed = counters.completed.saturating_sub(pending);
        if pending > counters.completed {
            self.filtered
                .insert(Arc::clone(topic), pending - counters.completed);
        }
        for (kind, unhandled) in [
            (TroubleKind::DeadLettering, counters.dead_letters),
            (TroubleKind::Expiring, counters.expired),
        ] {
            if completed > 0 || unhandled > 0 {
                let window = self.windows.entry((kind, Arc::clone(topic))).or_default();
                window.add(completed, unhandled, now);
            }
        }
    }

    /// Returns one problem for each such topic.
    pub(super) fn troubles(
        &mut self,
        slots: &Slots,
        writes: &Writes,
        now: Timestamp,
    ) -> Vec<Trouble> {
        self.windows.retain(|_, window| {
            window.advance(now);
            !window.steps.is_empty()
        });
        let trouble = |((kind, topic), window): (&(TroubleKind, Arc<str>), &Window)| {
            let lasting = now.since(window.since?);
            Some(Trouble {
                topic: Some(Arc::clone(topic)),
                error: writes
                    .last_dead_letter_cause(slots.route_of(topic)?)
                    .filter(|_| *kind == TroubleKind::DeadLettering)
                    .map(|error| shown_error(error)),
                ..Trouble::new(*kind, lasting)
            })
        };
        self.windows.iter().filter_map(trouble).collect()
    }
}
