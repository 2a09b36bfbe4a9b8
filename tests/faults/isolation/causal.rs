//! A causal group whose coordinator is isolated. Its members must read each other's commits from the successor.

use std::fs;
use std::time::{Duration, Instant};

use keyway::causality::{CausalClock, Causes, Channel, HEADER, Position, TopicId};
use keyway_tests::cluster::{Cluster, Produced, Record};
use keyway_tests::event_log::{EventLog, Kind};
use keyway_tests::exec_child;
use keyway_tests::world::Protocol;

use super::case::{Case, Cases, Listed};
use super::group::Group;
use crate::fleet::WAIT_TIMEOUT;

const CLIENTS: [(Protocol, Listed); 4] = [
    (Protocol::Range, Listed::First),
    (Protocol::Cooperative, Listed::Alone),
    (Protocol::Consumer, Listed::First),
    (Protocol::Consumer, Listed::Alone),
];

/// How much later than a plain group a causal one may finish.
const MAX_DELAY: Duration = Duration::from_secs(60);

/// How long a cause fails. A member that has read a lower commit reads it again after a minute, and stops if it is still lower.
const STUCK_FOR: Duration = Duration::from_secs(75);

fn cause(topic: TopicId, at: Produced) -> (Channel, Position) {
    let channel = Channel::new(topic, at.partition as u32).expect("a valid partition");
    (channel, Position::new(at.offset).expect("a valid offset"))
}

/// Returns a record whose stamp names one cause.
fn effect(partition: i32, (channel, position): (Channel, Position)) -> Record {
    let mut clock = CausalClock::default();
    let no_headers: [(&str, Option<&[u8]>); 0] = [];
    clock
        .observe(channel, position, no_headers)
        .expect("no header to decode");
    Record::from((Some(partition), Some("effect"), "")).header(HEADER, Some(&clock.stamp()))
}

/// A topic with two partitions, in which each answer's question is in the other partition, and so with the other member.
struct Dialogue<'c> {
    cluster: &'c Cluster,
    topic: String,
    id: TopicId,
    /// Each question with its answer.
    pairs: Vec<[Produced; 2]>,
}

impl<'c> Dialogue<'c> {
    fn new(case: Case<'c>) -> Self {
        let topic = case.cluster.unique("dialogue");
        case.create_topic(&topic, 2);
        Dialogue {
            cluster: case.cluster,
            id: case.cluster.topic_id(&topic),
            topic,
            pairs: Vec::new(),
        }
    }

    /// Produces a question with this key in each partition, and then their answers.
    fn exchange(&mut self, key: &str) {
        let questions = [0, 1].map(|partition| (Some(partition), Some(key), ""));
        let questions = self.cluster.produce(&self.topic, questions);
        let answers = questions
            .iter()
            .map(|at| effect(1 - at.partition, cause(self.id, *at)));
        let answers = self.cluster.produce(&self.topic, answers);
        self.pairs
            .extend(questions.into_iter().zip(answers).map(<[_; 2]>::from));
    }

    fn records(&self) -> usize {
        2 * self.pairs.len()
    }

    fn assert_causal_order(&self, log: &EventLog) {
        for [question, answer] in &self.pairs {
            let (done, started) = (
                first_event(log, Kind::Done, *question),
                first_event(log, Kind::Start, *answer),
            );
            assert!(
                done.is_some() && done < started,
                "{answer:?} did not start after {question:?}"
            );
        }
    }
}

/// Returns the index of a record's first event of this kind.
fn first_event(log: &EventLog, kind: Kind, at: Produced) -> Option<usize> {
    log.events.iter().position(|event| {
        (event.kind, event.partition, event.offset.map(i64::from))
            == (kind, at.partition, Some(at.offset))
    })
}

#[test]
#[ignore = "long"]
fn causal_group_keeps_up_with_plain_group() {
    const EXCHANGES: usize = 3;
    let cases = Cases::start(&CLIENTS);
    let prepared = cases.prepare(|case| {
        let mut dialogue = Dialogue::new(case);
        let mut plain = Group::start(case, &dialogue.topic, 2, &["--handler=noop"]);
        let mut causal = Group::start(case, &dialogue.topic, 2, &["--handler=noop", "--causal"]);
        dialogue.exchange("question");
        plain.until_committed(dialogue.records());
        causal.until_committed(dialogue.records());
        (dialogue, plain, causal)
    });
    cases.isolate_coordinator();
    cases.run(prepared, |case, (mut dialogue, mut plain, mut causal)| {
        let began = Instant::now();
        (0..EXCHANGES).for_each(|_| dialogue.exchange("question"));
        let records = dialogue.records();
        plain.until_committed(records);
        let plain_time = began.elapsed();
        println!("{case}: the plain group took {plain_time:.1?}");
        case.assert_serves_old_commits(&plain.name);
        // Not `count::exactly`, whose progress would extend the limit.
        causal.until(
            &format!("the causal group to commit {records} records too"),
            MAX_DELAY,
            |group| group.committed() == Some(records as i64),
        );
        println!("{case}: the causal group took {:.1?}", began.elapsed());
        case.assert_serves_old_commits(&causal.name);
        dialogue.assert_causal_order(&causal.events());
    });
}

/// A member hands over a partition, and then waits for a cause in it. The isolated node has a lower offset for that partition
/// than the member has committed itself.
#[test]
#[ignore = "long"]
fn long_wait_after_rebalance_stops_no_member() {
    let cases = Cases::start(&CLIENTS);
    let prepared = cases.prepare(|case| {
        let directory = tempfile::tempdir().expect("a temporary directory");
        let outage = directory.path().join("outage");
        fs::write(&outage, "").expect("a file");
        let script = format!(
            r#"while read -r line; do case $line in
                *'"stuck"'*) if [ -e '{}' ]; then respond retry; else respond done; fi;;
                *) respond done;; esac; done"#,
            outage.display()
        );
        let handler = format!("--handler={}", exec_child::handler(&script));
        let mut dialogue = Dialogue::new(case);
        let mut group = Group::start(
            case,
            &dialogue.topic,
            2,
            &["--causal", "--retry=1s,1,1s,0", &handler],
        );
        dialogue.exchange("question");
        group.until_committed(dialogue.records());
        (dialogue, group, outage, directory)
    });
    cases.isolate_coordinator();
    cases.run(
        prepared,
        |case, (mut dialogue, mut group, outage, _directory)| {
            // The questions need no other member's commit, and after the leave neither do the answers.
            let before = dialogue.records() as i64;
            dialogue.exchange("question");
            group.until(
                "both members commit to the successor",
                WAIT_TIMEOUT,
                |group| group.committed() >= Some(before + 2),
            );
            group.leave(1);
            group.until_committed(dialogue.records());
            case.assert_serves_old_commits(&group.name);
            group.join();
            group.until_balanced();

            dialogue.exchange("stuck");
            let stuck = &dialogue.pairs[dialogue.pairs.len() - 2..];
            group.until(
                "answers that wait for failing questions",
                WAIT_TIMEOUT,
                |group| {
                    let log = group.events();
                    stuck.iter().all(|[question, answer]| {
                        first_event(&log, Kind::Failed, *question)
                            .and(first_event(&log, Kind::Held, *answer))
                            .is_some()
                    })
                },
            );
            let stuck_at = Instant::now();
            group.until("the end of the outage", 2 * STUCK_FOR, |_| {
                stuck_at.elapsed() >= STUCK_FOR
            });
            fs::remove_file(outage).expect("the file exists");
            group.until_committed(dialogue.records());
            println!(
                "{case}: done {:.1?} after the outage",
                stuck_at.elapsed() - STUCK_FOR
            );
            dialogue.assert_causal_order(&group.events());
        },
    );
}

/// Each of three members learns another cause during the isolation, and one leaves. Its partition's next owner must stamp
/// outputs with all three, although one is only in the commit of a partition that it never owned.
#[test]
#[ignore = "long"]
fn stamps_name_all_causes_after_rebalance() {
    const PARTITIONS: [i32; 3] = [0, 1, 2];
    const LEAVER: usize = 0;
    let unstamped = |partition| (Some(partition), Some("key"), "unstamped");
    let cases = Cases::start(&CLIENTS);
    let prepared = cases.prepare(|case| {
        let cluster = case.cluster;
        let topics = ["input", "output", "elsewhere"].map(|name| cluster.unique(name));
        for topic in &topics {
            case.create_topic(topic, PARTITIONS.len());
        }
        let [input, output, elsewhere] = &topics;
        let id = cluster.topic_id(elsewhere);
        let causes = cluster.produce(elsewhere, PARTITIONS.map(unstamped));
        let causes = Vec::from_iter(causes.into_iter().map(|at| cause(id, at)));
        let mut group = Group::start(
            case,
            input,
            PARTITIONS.len(),
            &["--causal", "--output", output],
        );
        cluster.produce(input, PARTITIONS.map(unstamped));
        group.until_committed(PARTITIONS.len());
        (topics, causes, group)
    });
    cases.isolate_coordinator();
    cases.run(prepared, |case, ([input, output, _], causes, mut group)| {
        let cluster = case.cluster;
        cluster.produce(
            &input,
            PARTITIONS.map(|partition| effect(partition, causes[partition as usize])),
        );
        group.until_committed(2 * PARTITIONS.len());
        case.assert_serves_old_commits(&group.name);
        let moved = group.partitions_of(LEAVER)[0];
        group.leave(LEAVER);
        group.until_balanced();

        cluster.produce(&input, [(Some(moved), Some("key"), "last")]);
        group.until_committed(2 * PARTITIONS.len() + 1);
        let mut outputs = cluster.read(&output);
        outputs.retain(|output| output.value.as_deref() == Some(b"last"));
        assert!(!outputs.is_empty(), "the last record has no output");
        for output in outputs {
            let stamp = output.headers.iter().find(|(name, _)| name == HEADER);
            let stamp = stamp
                .and_then(|(_, stamp)| stamp.as_deref())
                .expect("a stamp");
            let stamp = Causes::decode(stamp).expect("a valid stamp");
            let omitted = causes
                .iter()
                .filter(|(channel, position)| !stamp.covers(*channel, *position));
            let omitted = Vec::from_iter(omitted);
            assert!(
                omitted.is_empty(),
                "the stamp of partition {moved}'s next owner omits {omitted:?}"
            );
        }
    });
}
