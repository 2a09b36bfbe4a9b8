//! The part of a turn that waits: for records, a wake-up or a deadline.

use std::time::Duration;

use keyway_core::Timestamp;

use super::{LOOK_AT_WORKERS, Member};
use crate::cluster::Cluster;
use crate::kafka::NativeRecord;

/// Most records taken in one turn: enough to share the cost of a turn among many, few enough that reports are looked at every
/// few hundred microseconds.
const POLL_RECORDS: usize = 1_000;

/// The longest sleep, so that a lost wake-up can cost no more than this.
const LONGEST_SLEEP: Duration = Duration::from_millis(100);

/// Buffers and times of the polls.
#[derive(Default)]
pub(super) struct Receiving {
    /// Reused from turn to turn.
    records: Vec<NativeRecord>,
    /// The time of the last poll while the buffers were full.
    polled_while_full_at: Timestamp,
}

impl<C: Cluster> Member<C> {
    /// Waits for records, a wake-up or a deadline, and gives the records to the core.
    pub(super) fn receive(&mut self) {
        let mut records = std::mem::take(&mut self.state.receiving.records);
        match self.core.is_full() || self.has_enough_early() {
            true => self.wait_for_room(&mut records),
            false => self.poll(&mut records),
        }
        if !records.is_empty() {
            let now = self.take_reports();
            self.deliver(&mut records, now);
            self.carry_out(now);
        }
        self.state.receiving.records = records;
    }

    fn poll(&mut self, records: &mut Vec<NativeRecord>) {
        let timeout = self.sleep_time(self.now());
        // A report wakes the sleeper only when something may follow from it.
        let may_sleep =
            (!self.awaits_reports() || self.reports.may_sleep()) && self.inbox.may_sleep();
        let timeout = if may_sleep { timeout } else { Duration::ZERO };
        let most = POLL_RECORDS.min(self.core.room_for_records());
        self.cluster.poll(most, timeout, records);
        self.reports.awake();
        self.inbox.awake();
    }

    /// Waits for a report while the buffers are full. The client is polled for one record now and then, since its callbacks run
    /// inside a poll.
    fn wait_for_room(&mut self, records: &mut Vec<NativeRecord>) {
        let timeout = self.sleep_time(self.now());
        // An acknowledgement of outputs does not end this wait.
        let timeout = match self.core.is_writing() {
            true => timeout.min(LOOK_AT_WORKERS),
            false => timeout,
        };
        if let Some(results) = self.reports.next_within(timeout) {
            self.take_results(results, self.now());
        }
        let now = self.now();
        if now.since(self.state.receiving.polled_while_full_at) >= LONGEST_SLEEP {
            self.state.receiving.polled_while_full_at = now;
            self.cluster.poll(1, Duration::ZERO, records);
        }
    }

    fn awaits_reports(&self) -> bool {
        let (records, running) = self.core.load();
        records > running
            || self.state.early.deadline() < Timestamp::NEVER
            || self.core.has_outputs()
            || self.is_stopping()
            || self.is_rebalancing()
            || self.record_limit.is_some()
            || self.core.commits_at_once()
    }

    fn sleep_time(&self, now: Timestamp) -> Duration {
        if self.shared.clock().stands_still() {
            return Duration::ZERO;
        }
        let deadline = self.core.next_deadline().min(self.state.early.deadline());
        let mut sleep = deadline.since(now).min(LONGEST_SLEEP);
        if self.core.is_laden() {
            sleep = sleep.min(LOOK_AT_WORKERS);
        }
        sleep
    }
}
