//! Wakes: the times in a partition's committed entries, each sent to the fold's source when it is due.
//!
//! A wake is sent at least once, and counts only while its key's entry names its time. So it is taken exactly once.

use std::collections::{BTreeSet, HashMap};

use keyway::hooks::Sender;
use keyway::{Output, Record};

use super::number;
use super::outbox::Outbox;
use crate::store::Shared;

/// The header of a wake. Its value is the time that was asked for, in decimal milliseconds since 1970.
pub const WAKE_HEADER: &str = "keyway.wake";

/// The memory of one partition's wakes that are under way: about 1,000 of them, each counted as its key and an overhead.
const BYTES_AT_ONCE: usize = 256 << 10;
const OVERHEAD: usize = 256;

/// Returns the time of a record that is a wake. The headers of a record with a value are not even parsed.
pub(crate) fn wake_of(record: &Record) -> Option<i64> {
    if record.value().is_some() {
        return None;
    }
    number(record.header(WAKE_HEADER).ok()??.value())
}

#[derive(Default)]
pub(crate) struct Wakes {
    asked: HashMap<Shared, Asked>,
    unsent: BTreeSet<(i64, Shared)>,
    outbox: Outbox,
}

struct Asked {
    at: i64,
    /// True once its record has come. An entry that names the same time after that asks for another.
    has_arrived: bool,
}

impl Wakes {
    /// Notes the wake of a committed entry. Returns true if it is not the one that the key had.
    pub(crate) fn set(&mut self, key: &Shared, wake: Option<i64>) -> bool {
        match self.asked.get(key) {
            None if wake.is_none() => return false,
            None => {}
            Some(asked) if Some(asked.at) == wake && !asked.has_arrived => return false,
            Some(asked) => {
                self.unsent.remove(&(asked.at, key.clone()));
                self.asked.remove(key);
            }
        }
        if let Some(at) = wake {
            self.asked.insert(
                key.clone(),
                Asked {
                    at,
                    has_arrived: false,
                },
            );
            self.unsent.insert((at, key.clone()));
        }
        true
    }

    pub(crate) fn note_arrival(&mut self, key: &[u8], at: i64) {
        if let Some(asked) = self.asked.get_mut(key) {
            asked.has_arrived |= asked.at == at;
        }
    }

    /// Sends the wakes that are due, and returns the time of the next. `to` has their topic and partition.
    pub(crate) fn send_due(&mut self, to: &Output, sender: &Sender, now: i64) -> Option<i64> {
        let busy = self.outbox.send(sender, now, || {
            let (mut due, mut bytes) = (Vec::new(), 0);
            while let Some((at, key)) = self.unsent.first() {
                if *at > now || bytes >= BYTES_AT_ONCE {
                    break;
                }
                bytes += key.len() + OVERHEAD;
                due.push(to.clone().key(&**key).header(WAKE_HEADER, at.to_string()));
                self.unsent.pop_first();
            }
            due
        });
        busy.or_else(|| self.unsent.first().map(|(at, _)| *at))
    }
}
