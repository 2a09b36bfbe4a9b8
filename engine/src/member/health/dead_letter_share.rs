//! Detects topics whose records mostly become dead letters. They count as complete, so throughput and lag look healthy.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;
use std::time::Duration;

use keyway_core::{Tally, Timestamp};

use crate::base::error_text::shown_error;
use crate::member::slots::Slots;
use crate::member::writes::Writes;
use crate::status::snapshot::{Trouble, TroubleKind};

/// The min number of dead letters in the window that are a problem, if they are at least half of it.
const MIN_DEAD_LETTERS: u64 = 10;

/// The window has the records of this time, so that a short series of bad records in a busy topic is no problem.
const MIN_WINDOW: Duration = Duration::from_secs(10);

/// In a quiet topic the window extends until it has this many records..
const MIN_WINDOW_RECORDS: u64 = 2 * MIN_DEAD_LETTERS;

/// ..or is this long.
const MAX_WINDOW: Duration = Duration::from_secs(600);

/// The latest completions of each topic.
#[derive(Default)]
pub(super) struct DeadLetterShares(BTreeMap<Arc<str>, Window>);

#[derive(Default)]
struct Window {
    /// The time, the completed records and the dead letters among them, for each snapshot.
    steps: VecDeque<(Timestamp, u64, u64)>,
    completed: u64,
    dead_letters: u64,
    /// Since when the dead letters have been a problem.
    since: Option<Timestamp>,
}

impl Window {
    fn advance(&mut self, now: Timestamp) {
        while let Some(&(at, completed, dead_letters)) = self.steps.front() {
            let is_spare =
                now.since(at) > MIN_WINDOW && self.completed - completed >= MIN_WINDOW_RECORDS;
            if !is_spare && now.since(at) <= MAX_WINDOW {
                break;
            }
            self.steps.pop_front();
            self.completed -= completed;
            self.dead_letters -= dead_letters;
        }
        let is_problem =
            self.dead_letters >= MIN_DEAD_LETTERS && 2 * self.dead_letters >= self.completed;
        self.since = is_problem.then(|| self.since.unwrap_or(now));
    }
}

impl DeadLetterShares {
    /// Adds a partition's counters since the previous snapshot.
    pub(super) fn add(&mut self, topic: &Arc<str>, counters: &Tally, now: Timestamp) {
        if counters.completed == 0 && counters.dead_letters == 0 {
            return;
        }
        let window = self.0.entry(Arc::clone(topic)).or_default();
        window.completed += counters.completed;
        window.dead_letters += counters.dead_letters;
        match window.steps.back_mut() {
            Some((at, completed, dead_letters)) if *at == now => {
                *completed += counters.completed;
                *dead_letters += counters.dead_letters;
            }
            _ => window
                .steps
                .push_back((now, counters.completed, counters.dead_letters)),
        }
    }

    /// Returns one problem for each such topic.
    pub(super) fn troubles(
        &mut self,
        slots: &Slots,
        writes: &Writes,
        now: Timestamp,
    ) -> Vec<Trouble> {
        self.0.retain(|_, window| {
            window.advance(now);
            !window.steps.is_empty()
        });
        let trouble = |(topic, window): (&Arc<str>, &Window)| {
            let lasting = now.since(window.since?);
            Some(Trouble {
                topic: Some(Arc::clone(topic)),
                error: writes
                    .last_dead_letter_cause(slots.route_of(topic))
                    .map(|error| shown_error(error)),
                ..Trouble::new(TroubleKind::DeadLettering, lasting)
            })
        };
        self.0.iter().filter_map(trouble).collect()
    }
}
