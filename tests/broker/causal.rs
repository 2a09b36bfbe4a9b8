//! Causal delivery with real topic ids, commits and headers: which records wait, which causes the outputs' causal
//! headers name, and when a member stops.
//!
//! The tests model a forum. Questions are in one topic and answers in another, each with two partitions. The awaited
//! question is in partition 1, and the records that depend on it are in partition 0.

use std::collections::BTreeMap;
use std::time::Duration;

use keyway::causality::{
    CausalClock, Causes, CausesView, Channel, HEADER, Position, StampError, TopicId,
};
use keyway::{Causal, CausalStatus, CommitMode, Outcome, Output, Record, Status, StopReason};
use keyway_tests::checker::held;
use keyway_tests::cluster::{Cluster, RESTARTABLE, Received, Record as Written};
use keyway_tests::command;
use keyway_tests::event_log::Kind;
use keyway_tests::wait;
use keyway_tests::world::{MemberBuilder, World};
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
            (found.len() >= outputs).then_some(found)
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

#[test]
fn producer_orders_its_own_sends_across_topics() {
    const PAIRS: usize = 200;
    let forum = ForumFixture::new();
    let mut clock = CausalClock::new();
    let questions =
        (0..PAIRS).map(|number| (Some(QUESTION_PARTITION), Some(number.to_string()), "?"));
    let answers = forum
        .world
        .cluster
        .produce(&forum.world.topic, questions)
        .into_iter()
        .enumerate()
        .map(|(number, sent)| {
            let (channel, position) =
                cause_at(forum.question_topic_id, sent.partition, sent.offset);
            clock.record_sent(channel, position);
            Written::from((Some(ANSWER_PARTITION), Some(number.to_string()), "!"))
                .header(HEADER, Some(&clock.stamp()))
        });
    forum
        .world
        .cluster
        .produce(&forum.answer_topic, Vec::from_iter(answers));

    // Questions are slow, so without causes the answers would come first.
    let questions = forum.world.topic.clone();
    let member = forum
        .member("only")
        .with(|builder| {
            builder.handler(move |record: &Record| {
                std::thread::sleep(Duration::from_millis(if record.topic() == questions {
                    10
                } else {
                    0
                }));
            })
        })
        .start();
    member.until_completed(2 * PAIRS);
    member.end();
    for offset in 0..PAIRS as i64 {
        let started =
            forum.event_indices(Kind::Start, &forum.answer_topic, (ANSWER_PARTITION, offset));
        assert!(
            forum.until_done(&forum.world.topic, (QUESTION_PARTITION, offset)) < started[0],
            "{offset}"
        );
    }
}

#[test]
fn group_that_only_consumes_passes_a_header_of_700_topics() {
    let forum = ForumFixture::new();
    let topic = |number: u128| TopicId::new(number.to_be_bytes()).expect("not zero");
    let wide = clock_after(&Vec::from_iter(
        (1..=700).map(|number| cause_at(topic(number), 0, FOREIGN_OFFSET)),
    ));
    for name in ["first", "restarted"] {
        forum.produce_answer("wide", &wide);
        forum.produce_answer("next", &CausalClock::new());
        let member = forum.member(name).start();
        member.until_completed(2);
        member.end();
    }
    let committed = forum
        .world
        .cluster
        .committed(&forum.world.group, &forum.answer_topic);
    assert!(
        committed
            .iter()
            .any(|commit| (commit.partition, commit.offset) == (ANSWER_PARTITION, 4)),
        "{committed:?}"
    );

    forum.produce_question(QUESTION_PARTITION);
    let reason = forum.copying_member("sending").start().join_failed();
    assert!(
        matches!(
            reason,
            StopReason::SendingRefused(StampError::FrontierLost { .. })
        ),
        "{reason:?}"
    );

    // A rebuild without the deleted topics lets the group send again.
    let causal = (1..=700).map(topic).fold(
        Causal::default().rebuild_lost_frontier(),
        Causal::forget_topic,
    );
    let member = forum.copying_member_with("rebuilt", causal).start();
    assert_eq!(
        causes_of(&forum.until_outputs(1)[0]).get(cause_at(topic(1), 0, 0).0),
        None
    );
    member.end();
}

#[test]
fn only_the_effect_waits_for_its_cause() {
    let forum = ForumFixture::new();
    let world = &forum.world;
    world.hold(|partition, _| partition == QUESTION_PARTITION);
    // The answer record is produced before its cause, and names the offset that the question record will get.
    forum.produce_answer(
        "a",
        &clock_after(&[cause_at(forum.question_topic_id, QUESTION_PARTITION, 0)]),
    );
    forum.produce_answer("other", &CausalClock::new());
    let member = forum.member("first").start();
    forum.until_done(&forum.answer_topic, (ANSWER_PARTITION, 1));
    forum.produce_question(QUESTION_PARTITION);
    world.until("the question starts", |seen| {
        seen.starts(QUESTION_PARTITION, 0) == 1
    });
    member.until("the answer waits", |status| has_waiting_records(status, 1));
    let status = member.status();
    let head = &causal_status(&status).heads[0];
    let blocker = &head.blockers[0];
    assert_eq!(
        (
            head.partition.topic.as_ref(),
            head.partition.partition,
            head.offset
        ),
        (forum.answer_topic.as_str(), ANSWER_PARTITION, 0)
    );
    assert_eq!(
        (
            blocker.partition.topic.as_ref(),
            blocker.partition.partition
        ),
        (world.topic.as_str(), QUESTION_PARTITION)
    );
    assert_eq!(
        (blocker.needed, blocker.settled, blocker.whose),
        (0, -1, "local")
    );

    world.release();
    let answered = forum.until_done(&forum.answer_topic, (ANSWER_PARTITION, 0));
    let asked = forum.until_done(&world.topic, (QUESTION_PARTITION, 0));
    let started = forum.event_indices(Kind::Start, &forum.answer_topic, (ANSWER_PARTITION, 0))[0];
    assert!(asked < started && started < answered);
    member.until("nothing waits", |status| has_waiting_records(status, 0));
    assert_eq!(causal_status(&member.status()).held_total, 1);
    member.end();
}

#[test]
fn effect_waits_for_other_members_commit() {
    let forum = ForumFixture::new();
    let world = &forum.world;
    world.hold(|partition, _| partition == QUESTION_PARTITION);
    let start = |name| {
        let one_hour = Duration::from_secs(3_600);
        forum
            .member(name)
            .with(move |builder| builder.commit_interval(one_hour))
            .start()
    };
    let one = start("one");
    one.until_assigned(4);
    let two = start("two");
    one.until_assigned(2);
    two.until_assigned(2);
    let question = forum.produce_question(QUESTION_PARTITION);
    world.until("the question starts", |seen| {
        seen.starts(QUESTION_PARTITION, 0) == 1
    });
    forum.produce_answer("a", &clock_after(&[question]));
    // The range assignor gives partition 0 of both topics to the same member.
    let answering = world.seen(|seen| {
        held(seen.events(), "one").contains(&(forum.answer_topic.clone(), ANSWER_PARTITION))
    });
    let (answering, asking) = match answering {
        true => (&one, &two),
        false => (&two, &one),
    };
    answering.until("the answer waits", |status| has_waiting_records(status, 1));
    assert_eq!(causal_status(&asking.status()).held, 0);
    let status = answering.status();
    let blocker = &causal_status(&status).heads[0].blockers[0];
    assert_eq!(
        (blocker.needed, blocker.settled, blocker.whose),
        (0, -1, "foreign")
    );

    world.release();
    asking.until_completed(1);
    // Without the pause, the other member could read the commit from the broker before the committer has logged it.
    answering.pause_all();
    asking.commit(STEP_TIMEOUT).expect("the commit succeeds");
    answering.resume_all();
    forum.until_done(&forum.answer_topic, (ANSWER_PARTITION, 0));
    let started = forum.event_indices(Kind::Start, &forum.answer_topic, (ANSWER_PARTITION, 0))[0];
    let committed = forum.event_indices(Kind::Committed, &world.topic, (QUESTION_PARTITION, 1));
    assert!(
        committed[0] < started,
        "committed at {committed:?}, started at {started}"
    );
    one.end();
    two.end();
}

#[test]
fn causes_survive_restart_and_failover() {
    let forum = ForumFixture::new();
    let world = &forum.world;
    // A third topic that exists but that the group does not consume.
    let foreign = cause_at(world.cluster.topic_id(&forum.out), 0, FOREIGN_OFFSET);
    let question = forum.produce_question(QUESTION_PARTITION);
    let first = forum.copying_member("first").start();
    forum.until_outputs(1);
    forum.produce_answer("a", &clock_after(&[question, foreign]));
    let outputs = forum.until_outputs(2);
    let answer_at = cause_at(
        world.cluster.topic_id(&forum.answer_topic),
        ANSWER_PARTITION,
        0,
    );
    let named = causes_of(&outputs[1]);
    assert_eq!(causes_of(&outputs[0]), [question].into_iter().collect());
    assert_eq!(named, [question, foreign, answer_at].into_iter().collect());
    first.end();
    let shards = forum.frontier_shards();
    let parked = group(world, "park", &["--to", &forum.answer_topic, "--yes"]);
    assert_eq!(parked.json["error"]["name"], "causal_group");
    let dry = group(world, "reset", &["--to-earliest"]);
    assert!(
        partitions(&dry)
            .iter()
            .any(|one| one["causal_shard"] == "removed")
    );
    let learned =
        json!([{"id": foreign.0.topic().to_string(), "partitions": [[0, FOREIGN_OFFSET]]}]);
    let storing: Vec<_> = shards
        .values()
        .filter(|shard| shard["topics"] == learned)
        .collect();
    assert_eq!(
        storing.len(),
        1,
        "exactly one partition's commit stores the foreign cause: {shards:#?}"
    );
    let asked = &shards[&(world.topic.clone(), QUESTION_PARTITION.into())];
    assert_eq!(
        (&asked["topic_id"], &asked["highest_complete"]),
        (&json!(forum.question_topic_id.to_string()), &json!(0))
    );
    assert!(shards.values().all(|shard| shard["lossy"] == false));

    // The causes survive a restart: the next output names them although its input has none.
    let second = forum.copying_member("second").short_session().start();
    second.until_assigned(4);
    let next = forum.produce_question(ANSWER_PARTITION);
    let outputs = forum.until_outputs(3);
    let expected: Causes = [question, foreign, answer_at, next].into_iter().collect();
    assert_eq!(causes_of(&outputs[2]), expected);

    // The causes also survive when another member takes over from a crashed one.
    second.kill();
    let third = forum.copying_member("third").start();
    third.until_assigned(4);
    let last = forum.produce_question(ANSWER_PARTITION);
    let outputs = wait::until("an output of the last question", STEP_TIMEOUT, || {
        let outputs = forum.outputs();
        let of_last = |output: &&Received| causes_of(output).covers(last.0, last.1);
        let found: Vec<_> = outputs.iter().filter(of_last).cloned().collect();
        (!found.is_empty()).then_some(found)
    });
    let expected: Causes = [question, foreign, answer_at, last].into_iter().collect();
    assert_eq!(causes_of(&outputs[0]), expected);
    third.end();
}

/// A cause (the question record) is complete but uncommitted when its broker loses the log, and is then produced again.
/// The engine must also rewind the other partitions to their commits. Otherwise the effect (the answer record) would
/// stay complete and be committed before its cause.
#[test]
fn log_loss_rewinds_all_partitions() {
    let cluster = Cluster::with(RESTARTABLE);
    let forum = ForumFixture::on(&cluster);
    let asked = forum.produce_question(QUESTION_PARTITION);
    forum.produce_answer("a", &clock_after(&[asked]));
    let member = forum
        .member("first")
        // The session must outlast the broker's restart.
        .property("session.timeout.ms", "120000")
        .with(|builder| builder.commit_interval(Duration::from_secs(3_600)))
        .start();
    forum.until_done(&forum.answer_topic, (ANSWER_PARTITION, 0));
    cluster.kill_node_with_log(1, &forum.world.topic, QUESTION_PARTITION);
    cluster.start_node(1);
    member.until("the other partitions are rewound", |status| {
        status
            .causal
            .as_ref()
            .is_some_and(|causal| causal.demotions == 1)
    });
    forum.produce_question(QUESTION_PARTITION);
    wait::until("the answer starts again", STEP_TIMEOUT, || {
        let starts = forum.event_indices(Kind::Start, &forum.answer_topic, (ANSWER_PARTITION, 0));
        (starts.len() == 2).then_some(())
    });
    let asked = forum.event_indices(Kind::Done, &forum.world.topic, (QUESTION_PARTITION, 0));
    let answered = forum.event_indices(Kind::Start, &forum.answer_topic, (ANSWER_PARTITION, 0));
    assert!(
        asked[1] < answered[1],
        "the cause finished at events {asked:?}, and its effect started at {answered:?}"
    );
    member.end();
}

#[test]
fn lost_frontier_stops_outputs_until_accepted() {
    let forum = ForumFixture::new();
    let world = &forum.world;
    forum.produce_question(QUESTION_PARTITION);
    let plain = world
        .member("plain")
        .topics(&[&world.topic, &forum.answer_topic])
        .start();
    plain.until_assigned(4);
    plain.until_completed(1);
    plain.end();

    // A member without outputs keeps running.
    let quiet = forum.member("quiet").start();
    forum.produce_question(QUESTION_PARTITION);
    quiet.until_completed(1);
    quiet.end();
    // The causal member's commits store the causal frontier, marked as incomplete (`lossy`).
    let shards = forum.frontier_shards();
    assert!(
        shards.values().all(|shard| shard["lossy"] == true),
        "{shards:#?}"
    );

    forum.produce_question(QUESTION_PARTITION);
    let rejected = forum.copying_member("refused").start();
    let reason = rejected.join_failed();
    assert!(
        matches!(
            reason,
            StopReason::SendingRefused(StampError::FrontierLost { .. })
        ),
        "{reason:?}"
    );
    assert_eq!(forum.outputs().len(), 0);
    let accepting = Causal::default().accept_lost_frontier();
    let accepted = forum.copying_member_with("accepted", accepting).start();
    let sent = forum.until_outputs(1);
    assert_eq!(
        causes_of(&sent[0]),
        [cause_at(forum.question_topic_id, QUESTION_PARTITION, 2)]
            .into_iter()
            .collect()
    );
    accepted.end();
    let shards = forum.frontier_shards();
    assert!(
        shards.values().all(|shard| shard["lossy"] == false),
        "{shards:#?}"
    );
    forum.produce_question(QUESTION_PARTITION);
    let recovered = forum.copying_member("healed").start();
    forum.until_outputs(2);
    recovered.end();
}

/// Earlier records without outputs are still committed. If the engine kept starting transactions for records whose
/// outputs are rejected, it would stop only after twice the `commit_timeout`: two hours here.
#[test]
fn lost_frontier_stops_transactions_promptly() {
    let forum = ForumFixture::new();
    let world = &forum.world;
    forum.produce_question(QUESTION_PARTITION);
    let plain = world.member("plain").topics(&[&world.topic]).start();
    plain.until_completed(1);
    plain.end();

    forum.produce_question(QUESTION_PARTITION);
    forum.produce_question(QUESTION_PARTITION);
    let to = forum.out.clone();
    let rejected = forum.member("refused").with(|builder| {
        builder
            .commit_mode(CommitMode::Transactional(Duration::from_secs(1)))
            .commit_timeout(Duration::from_secs(3_600))
            .handler(move |record: &Record| match record.offset() {
                1 => Outcome::Done,
                _ => Outcome::Send(vec![Output::to(to.as_str()).value("!")]),
            })
    });
    let reason = rejected.start().join_failed();
    assert!(
        matches!(reason, StopReason::SendingRefused(_)),
        "{reason:?}"
    );
    assert_eq!(forum.outputs().len(), 0);
    let committed = world.cluster.committed(&world.group, &world.topic);
    let of_question = committed
        .iter()
        .find(|part| part.partition == QUESTION_PARTITION);
    assert_eq!(
        of_question.map(|part| part.offset),
        Some(2),
        "{committed:?}"
    );
}

#[test]
fn reserved_output_header_fails_the_attempt() {
    let forum = ForumFixture::new();
    let world = &forum.world;
    forum.produce_question(QUESTION_PARTITION);
    let to = forum.out.clone();
    let member = forum
        .member("first")
        .with(|builder| {
            builder.handler(move |record: &Record| {
                let output = Output::to(to.as_str()).value("!");
                Outcome::Send(vec![match record.attempt() {
                    1 => output.header(HEADER, CausalClock::new().stamp()),
                    2 => output.header("parsley.other", "x"),
                    _ => output,
                }])
            })
        })
        .start();
    forum.until_done(&world.topic, (QUESTION_PARTITION, 0));
    let failed = world.seen(|seen| seen.count(Kind::Failed, "first"));
    assert_eq!(failed, 2);
    let sent = forum.until_outputs(1);
    assert_eq!(sent.len(), 1);
    causes_of(&sent[0]);
    member.end();
}

#[test]
fn transactional_outputs_have_causal_headers() {
    let forum = ForumFixture::new();
    let foreign = cause_at(forum.world.cluster.topic_id(&forum.out), 0, FOREIGN_OFFSET);
    let question = forum.produce_question(QUESTION_PARTITION);
    forum.produce_answer("a", &clock_after(&[question, foreign]));
    let transactional = |name| {
        forum.copying_member(name).with(|builder| {
            builder.commit_mode(CommitMode::Transactional(Duration::from_millis(100)))
        })
    };
    let first = transactional("first").start();
    let outputs = forum.until_outputs(2);
    let answer_at = cause_at(
        forum.world.cluster.topic_id(&forum.answer_topic),
        ANSWER_PARTITION,
        0,
    );
    assert!(causes_of(&outputs[0]).covers(question.0, question.1));
    assert_eq!(
        causes_of(&outputs[1]),
        [question, foreign, answer_at].into_iter().collect()
    );
    first.end();
    let second = transactional("second").start();
    forum.produce_question(ANSWER_PARTITION);
    let outputs = forum.until_outputs(3);
    assert!(causes_of(&outputs[2]).covers(foreign.0, foreign.1));
    second.end();
}

#[test]
fn deleted_unread_records_stop_the_member() {
    let forum = ForumFixture::new();
    let world = &forum.world;
    for _ in 0..4 {
        forum.produce_question(QUESTION_PARTITION);
    }
    world.hold(|_, offset| offset == 2);
    let first = forum.member("first").short_session().start();
    world.until("the first two records", |seen| seen.finished() == 2);
    wait::until("a commit", STEP_TIMEOUT, || {
        let committed = world.committed();
        committed.iter().any(|part| part.offset == 2).then_some(())
    });
    first.kill();
    world.release();
    world
        .cluster
        .delete_records(&world.topic, QUESTION_PARTITION, 3);
    let second = forum.member("second").start();
    let reason = second.join_failed();
    assert_eq!(
        reason,
        StopReason::PositionsDiscardedUnread {
            partition: keyway::TopicPartition::new(&*world.topic, QUESTION_PARTITION),
            committed: 2,
            log_start: 3,
        }
    );
    assert_eq!(world.seen(|seen| seen.started_by("second")), []);
}

/// The example prints a plain and a causal timeline, whose code differs in one line. It fails if the causal one shows
/// an effect before its cause.
#[test]
fn forum_example_runs_causes_first() {
    let cluster = Cluster::start();
    let stdout = command::example("forum", &["--brokers", cluster.bootstrap()]);
    let line = |delivery: &str| {
        let line = stdout.lines().find(|line| line.starts_with(delivery));
        line.unwrap_or_else(|| panic!("{stdout}")).to_owned()
    };
    let (plain, causal) = (line("plain: "), line("causal: "));
    assert!(!plain.contains(" 0 of them before"), "{stdout}");
    assert!(causal.contains(" 0 of them before"), "{stdout}");
    assert!(!causal.contains("; 0 had to wait"), "{stdout}");
}
