//! A fold with either store. Its states, outputs and dead letters must match a sequential replay.

use keyway_tests::cluster::Cluster;
use keyway_tests::random::Random;
use keyway_tests::wait;
use keyway_tests::world::Protocol;

use super::plan::{MAX_POLL_INTERVAL, MEMBERS};
use super::timeline::{Slots, Timeline};
use crate::fleet::WAIT_TIMEOUT;
use crate::folds::fixture::{Fixture, Identity, Process, StoreKind};

const KEYS: u64 = 100;
const BATCH: u64 = 50;

const NAMES: [&str; MEMBERS + 1] = ["one", "other", "extra"];

struct Members<'f> {
    fixture: &'f Fixture<'f>,
    protocol: Protocol,
    store: StoreKind,
    processes: [Option<Process>; MEMBERS + 1],
}

pub(super) fn run(cluster: &Cluster, protocol: Protocol, mut random: Random, timeline: Timeline) {
    let mut fixture = Fixture::on(cluster, KEYS, BATCH);
    if protocol == Protocol::Consumer {
        fixture.arguments.push(MAX_POLL_INTERVAL.to_owned());
    }
    let store = random.pick(&[StoreKind::Memory, StoreKind::Fjall]);
    let mut members = Members {
        fixture: &fixture,
        protocol,
        store,
        processes: Default::default(),
    };
    let mut records = 0;
    timeline.follow_feeding(&mut members, || {
        fixture.produce_batch(records);
        records += BATCH;
    });
    let (first, last) = (members.take(0), members.take(1));
    fixture.records_produced = records;
    // One more record per key, which exposes the states that the members have restored.
    (0..KEYS / BATCH).for_each(|_| fixture.feed());
    first.end();
    fixture.finish(last);
    fixture.assert_matches_replay();
    println!(
        "  fold: {} records with {store:?}",
        fixture.records_produced
    );
}

impl Members<'_> {
    fn take(&mut self, slot: usize) -> Process {
        self.processes[slot].take().expect("a running member")
    }
}

impl Slots for Members<'_> {
    fn start(&mut self, slot: usize) {
        let identity = Identity {
            name: NAMES[slot],
            protocol: self.protocol,
            store: self.store,
            is_static: false,
        };
        self.processes[slot] = Some(self.fixture.start(identity, None));
    }

    fn kill(&mut self, slot: usize) {
        let mut running = self.take(slot).running;
        assert_eq!(running.ended(), None, "the member exited on its own");
        running.kill();
    }

    fn leave(&mut self, slot: usize) {
        self.take(slot).end();
    }

    fn leave_during_outage(&mut self, slot: usize) {
        self.leave(slot);
    }

    fn until_balanced(&mut self, _: &[usize]) {
        wait::until("a record in each member", WAIT_TIMEOUT, || {
            let mut processes = self.processes.iter_mut().flatten();
            let all_work = processes.all(|process| {
                assert_eq!(
                    process.running.ended(),
                    None,
                    "the member exited on its own"
                );
                process.marker_time("working").is_some()
            });
            all_work.then_some(())
        });
    }
}
