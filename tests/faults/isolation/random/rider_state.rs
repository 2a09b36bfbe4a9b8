//! A group with a rider state and no transactions. Each commit's total must be that of exactly its complete records.

use std::time::Duration;

use keyway::Rider;
use keyway_offsets::{DEFAULT_MAX_WINDOW, Offset};
use keyway_tests::cluster::Cluster;
use keyway_tests::event_log::Kind;
use keyway_tests::random::Random;
use keyway_tests::world::{CLEAN, Protocol};

use super::plan::{LEASE_MILLIS, MAX_POLL_INTERVAL, MEMBERS};
use super::timeline::{Slots, Timeline};
use crate::fleet::{Fleet, PARTITIONS};

const BATCH: usize = 48;

pub(super) fn run(cluster: &Cluster, protocol: Protocol, mut random: Random, timeline: Timeline) {
    let handler_time = Duration::from_millis(random.below(2..20));
    let mut fleet = Fleet::new(cluster, protocol, handler_time);
    fleet.arguments.push("rider-state=true".to_owned());
    if protocol == Protocol::Consumer {
        fleet.arguments.push(format!("lease={LEASE_MILLIS}"));
        fleet.arguments.push(MAX_POLL_INTERVAL.to_owned());
    }
    for _ in 0..=MEMBERS {
        fleet.add_slot();
    }
    fleet.while_producing(BATCH, |fleet| timeline.follow(fleet));
    fleet.until_all_committed();
    (0..MEMBERS).for_each(|slot| fleet.end(slot));

    let stats = fleet.verify_with(&CLEAN);
    let events = (0..=MEMBERS).flat_map(|slot| fleet.log(slot).events);
    for commit in events.filter(|event| event.kind == Kind::Committed) {
        assert_total(commit.partition, commit.offset, commit.metadata.as_bytes());
    }
    let stored = fleet.commits();
    assert_eq!(stored.len(), PARTITIONS as usize);
    for commit in stored {
        assert_total(
            commit.partition,
            Offset::new(commit.offset),
            &commit.metadata,
        );
    }
    println!(
        "  rider state: {} records, {} repeated",
        stats.finished, stats.repeated
    );
}

/// Compares a commit's rider with the total that `member/rider_state.rs` defines.
fn assert_total(partition: i32, base: Option<Offset>, metadata: &[u8]) {
    let base = base.expect("a committed offset");
    let read = keyway_rider::read(base, metadata, DEFAULT_MAX_WINDOW);
    let map = read.map.expect("a valid hole map").map;
    let offsets = (0..=map.highest()).filter_map(Offset::new);
    let complete = offsets.filter(|offset| map.is_complete(*offset));
    let total: i64 = complete.map(|offset| offset.get() + 1).sum();
    let expected = Rider::Present(total.to_be_bytes().to_vec());
    assert_eq!(read.rider, expected, "partition {partition} at {map:?}");
}

impl Slots for Fleet<'_> {
    fn start(&mut self, slot: usize) {
        Fleet::start(self, slot, None);
    }

    fn kill(&mut self, slot: usize) {
        Fleet::kill(self, slot);
    }

    fn leave(&mut self, slot: usize) {
        self.end(slot);
    }

    fn leave_during_outage(&mut self, slot: usize) {
        self.end_during_outage(slot);
    }

    fn until_balanced(&mut self, running: &[usize]) {
        self.until_owned_by(running);
        for &slot in running {
            assert!(
                !self.is_dead(slot),
                "the member in slot {slot} exited on its own"
            );
        }
    }
}
