//! A merge by timestamp with causal delivery, on a backlog of ten times its buffers.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::sync::{Arc, Mutex};

use keyway::__private::{Sequencing, sequence};
use keyway::testing::{TestEngine, TestRecord, topic_id};
use keyway::{Causal, CommitMode, Outcome, Output, Record};
use keyway_causal::{Channel, HEADER, LINEAGE_HEADER, Lineage, Position};

use crate::causal::{base_builder, encode_causes};
use crate::world::{SECOND, engine};

const BUFFER: usize = 24;
const RECORDS: i64 = 10 * BUFFER as i64;
const QUESTIONS: &str = "questions";
const ANSWERS: &str = "answers";

/// A topic, a partition and an offset.
type Id = (&'static str, i32, i64);

/// A reader's settings, and true if the senders write lineages.
type Scope = (Causal, bool);

fn scopes() -> [Scope; 3] {
    let all = Causal::default;
    [
        (all(), false),
        (all().copartitioned(), false),
        (all(), true),
    ]
}

/// Each partition has a question every 10 ms, which causes the answer at the same offset.
#[derive(Clone, Copy, Debug)]
struct Backlog {
    partitions: i32,
    keys: i64,
    /// An answer's timestamp minus that of its question.
    delay_millis: i64,
    /// How many partitions further a record's cause is.
    shift: i32,
    /// True if each answer also causes the next question.
    is_dialogue: bool,
    stuck: Option<Id>,
}

const PLAIN: Backlog = Backlog {
    partitions: 2,
    keys: RECORDS,
    delay_millis: 5,
    shift: 0,
    is_dialogue: false,
    stuck: None,
};

impl Backlog {
    fn ids(self) -> impl Iterator<Item = Id> {
        let places = (0..self.partitions).flat_map(|it| [(ANSWERS, it), (QUESTIONS, it)]);
        places.flat_map(|(topic, partition)| (0..RECORDS).map(move |at| (topic, partition, at)))
    }

    fn timestamp(self, (topic, _, offset): Id) -> i64 {
        100_000 + 10 * offset + self.delay_millis * i64::from(topic == ANSWERS)
    }

    fn cause(self, (topic, partition, offset): Id) -> Option<Id> {
        let partition = (partition + self.shift) % self.partitions;
        match topic {
            ANSWERS => Some((QUESTIONS, partition, offset)),
            _ => (self.is_dialogue && offset > 0).then_some((ANSWERS, partition, offset - 1)),
        }
    }

    fn record(self, id: Id, has_lineage: bool) -> TestRecord {
        let record = TestRecord::new(id.0, id.1)
            .key((id.2 % self.keys).to_string())
            .timestamp(self.timestamp(id));
        let Some((topic, partition, offset)) = self.cause(id) else {
            return record;
        };
        let stamp = encode_causes(&[(topic, partition as u32, offset)]);
        if !has_lineage {
            return record.header(HEADER, stamp);
        }
        let channel = Channel::new(topic_id(topic), partition as u32).expect("a partition");
        let mut lineage = Lineage::default();
        lineage
            .add_input::<&str>(channel, Position::new(offset).expect("an offset"), &[])
            .expect("no header");
        record
            .header(
                LINEAGE_HEADER,
                lineage.encode(&stamp).expect("one ancestor"),
            )
            .header(HEADER, stamp)
    }

    fn start(self, (causal, has_lineages): Scope) -> Join {
        let name = format!("{self:?} with {causal:?}, lineages: {has_lineages}");
        let (done, is_healed) = <(Arc<Mutex<Vec<Id>>>, Arc<AtomicBool>)>::default();
        let (log, healed) = (Arc::clone(&done), Arc::clone(&is_healed));
        let builder = base_builder()
            .causal(causal)
            .commit_mode(CommitMode::Transactional(SECOND / 10))
            .partition_buffer(BUFFER)
            .concurrency(2)
            .handler(move |record: &Record| {
                let topic = [QUESTIONS, ANSWERS][usize::from(record.topic() == ANSWERS)];
                let id = (topic, record.partition(), record.offset());
                if self.stuck == Some(id) && !healed.load(Relaxed) {
                    return Outcome::Failed("not yet".into());
                }
                log.lock().expect("not poisoned").push(id);
                Outcome::Send(vec![Output::to("out")])
            });
        let sequencing = Sequencing {
            merged_topics: vec![ANSWERS.into(), QUESTIONS.into()],
            idle_wait: SECOND / 10,
            upstream: Vec::new(),
        };
        let mut engine = engine(sequence(builder, sequencing));
        for id in self.ids() {
            engine.feed_record(self.record(id, has_lineages));
        }
        Join {
            backlog: self,
            name,
            engine,
            done,
            is_healed,
        }
    }
}

struct Join {
    backlog: Backlog,
    name: String,
    engine: TestEngine,
    done: Arc<Mutex<Vec<Id>>>,
    is_healed: Arc<AtomicBool>,
}

impl Join {
    /// Runs for much less than the merge's timeout, and returns all records that are done.
    fn run(&mut self) -> Vec<Id> {
        self.engine.advance(10 * SECOND);
        self.done.lock().expect("not poisoned").clone()
    }

    /// Asserts that every record runs once, after its cause.
    #[track_caller]
    fn finish(&mut self) -> Vec<Id> {
        let (done, name) = (self.run(), &self.name);
        assert_eq!(done.len(), self.backlog.ids().count(), "{name}");
        let places = BTreeMap::from_iter(done.iter().copied().zip(0..));
        for id in self.backlog.ids() {
            let cause = self.backlog.cause(id).map(|cause| places[&cause]);
            assert!(cause < Some(places[&id]), "{id:?} of {name}");
        }
        done
    }

    /// Asserts that each merge is in timestamp order, if a record counts as no older than its cause.
    #[track_caller]
    fn assert_ordered(&self, done: &[Id]) {
        let backlog = self.backlog;
        let time = |id| {
            let both = backlog.cause(id).into_iter().chain([id]);
            both.map(|id| backlog.timestamp(id)).max()
        };
        for partition in 0..backlog.partitions {
            let own = Vec::from_iter(done.iter().copied().filter(|id| id.1 == partition));
            let inverted = own.windows(2).find(|pair| time(pair[0]) > time(pair[1]));
            assert_eq!(inverted, None, "{}", self.name);
        }
    }
}

#[test]
fn backlog_drains_in_order_with_any_clock_skew() {
    for causal in scopes() {
        for delay_millis in [-50_000, -505, -15, 0, 5, 505, 50_000] {
            for (keys, is_dialogue) in [(RECORDS, false), (1, false), (7, true)] {
                let backlog = Backlog {
                    keys,
                    delay_millis,
                    is_dialogue,
                    ..PLAIN
                };
                let mut join = backlog.start(causal.clone());
                let done = join.finish();
                join.assert_ordered(&done);
            }
        }
    }
}

#[test]
fn causes_in_other_partitions_keep_the_order() {
    for causal in [(Causal::default(), false), (Causal::default(), true)] {
        for delay_millis in [-50_000, -15, 0, 5, 505] {
            for is_dialogue in [false, true] {
                let backlog = Backlog {
                    partitions: 3,
                    shift: 1,
                    delay_millis,
                    is_dialogue,
                    ..PLAIN
                };
                let mut join = backlog.start(causal.clone());
                let done = join.finish();
                if delay_millis >= 0 {
                    join.assert_ordered(&done);
                }
            }
        }
    }
}

#[test]
fn stuck_cause_blocks_only_its_effects() {
    for (causal, answers) in scopes().into_iter().zip([30, 30, RECORDS - 1]) {
        let stuck = Some((QUESTIONS, 0, 30));
        let mut join = Backlog { stuck, ..PLAIN }.start(causal);
        let done = join.run();
        assert_eq!(
            done.len() as i64,
            3 * RECORDS - 1 + answers,
            "{}",
            join.name
        );
        join.assert_ordered(&done);
        join.is_healed.store(true, Relaxed);
        join.finish();
    }
}

#[test]
fn stuck_hot_key_recovers() {
    for causal in scopes() {
        for (topic, is_dialogue) in [(QUESTIONS, false), (ANSWERS, false), (ANSWERS, true)] {
            let stuck = Some((topic, 0, 30));
            let mut join = Backlog {
                stuck,
                keys: 2,
                is_dialogue,
                ..PLAIN
            }
            .start(causal.clone());
            let of_other = join.run().into_iter().filter(|id| id.1 == 1);
            assert_eq!(of_other.count() as i64, 2 * RECORDS, "{}", join.name);
            join.is_healed.store(true, Relaxed);
            join.engine.crash();
            join.finish();
        }
    }
}

/// The other member's answers may wait for these questions in turn.
#[test]
fn causes_at_another_member_block_only_their_effects() {
    for causal in [(Causal::default(), false), (Causal::default(), true)] {
        let mut join = Backlog { shift: 1, ..PLAIN }.start(causal);
        join.engine.lose(QUESTIONS, 1).lose(ANSWERS, 1);
        let questions = Vec::from_iter((0..RECORDS).map(|offset| (QUESTIONS, 0, offset)));
        assert_eq!(join.run(), questions);
        join.engine.assign(QUESTIONS, 1).assign(ANSWERS, 1);
        join.finish();
    }
}
