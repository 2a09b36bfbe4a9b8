//! A service with a rider state: the total of each partition's complete records, in which a record counts its offset plus one.

use std::thread;
use std::time::Duration;

use keyway::{Assigned, Builder, Outcome, Record, Rider, RiderState};

#[derive(Clone)]
struct Total(i64);

impl RiderState for Total {
    type Update = i64;

    fn apply(&mut self, amount: &i64) {
        self.0 += amount;
    }

    fn encode(&self, _max_bytes: usize) -> Option<Vec<u8>> {
        Some(self.0.to_be_bytes().to_vec())
    }
}

fn restore(assigned: &Assigned) -> Total {
    match &assigned.rider {
        Rider::None => Total(0),
        Rider::Present(bytes) => Total(i64::from_be_bytes(bytes[..].try_into().expect("a total"))),
        lost => panic!("the total of {} is lost: {lost:?}", assigned.partition),
    }
}

pub(crate) fn configure(builder: Builder, work: Duration) -> Builder {
    builder
        .rider_state(restore)
        .handler(move |record: &Record| {
            thread::sleep(work);
            Outcome::done_with(record.offset() + 1)
        })
}
