//! Causal delivery with real topic ids, commits and headers: which records wait, which causes the outputs' causal
//! headers name, and when a member stops.
//!
//! The tests model a forum. Questions are in one topic and answers in another, each with two partitions. The awaited
//! question is in partition 1, and the records that depend on it are in partition 0.

mod frontier;
// check: consumer-protocol
mod many_topics;
mod order;
mod rejections;
mod senders;
// check: consumer-protocol
mod topic_changes;

use std::collections::BTreeMap;
use std::time::Duration;

use keyway::{Causal, CausalStatus, CommitMode, Outcome, Output, Record, Status, StopReason};
use keyway_causal::{
    CausalClock, Causes, CausesView, Channel, HEADER, Position, StampError, TopicId,
};
use keyway_tests::checker::held;
use keyway_tests::cluster::{Cluster, RESTARTABLE, Received, Record as Written};
use keyway_tests::event_log::Kind;
use keyway_tests::wait;
use keyway_tests::world::{MemberBuilder, World};
use keyway_tests::{command, count};
use serde_json::{Value, json};

use crate::STEP_TIMEOUT;
use crate::group::{group, partitions};

/// The partition of the awaited question.
const QUESTION_PARTITION: i32 = 1;
/// The partition of the records that depend on that question.
const ANSWER_PARTITION: i32 = 0;

/// An offset in a partition that no member consumes.
const FOREIGN_OFFSET: i64 = 4_711;

/// Topics for questions, answers and outputs.
struct ForumFixture<'c> {
    world: World<'c>,
    answer_topic: String,
    out: String,
    question_topic_id: TopicId,
}

impl ForumFixture<'static> {
    fn new() -> Self {
        Self::on(Cluster::start())
    }
}

impl<'c> ForumFixture<'c> {
    fn on(cluster: &'c Cluster) -> Self {
        let world = World::on(cluster, 2, &[]);
        let answer_topic = format!("{}.answers", world.topic);
        let out = format!("{}.out", world.topic);
        world.cluster.create_topic(&answer_topic, 2, &[]);
        world.cluster.create_topic(&out, 1, &[]);
        let question_topic_id = world.cluster.topic_id(&world.topic);
        Self {
            world,
            answer_topic,
            out,
            question_topic_id,
        }
    }

    /// Produces a question record without causes. Returns its partition and offset, as a causal clock identifies them.
    fn produce_question(&self, partition: i32) -> (Channel, Position) {
        let placed = self
            .world
            .cluster
            .produce(&self.world.topic, [(Some(partition), Some("q"), "?")]);
        cause_at(self.question_topic_id, partition, placed[0].offset)
    }

    /// Produces an answer record with this key. Its causes are all records that `clock` has observed.
    fn produce_answer(&self, key: &str, clock: &CausalClock) {
        let record = Written::from((Some(ANSWER_PARTITION), Some(key), "!"));
        let record = record.header(HEADER, Some(&clock.stamp()));
        self.world.cluster.produce(&self.answer_topic, [record]);
    }

    /// Configures a causal member that consumes both topics.
    fn member(&self, name: &str) -> MemberBuilder {
        self.member_with(name, Causal::default())
    }

    fn member_with(&self, name: &str, causal: Causal) -> MemberBuilder {
        self.world
            .member(name)
            .topics(&[&self.world.topic, &self.answer_topic])
            .with(|builder| builder.causal(causal))
    }

    /// Configures a causal member that copies each record to the output topic.
    fn copying_member(&self, name: &str) -> MemberBuilder {
        self.copying_member_with(name, Causal::default())
    }

    fn copying_member_with(&self, name: &str, causal: Causal) -> MemberBuilder {
        let to = self.out.clone();
        self.member_with(name, causal).with(|builder| {
            builder.handler(move |record: &Record| {
                Output::copy_of(record, to.as_str()).map(|copy| vec![copy])
            })
        })
    }

    fn outputs(&self) -> Vec<Received> {
        self.world.cluster.read(&self.out)
    }

    #[track_caller]
    fn until_outputs(&self, outputs: usize) -> Vec<Received> {
        wait::until("the outputs", STEP_TIMEOUT, || {
            let found = self.outputs();
            count::at_least(found.len(), outputs).then_some(found)
        })
    }

    /// Returns the event log indices of this record's events of `kind`.
    fn event_indices(
        &self,
        kind: Kind,
        topic: &str,
        partition_and_offset: (i32, i64),
    ) -> Vec<usize> {
        self.world.seen(|seen| {
            let events = seen.events().iter().enumerate();
            let of = events.filter(|(_, event)| {
                let offset = event.offset.map(|offset| offset.get());
                event.kind == kind
                    && event.topic == topic
                    && (event.partition, offset)
                        == (partition_and_offset.0, Some(partition_and_offset.1))
            });
            of.map(|(index, _)| index).collect()
        })
    }

    #[track_caller]
    fn until_done(&self, topic: &str, partition_and_offset: (i32, i64)) -> usize {
        wait::until("the record is done", STEP_TIMEOUT, || {
            self.event_indices(Kind::Done, topic, partition_and_offset)
                .first()
                .copied()
        })
    }

    /// Returns the part of the causal frontier (the shard) that `keyway group inspect` shows in each partition's
    /// commit.
    fn frontier_shards(&self) -> BTreeMap<(String, i64), Value> {
        let shown = group(&self.world, "inspect", &[]);
        let of = |partition: &Value| {
            let topic = partition["topic"].as_str().expect("a name").to_owned();
            let number = partition["partition"].as_i64().expect("a number");
            ((topic, number), partition["causal_shard"].clone())
        };
        partitions(&shown).iter().map(of).collect()
    }
}

fn cause_at(topic: TopicId, partition: i32, offset: i64) -> (Channel, Position) {
    let partition = u32::try_from(partition).expect("a valid partition");
    let channel = Channel::new(topic, partition).expect("a valid partition");
    (channel, Position::new(offset).expect("a valid offset"))
}

/// Creates a clock that has observed these records.
fn clock_after(seen: &[(Channel, Position)]) -> CausalClock {
    let mut clock = CausalClock::new();
    for &(channel, position) in seen {
        let none: [(&str, Option<&[u8]>); 0] = [];
        clock
            .observe(channel, position, none)
            .expect("a record without a causes header is valid");
    }
    clock
}

/// Returns the causes of an output, which must have exactly one causes header.
#[track_caller]
fn causes_of(output: &Received) -> Causes {
    let mut stamps = output.headers.iter().filter(|(name, _)| name == HEADER);
    let (Some((_, Some(stamp))), None) = (stamps.next(), stamps.next()) else {
        panic!("expected exactly one causes header: {:?}", output.headers)
    };
    CausesView::parse(stamp)
        .expect("a valid causes header")
        .into()
}

fn causal_status(status: &Status) -> &CausalStatus {
    status.causal.as_ref().expect("causal delivery is enabled")
}

/// Returns true if this many records are waiting for their causes. False before the engine's first status.
fn has_waiting_records(status: &Status, records: usize) -> bool {
    let causal = status.causal.as_ref();
    causal.is_some_and(|causal| causal.held == records)
}
