//! A transactional pipeline with one stuck key. Each input must have exactly one output, in key order.

use keyway_tests::cluster::Cluster;
use keyway_tests::random::Random;
use keyway_tests::world::Protocol;

use super::plan::{MAX_POLL_INTERVAL, MEMBERS};
use super::timeline::{Slots, Timeline};
use crate::pipeline::{Pipeline, Setup};

const BATCH: usize = 50;

pub(super) fn run(cluster: &Cluster, protocol: Protocol, random: Random, timeline: Timeline) {
    let setup = Setup {
        protocol,
        static_members: false,
        keys: 100,
    };
    let mut pipeline = Pipeline::new(cluster, setup, random);
    if protocol == Protocol::Consumer {
        pipeline
            .arguments
            .push(format!("property.{MAX_POLL_INTERVAL}"));
    }
    for _ in 0..=MEMBERS {
        pipeline.add_slot();
    }
    let (produce, mut records) = (pipeline.producer(), 0);
    let counted = &mut records;
    timeline.follow_feeding(&mut pipeline, move || {
        produce(BATCH);
        *counted += BATCH;
    });
    pipeline.unstick_key();
    let stats = pipeline.finish();
    println!(
        "  exactly-once: {stats:?}, {} aborted",
        pipeline.aborted_outputs()
    );
    assert_eq!(stats.outputs, records);
}

impl Slots for Pipeline<'_> {
    fn start(&mut self, slot: usize) {
        Pipeline::start(self, slot);
    }

    fn kill(&mut self, slot: usize) {
        Pipeline::kill(self, slot);
    }

    fn leave(&mut self, slot: usize) {
        Pipeline::leave(self, slot);
    }

    fn leave_during_outage(&mut self, slot: usize) {
        Pipeline::leave_during_outage(self, slot);
    }

    fn until_balanced(&mut self, _: &[usize]) {
        Pipeline::until_balanced(self);
    }
}
