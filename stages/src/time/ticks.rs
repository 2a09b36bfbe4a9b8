//! Ticks: one record for each partition and interval. Its value is the interval's number and its key the interval's length in
//! milliseconds, so that a tick keeps its meaning when the program gets another length.

use std::collections::BTreeMap;
use std::ops::ControlFlow;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use keyway::hooks::{Preparation, Sender};
use keyway::{Output, Reason, Record};

use super::outbox::Outbox;
use super::{number, time_of, whole_millis};
use crate::error::Fault;
use crate::locked;
use crate::message::Tick;

/// The shortest interval. A tick is a round trip through the broker and a transaction, so shorter ones would be left out.
pub(crate) const SHORTEST_TICK: Duration = Duration::from_millis(100);

pub(crate) fn read_tick(record: &Record) -> Result<Tick, Reason> {
    let read = || {
        let (every, number): (u64, u64) = (number(record.key())?, number(record.value())?);
        let millis = i64::try_from(every.checked_mul(number)?).ok()?;
        Some(Tick {
            number,
            time: time_of(millis),
            partition: record.partition(),
        })
    };
    read().ok_or_else(|| {
        "the record is no tick: give the ticks a topic that nothing else writes to".into()
    })
}

pub(crate) struct Ticks {
    /// In milliseconds.
    every: i64,
    /// The assigned partitions, each with the number of its last tick.
    owned: Mutex<BTreeMap<i32, (Option<i64>, Outbox)>>,
}

impl Ticks {
    pub(crate) fn new(every: Duration) -> Self {
        Self {
            every: whole_millis(every),
            owned: Mutex::default(),
        }
    }

    /// Goes on behind the partition's last tick, so that a daily tick does not come again with each deploy.
    pub(crate) fn take_over(&self, preparation: &Preparation) -> Result<(), Fault> {
        let partition = preparation.partition();
        let log = preparation.log_range(partition)?;
        let mut last = None;
        preparation.read(partition, (log.end - 1).max(log.start), |record| {
            if number(record.key()) == Some(self.every) {
                last = number(record.value());
            }
            ControlFlow::Continue(())
        })?;
        let mut owned = locked(self.owned.lock());
        if !preparation.is_cancelled() {
            owned.insert(partition.partition, (last, Outbox::default()));
        }
        Ok(())
    }

    pub(crate) fn give_up(&self, partition: i32) {
        locked(self.owned.lock()).remove(&partition);
    }

    /// Sends the ticks that are due, and returns the time of the next.
    pub(crate) fn send_due(&self, topic: &Arc<str>, sender: &Sender, now: i64) -> Option<i64> {
        let current = now / self.every;
        let mut owned = locked(self.owned.lock());
        let next = owned.iter_mut().map(|(partition, (last, outbox))| {
            let busy = outbox.send(sender, now, || {
                if *last >= Some(current) {
                    return Vec::new();
                }
                *last = Some(current);
                let tick = Output::to(Arc::clone(topic)).partition(*partition);
                vec![tick.key(self.every.to_string()).value(current.to_string())]
            });
            busy.unwrap_or((current + 1).saturating_mul(self.every))
        });
        next.min()
    }
}
