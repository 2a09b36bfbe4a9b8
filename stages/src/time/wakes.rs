//! Wakes (per-key timers): the times stored in a partition's committed entries, each sent to the fold's source when
//! due.
//!
//! A wake is sent at least once, and takes effect only while its key's entry still has the same scheduled time. So each
//! wake is processed exactly once.
//!
//! On a backlog, each message sets a time that has passed already, and the key's next message replaces it. So that these
//! are not all sent, a key has at most one wake record in flight, and none is sent while the partition is far behind.

use std::collections::{BTreeSet, HashMap};

use keyway::Output;
use keyway::hooks::Sender;

use super::backlog::InitialBacklog;
use super::outbox::Outbox;
use crate::store::Shared;

/// The header of a wake record. Its value is the scheduled time, in decimal Unix milliseconds.
pub const WAKE_HEADER: &str = keyway::__private::WAKE_HEADER;

/// The memory limit for one partition's unacknowledged wake records. It allows about 1,000 records, each counted as its
/// key plus an overhead.
const MAX_UNACKNOWLEDGED_BYTES: usize = 256 << 10;
const WAKE_OVERHEAD_BYTES: usize = 256;

/// The max time, in milliseconds, for which a wake waits for its partition to catch up, or for its key's previous wake
/// record. A partition may stay behind for good, and retention may delete a record.
const MAX_DELAY: i64 = 5 * 60_000;

#[derive(Default)]
pub(crate) struct Wakes {
    scheduled: HashMap<Shared, Scheduled>,
    /// The wakes that are not sent yet, by [`Scheduled::send_at`].
    unsent: BTreeSet<(i64, Shared)>,
    /// The keys with a wake record that is sent and not committed yet.
    in_flight: HashMap<Shared, InFlight>,
    /// The keys and offsets of those in-flight records that the stage has consumed.
    consumed: Vec<(Shared, i64)>,
    /// Since when the partition has been far behind.
    behind_since: Option<i64>,
    pub(crate) backlog: InitialBacklog,
    outbox: Outbox,
}

struct Scheduled {
    at: i64,
    /// Later than `at` while the key's previous wake record is in flight.
    send_at: i64,
    /// True once the stage has consumed the wake's record. A later entry with the same time then schedules a new wake.
    has_arrived: bool,
}

struct InFlight {
    at: i64,
    sent_at: i64,
}

impl Wakes {
    /// Sets a key's wake from a committed entry. Returns true if it changed.
    pub(crate) fn set(&mut self, key: &Shared, wake: Option<i64>) -> bool {
        match self.scheduled.get(key) {
            None if wake.is_none() => return false,
            None => {}
            Some(scheduled) if Some(scheduled.at) == wake && !scheduled.has_arrived => {
                return false;
            }
            Some(scheduled) => {
                self.unsent.remove(&(scheduled.send_at, key.clone()));
                self.scheduled.remove(key);
            }
        }
        if let Some(at) = wake {
            self.scheduled.insert(
                key.clone(),
                Scheduled {
                    at,
                    send_at: at,
                    has_arrived: false,
                },
            );
            self.unsent.insert((at, key.clone()));
        }
        true
    }

    /// Records that the stage has consumed a wake record, which is at `offset`.
    pub(crate) fn record_arrival(&mut self, key: &[u8], at: i64, offset: i64) {
        if let Some(scheduled) = self.scheduled.get_mut(key) {
            scheduled.has_arrived |= scheduled.at == at;
        }
        if let Some((key, _)) = self
            .in_flight
            .get_key_value(key)
            .filter(|(_, record)| record.at == at)
        {
            self.consumed.push((key.clone(), offset));
        }
    }

    /// Ends the flight of the wake records that a commit covers. Call it after the commit's entries are set: until then,
    /// a key's scheduled time may be one that a message before the record has replaced.
    pub(crate) fn record_commit(&mut self, is_complete: impl Fn(i64, &[u8]) -> bool) {
        self.consumed.retain(|(key, offset)| {
            if !is_complete(*offset, key) {
                return true;
            }
            self.in_flight.remove(key);
            if let Some(scheduled) = self.scheduled.get_mut(key)
                && self.unsent.remove(&(scheduled.send_at, key.clone()))
            {
                scheduled.send_at = scheduled.at;
                self.unsent.insert((scheduled.at, key.clone()));
            }
            false
        });
    }

    /// Sends the wakes (timer records) that are due, and returns when the next one is due. `to` is a template with
    /// their topic and partition.
    pub(crate) fn send_due_timers(
        &mut self,
        to: &Output,
        sender: &Sender,
        is_far_behind: bool,
        now: i64,
    ) -> Option<i64> {
        let due_by = self.due_by(is_far_behind, now);
        let mut outbox = std::mem::take(&mut self.outbox);
        let busy = outbox.send(sender, now, || {
            let record = |(key, at): (Shared, i64)| {
                to.clone().key(&*key).header(WAKE_HEADER, at.to_string())
            };
            self.take_due(due_by, now).into_iter().map(record).collect()
        });
        self.outbox = outbox;
        busy.or_else(|| self.unsent.first().map(|(at, _)| *at))
    }

    /// Returns the latest scheduled time of a wake that may be sent now.
    fn due_by(&mut self, is_far_behind: bool, now: i64) -> i64 {
        self.behind_since = is_far_behind.then(|| self.behind_since.unwrap_or(now));
        match self.behind_since {
            Some(since) if now.saturating_sub(since) < MAX_DELAY => i64::MIN,
            _ => now,
        }
    }

    /// Returns the keys and times of the wakes to send next, and counts them as in flight.
    fn take_due(&mut self, due_by: i64, now: i64) -> Vec<(Shared, i64)> {
        let (mut due, mut bytes) = (Vec::new(), 0);
        while bytes < MAX_UNACKNOWLEDGED_BYTES
            && self
                .unsent
                .first()
                .is_some_and(|(send_at, _)| *send_at <= due_by)
        {
            let Some((_, key)) = self.unsent.pop_first() else {
                break;
            };
            let Some(scheduled) = self.scheduled.get_mut(&key) else {
                continue;
            };
            let timeout = self
                .in_flight
                .get(&key)
                .map(|previous| previous.sent_at.saturating_add(MAX_DELAY));
            if let Some(timeout) = timeout.filter(|timeout| *timeout > now) {
                scheduled.send_at = timeout;
                self.unsent.insert((timeout, key));
                continue;
            }
            bytes += key.len() + WAKE_OVERHEAD_BYTES;
            self.in_flight.insert(
                key.clone(),
                InFlight {
                    at: scheduled.at,
                    sent_at: now,
                },
            );
            due.push((key, scheduled.at));
        }
        due
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const NOW: i64 = 1_000_000;

    fn times(wakes: &mut Wakes, is_far_behind: bool, now: i64) -> Vec<i64> {
        let due_by = wakes.due_by(is_far_behind, now);
        wakes
            .take_due(due_by, now)
            .into_iter()
            .map(|(_, at)| at)
            .collect()
    }

    #[test]
    fn next_wake_waits_for_the_commit_of_the_previous_record() {
        let (mut wakes, key) = (Wakes::default(), Shared::from(&b"ann"[..]));
        wakes.set(&key, Some(1));
        assert_eq!(times(&mut wakes, false, NOW), [1]);
        wakes.set(&key, Some(2));
        wakes.record_arrival(&key, 1, 70);
        wakes.record_commit(|offset, _| offset < 70);
        assert_eq!(times(&mut wakes, false, NOW), [0_i64; 0]);
        wakes.set(&key, Some(3));
        assert_eq!(times(&mut wakes, false, NOW), [0_i64; 0]);
        wakes.record_commit(|offset, _| offset <= 70);
        assert_eq!(times(&mut wakes, false, NOW), [3]);
    }

    #[test]
    fn waits_are_bounded() {
        let (mut wakes, key) = (Wakes::default(), Shared::from(&b"ann"[..]));
        wakes.set(&key, Some(1));
        assert_eq!(times(&mut wakes, true, NOW), [0_i64; 0]);
        assert_eq!(times(&mut wakes, true, NOW + MAX_DELAY - 1), [0_i64; 0]);
        assert_eq!(times(&mut wakes, true, NOW + MAX_DELAY), [1]);
        // That record never arrives.
        wakes.set(&key, Some(2));
        assert_eq!(
            times(&mut wakes, false, NOW + 2 * MAX_DELAY - 1),
            [0_i64; 0]
        );
        assert_eq!(times(&mut wakes, false, NOW + 2 * MAX_DELAY), [2]);
    }
}
