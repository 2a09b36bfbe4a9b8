//! A simple model of the tracker, which keeps each offset in a set.

use std::collections::BTreeSet;

use keyway_offsets::{HoleMap, Offset, OffsetRange, Received};

/// The complete and the in-flight offsets.
pub struct Model {
    start: i64,
    next: i64,
    complete: BTreeSet<i64>,
    /// The highest offset that was completed or restored as complete. Skipped ones don't count.
    highest: i64,
    in_flight: BTreeSet<i64>,
}

impl Model {
    pub fn restore(map: &HoleMap) -> Self {
        let start = map.base().get();
        let complete: BTreeSet<i64> = (start..=map.highest())
            .filter(|&at| {
                !map.holes()
                    .iter()
                    .any(|hole| hole.first.get() <= at && at <= hole.last.get())
            })
            .collect();
        Self {
            start,
            next: start,
            highest: complete.last().copied().unwrap_or(-1),
            complete,
            in_flight: BTreeSet::new(),
        }
    }

    pub fn receive(&mut self, at: i64) -> Received {
        if at < self.start {
            return Received::AlreadyComplete;
        }
        if at < self.next {
            return Received::Repeated;
        }
        self.complete_below(at);
        self.next = at + 1;
        if self.complete.contains(&at) {
            return Received::AlreadyComplete;
        }
        self.in_flight.insert(at);
        Received::Fresh
    }

    pub fn complete(&mut self, at: i64) -> bool {
        self.highest = if self.in_flight.contains(&at) {
            self.highest.max(at)
        } else {
            self.highest
        };
        self.in_flight.remove(&at) && self.complete.insert(at)
    }

    /// Makes completed offsets incomplete again.
    pub fn reopen(&mut self, offsets: &[i64]) {
        if offsets.is_empty() {
            return;
        }
        let map_highest = self.snapshot().highest();
        for at in offsets {
            self.complete.remove(at);
            self.in_flight.insert(*at);
        }
        let highest = self.complete.range(..=map_highest).next_back();
        self.highest = highest.copied().unwrap_or(-1);
    }

    pub fn complete_below(&mut self, at: i64) {
        self.complete.extend(self.next..at);
        self.next = self.next.max(at);
    }

    pub fn next(&self) -> i64 {
        self.next
    }

    pub fn in_flight(&self) -> &BTreeSet<i64> {
        &self.in_flight
    }

    pub fn is_complete(&self, at: i64) -> bool {
        at < self.start || self.complete.contains(&at)
    }

    pub fn snapshot(&self) -> HoleMap {
        let base = (self.start..)
            .find(|at| !self.complete.contains(at))
            .unwrap_or(i64::MAX);
        let highest = self.highest.max(base - 1);
        let holes = (base..=highest)
            .filter(|at| !self.complete.contains(at))
            .filter_map(Offset::new)
            .map(OffsetRange::single);
        #[allow(clippy::expect_used)]
        HoleMap::new(
            Offset::new(base).expect("the base offset is not negative"),
            highest,
            holes,
        )
        .expect("ascending")
    }
}
