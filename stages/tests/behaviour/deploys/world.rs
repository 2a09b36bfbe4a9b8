//! The cluster, its producers and its operator.
//!
//! Each answer is caused by a question in the partition with the same number. The first answer and note of each burst also
//! have a cause of their own in a topic that the group never consumes, which only its frontier remembers.

use std::collections::BTreeMap;
use std::fmt;
use std::time::Duration;

use fastrand::Rng;
use keyway::__private::test_kit;
use keyway::causality::{Causes, Channel, HEADER, Position};
use keyway::{Output, TopicPartition};
use keyway_offsets::{DEFAULT_MAX_WINDOW, Offset, Progress};
use keyway_rider::read;
use keyway_stages::{Application, Harness, Stage, Topic, Utf8};

use super::program::{Journal, Program, SharedJournal};
use super::shape::Shape;

pub(super) const GROUP: &str = "forum.view";
pub(super) const QUESTIONS: &str = "questions";
pub(super) const ANSWERS: &str = "answers";
pub(super) const NOTES: &str = "notes";
pub(super) const OUTPUTS: &str = "outputs";
pub(super) const CHANGELOGS: [&str; 2] = ["totals", "sums"];
pub(super) const HOT_KEY: &str = "hot";
pub(super) const STEP: Duration = Duration::from_millis(100);
const PARTITIONS: i32 = 2;

/// A few records on either side of a commit.
const SHORT_SCAN_WINDOW: i64 = 3;

/// The buffers hold about 60 records of this size.
const LARGE_VALUE_BYTES: usize = 50_000;

/// Several times what the largest backlog takes at the program's rate limit, also in a ledger's slow start.
const DRAIN_SECONDS: usize = 120;

/// A member compares its peers ten seconds after a rebalance, and again if another followed meanwhile.
const PEER_CHECKS: Duration = Duration::from_secs(22);

pub(super) type Partition = (&'static str, i32);
pub(super) type RecordId = (Partition, i64);
pub(super) type Records = BTreeMap<Partition, Vec<Sent>>;
pub(super) type Commits = BTreeMap<Partition, Progress>;

/// A record as its producer knows it.
pub(super) struct Sent {
    pub(super) key: &'static str,
    /// The offset of an answer's question, unless that was deleted.
    pub(super) question: Option<i64>,
    pub(super) upstream: Option<Channel>,
}

/// What happens while the group is stopped.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Incident {
    ResetToEarliest,
    ResetToLatest,
    ExpireOffsets,
    RecreateTopic(&'static str),
    RecreateChangelogs,
}

impl Incident {
    pub(super) fn random(rng: &mut Rng) -> Self {
        use Incident::*;
        let topic = RecreateTopic(rng.choice([NOTES, QUESTIONS]).unwrap());
        rng.choice([
            ResetToEarliest,
            ResetToLatest,
            ExpireOffsets,
            topic,
            topic,
            RecreateChangelogs,
        ])
        .unwrap()
    }
}

/// When and how a member ends.
#[derive(Clone, Copy, Debug)]
pub(super) enum End {
    After {
        steps: u32,
        crashes: bool,
        is_hot_key_stuck: bool,
    },
    Drain,
    /// After a canary has come and gone, and a burst has followed that is drawn from this seed.
    AfterCanary(u64),
}

impl End {
    pub(super) fn random(rng: &mut Rng, shape: Shape) -> Self {
        let stuck_in_four = if shape.has_open_questions { 3 } else { 1 };
        Self::After {
            steps: rng.choice([2, 3, 5, 15, 40, 150]).unwrap(),
            crashes: rng.u8(..4) == 0,
            is_hot_key_stuck: rng.u8(..4) < stuck_in_four,
        }
    }
}

/// What a user can see of one member, from its start to its end.
pub(super) struct Life {
    pub(super) journal: Journal,
    pub(super) before: Commits,
    pub(super) after: Commits,
    /// The stamp of its first output.
    pub(super) stamp: Option<Causes>,
    pub(super) troubles: Vec<&'static str>,
    pub(super) error: Option<String>,
    /// The canary that ran beside it.
    pub(super) canary: Option<Box<Life>>,
}

impl fmt::Display for Life {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(
            f,
            "{} calls, {:?}, {:?}, commits",
            self.journal.calls.len(),
            self.troubles,
            self.error
        )?;
        self.after.iter().try_for_each(|((topic, number), commit)| {
            write!(f, " {topic}-{number}@{}", commit.committed())
        })
    }
}

pub(super) struct World {
    test: Harness,
    shape: Shape,
    pub(super) records: Records,
    upstream_partitions: u32,
}

impl World {
    pub(super) fn new(shape: Shape) -> Self {
        // A harness needs an application, even if only plain engines run on its cluster.
        let idle = Stage::named("idle").on(Topic::new("idle", Utf8, Utf8), drop);
        let mut test = Application::named("idle")
            .stage(idle)
            .test_with_partitions(PARTITIONS as u32);
        test.engine("idle").stop(STEP).unwrap();
        let mut records = Records::new();
        for topic in [QUESTIONS, ANSWERS, NOTES] {
            test.cluster().create_topic(topic, PARTITIONS as u32);
            records.extend((0..PARTITIONS).map(|number| ((topic, number), Vec::new())));
        }
        for topic in shape.idle_topics() {
            test.cluster().create_topic(topic, PARTITIONS as u32);
        }
        Self {
            test,
            shape,
            records,
            upstream_partitions: 0,
        }
    }

    pub(super) fn produce(&mut self, rng: &mut Rng) {
        let (count, bytes) = rng
            .choice([(0, 0), (4, 1), (25, 1), (100, LARGE_VALUE_BYTES)])
            .unwrap();
        let hot_percent = rng.choice([10, 85]).unwrap();
        let has_answers = !self.shape.has_open_questions || rng.u8(..4) == 0;
        for index in 0..count {
            let number = i32::from(rng.u8(..4) == 0);
            let key = if rng.u8(..100) < hot_percent {
                HOT_KEY
            } else {
                rng.choice(["a", "b", "c", "d"]).unwrap()
            };
            let question = Some(self.records[&(QUESTIONS, number)].len() as i64);
            self.send(
                (QUESTIONS, number),
                Sent {
                    key,
                    question: None,
                    upstream: None,
                },
                1,
            );
            if !has_answers {
                continue;
            }
            let upstream = (index == 0).then(|| self.new_upstream());
            self.send(
                (ANSWERS, number),
                Sent {
                    key,
                    question,
                    upstream,
                },
                bytes,
            );
            if index == 0 {
                let upstream = Some(self.new_upstream());
                self.send(
                    (NOTES, number),
                    Sent {
                        key,
                        question: None,
                        upstream,
                    },
                    1,
                );
            }
        }
    }

    fn new_upstream(&mut self) -> Channel {
        self.upstream_partitions += 1;
        Channel::new(
            test_kit::topic_id(self.test.cluster(), "upstream"),
            self.upstream_partitions,
        )
        .unwrap()
    }

    fn send(&mut self, partition @ (topic, number): Partition, sent: Sent, bytes: usize) {
        let cluster = self.test.cluster();
        let questions = Channel::from_kafka(test_kit::topic_id(cluster, QUESTIONS), number);
        let mut stamp = Causes::new();
        for (channel, offset) in [questions.zip(sent.question), sent.upstream.zip(Some(0))]
            .into_iter()
            .flatten()
        {
            stamp.merge(channel, Position::new(offset).unwrap());
        }
        let output = Output::to(topic)
            .partition(number)
            .key(sent.key)
            .value(vec![b'x'; bytes]);
        cluster.send(output.header(HEADER, stamp.encode()));
        self.records.get_mut(&partition).unwrap().push(sent);
    }

    pub(super) fn apply(&mut self, incident: Incident) {
        let commits = self.commits();
        let cluster = self.test.cluster();
        match incident {
            Incident::ResetToEarliest | Incident::ResetToLatest => {
                for partition @ (topic, number) in commits.into_keys() {
                    let end = self.records[&partition].len() as i64;
                    let to = Offset::new(if incident == Incident::ResetToLatest {
                        end
                    } else {
                        0
                    });
                    test_kit::reset_offset(
                        cluster,
                        GROUP,
                        &TopicPartition::new(topic, number),
                        to.unwrap(),
                    );
                }
            }
            Incident::ExpireOffsets => test_kit::expire_offsets(cluster, GROUP),
            Incident::RecreateChangelogs => {
                test_kit::recreate_topic(cluster, CHANGELOGS[0]);
                test_kit::recreate_topic(cluster, CHANGELOGS[1]);
            }
            Incident::RecreateTopic(topic) => {
                test_kit::recreate_topic(cluster, topic);
                self.records
                    .extend((0..PARTITIONS).map(|number| ((topic, number), Vec::new())));
                for sent in self
                    .records
                    .values_mut()
                    .flatten()
                    .filter(|_| topic == QUESTIONS)
                {
                    sent.question = None;
                }
            }
        }
    }

    pub(super) fn run(&mut self, program: &Program, end: End) -> Life {
        let (journal, mut before) = (SharedJournal::default(), self.commits());
        let engine = self.test.cluster().get(GROUP);
        let first_output = engine.map_or(0, |engine| engine.outputs().len());
        if let End::After {
            is_hot_key_stuck, ..
        } = end
        {
            journal.lock().unwrap().is_hot_key_stuck = is_hot_key_stuck;
        }
        self.start(program, &journal);
        let mut canary = None;
        match end {
            End::After { steps, .. } => _ = self.test.cluster().advance(STEP * steps),
            End::Drain => self.drain(program),
            End::AfterCanary(seed) => canary = self.roll_back_canary(program, seed),
        }
        if let Some(canary) = &canary {
            let own = canary
                .after
                .iter()
                .filter(|(partition, _)| partition.0 == QUESTIONS);
            before.extend(own.map(|(partition, commit)| (*partition, commit.clone())));
        }
        let engine = self.test.cluster().engine(GROUP);
        let troubles = Vec::from_iter(engine.status().troubles.iter().map(|it| it.kind.name()));
        // Without its last commits, a stop leaves what a crash would.
        engine.hold_commits(matches!(end, End::After { crashes: true, .. }));
        let result = engine.ended().unwrap_or_else(|| engine.stop(STEP * 20));
        engine.hold_commits(false);
        let outputs = engine.outputs()[first_output..]
            .iter()
            .filter(|it| it.topic == OUTPUTS);
        let stamp = outputs
            .flat_map(|it| &it.headers)
            .filter(|(name, _)| name == HEADER.as_bytes())
            .map(|(_, value)| Causes::decode(value.as_ref().unwrap()).unwrap())
            .next();
        let error = result.err().map(|reason| {
            if program.is_stage {
                self.test.try_run().unwrap_err().to_string()
            } else {
                reason.to_string()
            }
        });
        let journal = std::mem::take(&mut *journal.lock().unwrap());
        Life {
            journal,
            before,
            after: self.commits(),
            stamp,
            troubles,
            error,
            canary,
        }
    }

    fn drain(&mut self, program: &Program) {
        _ = (0..DRAIN_SECONDS).any(|_| {
            self.test.cluster().advance(Duration::from_secs(1));
            self.is_drained(program)
        });
    }

    /// Runs a canary beside the running `program`, which then answers further questions.
    fn roll_back_canary(&mut self, program: &Program, seed: u64) -> Option<Box<Life>> {
        let cluster = self.test.cluster().advance(PEER_CHECKS);
        let canary = program
            .canary()
            .filter(|_| cluster.engine(GROUP).ended().is_none())?;
        self.drain(program);
        let (journal, before) = (SharedJournal::default(), self.commits());
        let mut canary =
            test_kit::run_canary(self.test.cluster(), canary.engine(&journal), STEP * 20).unwrap();
        let life = Life {
            journal: std::mem::take(&mut *journal.lock().unwrap()),
            before,
            after: self.commits(),
            stamp: None,
            troubles: Vec::from_iter(canary.status().troubles.iter().map(|it| it.kind.name())),
            error: canary
                .ended()
                .unwrap()
                .err()
                .map(|reason| reason.to_string()),
            canary: None,
        };
        self.test.cluster().advance(PEER_CHECKS);
        self.produce(&mut Rng::with_seed(seed));
        self.drain(program);
        Some(Box::new(life))
    }

    /// In a deploy that overlaps, the previous member keeps one idle partition until the new one has its others.
    fn start(&mut self, program: &Program, journal: &SharedJournal) {
        let cluster = self.test.cluster();
        let overlaps = self.shape.deploys_overlap && cluster.get(GROUP).is_some();
        let kept = self.shape.idle_topics().next().filter(|_| overlaps);
        if let Some(topic) = kept {
            test_kit::overlap_members(cluster, GROUP, true);
            cluster.engine(GROUP).lose(topic, 0);
        }
        if program.is_stage {
            _ = self.test.redeploy(program.application(journal));
        } else {
            _ = self.test.cluster().start(program.engine(journal)).unwrap();
        }
        let cluster = self.test.cluster();
        if self.shape.has_long_logs {
            test_kit::set_scan_window(cluster, GROUP, SHORT_SCAN_WINDOW);
        }
        if let Some(topic) = kept {
            test_kit::overlap_members(cluster.run_uncommitted(), GROUP, false);
            cluster.engine(GROUP).assign(topic, 0);
        }
    }

    pub(super) fn has_deferred_keys(&mut self) -> bool {
        self.commits()
            .values()
            .any(|commit| !commit.key_offsets().is_empty())
    }

    pub(super) fn has_holes(&mut self, topic: &str) -> bool {
        let mut commits = self.commits().into_iter();
        commits.any(|(partition, commit)| partition.0 == topic && !commit.map().is_caught_up())
    }

    pub(super) fn is_drained(&mut self, program: &Program) -> bool {
        let commits = self.commits();
        let mut consumed = self
            .records
            .iter()
            .filter(|((topic, _), _)| program.topics.contains(topic));
        consumed.all(|(partition, sent)| {
            commits
                .get(partition)
                .is_some_and(|it| it.committed().get() == sent.len() as i64)
        })
    }

    fn commits(&mut self) -> Commits {
        let engine = self.test.cluster().get(GROUP);
        let read = |partition: &Partition| {
            let commit = engine?.committed(partition.0, partition.1)?;
            let progress = read(
                Offset::new(commit.offset)?,
                commit.metadata.as_bytes(),
                DEFAULT_MAX_WINDOW,
            )
            .into_progress();
            Some((*partition, progress.unwrap()))
        };
        self.records.keys().filter_map(read).collect()
    }
}
