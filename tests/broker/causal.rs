//! Causal delivery on a real broker: which records wait for which, the causes in sent headers, and the cases in which a
//! member stops.
//!
//! Questions are in one topic and answers in another, each with two partitions. The question that others wait for is in
//! partition 1, and the records that wait for it are in partition 0.

use std::collections::BTreeMap;
use std::time::Duration;

use keyway::causality::{
    CausalClock, Causes, CausesView, Channel, HEADER, Position, StampError, TopicId,
};
use keyway::{Causal, CausalStatus, CommitMode, Outcome, Output, Record, Status, StopReason};
use keyway_tests::checker::held;
use keyway_tests::cluster::{Cluster, Config, Received, Record as Written};
use keyway_tests::command;
use keyway_tests::event_log::Kind;
use keyway_tests::wait;
use keyway_tests::world::{MemberBuilder, World};
use serde_json::{Value, json};

use crate::SOON;
use crate::group::{group, partitions};

/// The partition of the question that others wait for.
const ASKED: i32 = 1;
/// The partition of the records that wait for it.
const ANSWERED: i32 = 0;

/// The position up to which a sender has read a channel that no member consumes.
const FAR: i64 = 4_711;

/// A topic of questions, one of answers, and one for the outputs.
struct Forum<'c> {
    world: World<'c>,
    answers: String,
    out: String,
    questions: TopicId,
}

impl Forum<'static> {
    fn new() -> Self {
        Self::on(Cluster::start())
    }
}

impl<'c> Forum<'c> {
    fn on(cluster: &'c Cluster) -> Self {
        let world = World::on(cluster, 2, &[]);
        let answers = format!("{}.answers", world.topic);
        let out = format!("{}.out", world.topic);
        world.cluster.create_topic(&answers, 2, &[]);
        world.cluster.create_topic(&out, 1, &[]);
        let questions = world.cluster.topic_id(&world.topic);
        Self {
            world,
            answers,
            out,
            questions,
        }
    }

    /// Produces a question without causes. Returns its place.
    fn ask(&self, partition: i32) -> (Channel, Position) {
        let placed = self
            .world
            .cluster
            .produce(&self.world.topic, [(Some(partition), Some("q"), "?")]);
        at(self.questions, partition, placed[0].offset)
    }

    /// Produces an answer with this key. Its causes are everything that the clock has seen.
    fn answer(&self, key: &str, clock: &CausalClock) {
        let record = Written::from((Some(ANSWERED), Some(key), "!"));
        let record = record.header(HEADER, Some(&clock.stamp()));
        self.world.cluster.produce(&self.answers, [record]);
    }

    /// Configures a causal member over both topics.
    fn member(&self, name: &str) -> MemberBuilder {
        self.member_as(name, Causal::default())
    }

    fn member_as(&self, name: &str, causal: Causal) -> MemberBuilder {
        self.world
            .member(name)
            .topics(&[&self.world.topic, &self.answers])
            .with(|builder| builder.causal(causal))
    }

    /// Configures a causal member that copies each record.
    fn copying(&self, name: &str) -> MemberBuilder {
        self.copying_as(name, Causal::default())
    }

    fn copying_as(&self, name: &str, causal: Causal) -> MemberBuilder {
        let to = self.out.clone();
        self.member_as(name, causal).with(|builder| {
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
        wait::until("what was sent", SOON, || {
            let found = self.outputs();
            (found.len() >= outputs).then_some(found)
        })
    }

    /// Returns the places in the log of all events of this kind for this record.
    fn moments(&self, kind: Kind, topic: &str, place: (i32, i64)) -> Vec<usize> {
        self.world.seen(|seen| {
            let events = seen.events().iter().enumerate();
            let of = events.filter(|(_, event)| {
                let offset = event.offset.map(|offset| offset.get());
                event.kind == kind
                    && event.topic == topic
                    && (event.partition, offset) == (place.0, Some(place.1))
            });
            of.map(|(moment, _)| moment).collect()
        })
    }

    #[track_caller]
    fn until_done(&self, topic: &str, place: (i32, i64)) -> usize {
        wait::until("a record that is done", SOON, || {
            self.moments(Kind::Done, topic, place).first().copied()
        })
    }

    /// Returns the shards that `keyway group inspect` shows, by topic and partition.
    fn shards(&self) -> BTreeMap<(String, i64), Value> {
        let shown = group(&self.world, "inspect", &[]);
        let of = |partition: &Value| {
            let topic = partition["topic"].as_str().expect("a name").to_owned();
            let number = partition["partition"].as_i64().expect("a number");
            ((topic, number), partition["causal_shard"].clone())
        };
        partitions(&shown).iter().map(of).collect()
    }
}

fn at(topic: TopicId, partition: i32, offset: i64) -> (Channel, Position) {
    let partition = u32::try_from(partition).expect("a partition");
    let channel = Channel::new(topic, partition).expect("a partition");
    (channel, Position::new(offset).expect("an offset"))
}

/// Creates a clock that has seen these records, and one of a topic that nobody here consumes.
fn clock_of(seen: &[(Channel, Position)]) -> CausalClock {
    let mut clock = CausalClock::new();
    for &(channel, position) in seen {
        let none: [(&str, Option<&[u8]>); 0] = [];
        clock
            .observe(channel, position, none)
            .expect("no header is no fault");
    }
    clock
}

/// Returns the causes of an output, which must have one header with them.
#[track_caller]
fn causes(output: &Received) -> Causes {
    let mut stamps = output.headers.iter().filter(|(name, _)| name == HEADER);
    let (Some((_, Some(stamp))), None) = (stamps.next(), stamps.next()) else {
        panic!("not exactly one stamp: {:?}", output.headers)
    };
    CausesView::parse(stamp).expect("a stamp").into()
}

fn causal(status: &Status) -> &CausalStatus {
    status.causal.as_ref().expect("causal delivery")
}

/// Returns true if this many records wait for causes. False before the engine's first status.
fn holds(status: &Status, records: usize) -> bool {
    let causal = status.causal.as_ref();
    causal.is_some_and(|causal| causal.held == records)
}

#[test]
fn an_answer_that_came_first_waits_for_its_question_and_nobody_else_does() {
    let forum = Forum::new();
    let world = &forum.world;
    world.hold(|partition, _| partition == ASKED);
    // The offset that the question will have: the answer is there before it.
    forum.answer("a", &clock_of(&[at(forum.questions, ASKED, 0)]));
    forum.answer("other", &CausalClock::new());
    let member = forum.member("first").start();
    forum.until_done(&forum.answers, (ANSWERED, 1));
    forum.ask(ASKED);
    world.until("the question runs", |seen| seen.starts(ASKED, 0) == 1);
    member.until("the answer waits", |status| holds(status, 1));
    let status = member.status();
    let head = &causal(&status).heads[0];
    let blocker = &head.blockers[0];
    assert_eq!(
        (
            head.partition.topic.as_ref(),
            head.partition.partition,
            head.offset
        ),
        (forum.answers.as_str(), ANSWERED, 0)
    );
    assert_eq!(
        (
            blocker.partition.topic.as_ref(),
            blocker.partition.partition
        ),
        (world.topic.as_str(), ASKED)
    );
    assert_eq!(
        (blocker.needed, blocker.settled, blocker.whose),
        (0, -1, "local")
    );

    world.release();
    let answered = forum.until_done(&forum.answers, (ANSWERED, 0));
    let asked = forum.until_done(&world.topic, (ASKED, 0));
    let started = forum.moments(Kind::Start, &forum.answers, (ANSWERED, 0))[0];
    assert!(asked < started && started < answered);
    member.until("nothing waits", |status| holds(status, 0));
    assert_eq!(causal(&member.status()).held_total, 1);
    member.end();
}

#[test]
fn an_answer_waits_for_a_question_of_another_member_until_that_is_committed() {
    let forum = Forum::new();
    let world = &forum.world;
    world.hold(|partition, _| partition == ASKED);
    let start = |name| {
        let rarely = Duration::from_secs(3_600);
        forum
            .member(name)
            .with(move |builder| builder.commit_interval(rarely))
            .start()
    };
    let one = start("one");
    one.until_assigned(4);
    let two = start("two");
    one.until_assigned(2);
    two.until_assigned(2);
    let question = forum.ask(ASKED);
    world.until("the question runs", |seen| seen.starts(ASKED, 0) == 1);
    forum.answer("a", &clock_of(&[question]));
    // Range: who has partition 0 of one topic has it of the other, too.
    let answering =
        world.seen(|seen| held(seen.events(), "one").contains(&(forum.answers.clone(), ANSWERED)));
    let (answering, asking) = match answering {
        true => (&one, &two),
        false => (&two, &one),
    };
    answering.until("the answer waits", |status| holds(status, 1));
    assert_eq!(causal(&asking.status()).held, 0);
    let status = answering.status();
    let blocker = &causal(&status).heads[0].blockers[0];
    assert_eq!(
        (blocker.needed, blocker.settled, blocker.whose),
        (0, -1, "foreign")
    );

    world.release();
    asking.until_completed(1);
    // The other member can read a commit from the broker before its sender has written it into the log.
    answering.pause_all();
    asking.commit(SOON).expect("a commit");
    answering.resume_all();
    forum.until_done(&forum.answers, (ANSWERED, 0));
    let started = forum.moments(Kind::Start, &forum.answers, (ANSWERED, 0))[0];
    let committed = forum.moments(Kind::Committed, &world.topic, (ASKED, 1));
    assert!(
        committed[0] < started,
        "{committed:?} and then the start, {started}"
    );
    one.end();
    two.end();
}

#[test]
fn what_is_sent_names_its_causes_once_and_after_a_restart_and_a_move_no_less() {
    let forum = Forum::new();
    let world = &forum.world;
    // A third topic, which really is there; the group does not consume it.
    let far = at(world.cluster.topic_id(&forum.out), 0, FAR);
    let question = forum.ask(ASKED);
    let first = forum.copying("first").start();
    forum.until_outputs(1);
    forum.answer("a", &clock_of(&[question, far]));
    let outputs = forum.until_outputs(2);
    let answer = at(world.cluster.topic_id(&forum.answers), ANSWERED, 0);
    let named = causes(&outputs[1]);
    assert_eq!(causes(&outputs[0]), [question].into_iter().collect());
    assert_eq!(named, [question, far, answer].into_iter().collect());
    first.end();
    let shards = forum.shards();
    let parked = group(world, "park", &["--to", &forum.answers, "--yes"]);
    assert_eq!(parked.json["error"]["name"], "causal_group");
    let dry = group(world, "reset", &["--to-earliest"]);
    assert!(
        partitions(&dry)
            .iter()
            .any(|one| one["causal_shard"] == "removed")
    );
    let learned = json!([{"id": far.0.topic().to_string(), "partitions": [[0, FAR]]}]);
    let carriers: Vec<_> = shards
        .values()
        .filter(|shard| shard["topics"] == learned)
        .collect();
    assert_eq!(carriers.len(), 1, "one place is enough: {shards:#?}");
    let asked = &shards[&(world.topic.clone(), ASKED.into())];
    assert_eq!(
        (&asked["topic_id"], &asked["highest_complete"]),
        (&json!(forum.questions.to_string()), &json!(0))
    );
    assert!(shards.values().all(|shard| shard["lossy"] == false));

    // A restart: this record says nothing of any cause.
    let second = forum.copying("second").start();
    second.until_assigned(4);
    let next = forum.ask(ANSWERED);
    let outputs = forum.until_outputs(3);
    let expected: Causes = [question, far, answer, next].into_iter().collect();
    assert_eq!(causes(&outputs[2]), expected);

    // Another member takes everything over, from one that dies.
    second.kill();
    let third = forum.copying("third").start();
    third.until_assigned(4);
    let last = forum.ask(ANSWERED);
    let outputs = wait::until("an output of the last question", SOON, || {
        let outputs = forum.outputs();
        let of_it = |output: &&Received| causes(output).covers(last.0, last.1);
        let found: Vec<_> = outputs.iter().filter(of_it).cloned().collect();
        (!found.is_empty()).then_some(found)
    });
    let expected: Causes = [question, far, answer, last].into_iter().collect();
    assert_eq!(causes(&outputs[0]), expected);
    third.end();
}

/// A question is complete but not committed when its broker loses the log. Then it is asked again. Fails if the engine
/// does not restart the other partitions from their commits too: the answer then stays complete, and is committed
/// before the question is.
#[test]
fn what_stays_begins_anew_with_a_partition_that_does() {
    let cluster = Cluster::with(Config::default());
    let forum = Forum::on(&cluster);
    let asked = forum.ask(ASKED);
    forum.answer("a", &clock_of(&[asked]));
    let member = forum
        .member("first")
        // It stays a member while its broker starts.
        .property("session.timeout.ms", "120000")
        .with(|builder| builder.commit_interval(Duration::from_secs(3_600)))
        .start();
    forum.until_done(&forum.answers, (ANSWERED, 0));
    cluster.kill_node_with_log(1, &forum.world.topic, ASKED);
    cluster.start_node(1);
    member.until("the rest to begin anew", |status| {
        status
            .causal
            .as_ref()
            .is_some_and(|causal| causal.demotions == 1)
    });
    forum.ask(ASKED);
    wait::until("the answer again", SOON, || {
        let starts = forum.moments(Kind::Start, &forum.answers, (ANSWERED, 0));
        (starts.len() == 2).then_some(())
    });
    let asked = forum.moments(Kind::Done, &forum.world.topic, (ASKED, 0));
    let answered = forum.moments(Kind::Start, &forum.answers, (ANSWERED, 0));
    assert!(asked[1] < answered[1], "{asked:?} {answered:?}");
    member.end();
}

#[test]
fn a_commit_without_a_shard_stops_a_member_that_sends_until_the_loss_is_accepted() {
    let forum = Forum::new();
    let world = &forum.world;
    forum.ask(ASKED);
    let plain = world
        .member("plain")
        .topics(&[&world.topic, &forum.answers])
        .start();
    plain.until_assigned(4);
    plain.until_completed(1);
    plain.end();

    // Who sends nothing goes on.
    let quiet = forum.member("quiet").start();
    forum.ask(ASKED);
    quiet.until_completed(1);
    quiet.end();
    // Its commits carry shards, but the loss is written there.
    let shards = forum.shards();
    assert!(
        shards.values().all(|shard| shard["lossy"] == true),
        "{shards:#?}"
    );

    forum.ask(ASKED);
    let refused = forum.copying("refused").start();
    let reason = refused.join_failed();
    assert!(
        matches!(
            reason,
            StopReason::SendingRefused(StampError::FrontierLost { .. })
        ),
        "{reason:?}"
    );
    assert_eq!(forum.outputs().len(), 0);
    let accepting = Causal::default().accept_lost_frontier();
    let accepted = forum.copying_as("accepted", accepting).start();
    let sent = forum.until_outputs(1);
    assert_eq!(
        causes(&sent[0]),
        [at(forum.questions, ASKED, 2)].into_iter().collect()
    );
    accepted.end();
    let shards = forum.shards();
    assert!(
        shards.values().all(|shard| shard["lossy"] == false),
        "{shards:#?}"
    );
    forum.ask(ASKED);
    let healed = forum.copying("healed").start();
    forum.until_outputs(2);
    healed.end();
}

/// Records that were done earlier and have no outputs are committed. Fails if the engine keeps planning transactions
/// for records that may not be sent: the end then comes after twice the `commit_timeout`, which is two hours here.
#[test]
fn in_transactions_a_member_that_may_not_send_ends_as_soon_as_the_rest_is_committed() {
    let forum = Forum::new();
    let world = &forum.world;
    forum.ask(ASKED);
    let plain = world.member("plain").topics(&[&world.topic]).start();
    plain.until_completed(1);
    plain.end();

    forum.ask(ASKED);
    forum.ask(ASKED);
    let to = forum.out.clone();
    let refused = forum.member("refused").with(|builder| {
        builder
            .commit_mode(CommitMode::Transactional(Duration::from_secs(1)))
            .commit_timeout(Duration::from_secs(3_600))
            .handler(move |record: &Record| match record.offset() {
                1 => Outcome::Done,
                _ => Outcome::Send(vec![Output::to(to.as_str()).value("!")]),
            })
    });
    let reason = refused.start().join_failed();
    assert!(
        matches!(reason, StopReason::SendingRefused(_)),
        "{reason:?}"
    );
    assert_eq!(forum.outputs().len(), 0);
    let committed = world.cluster.committed(&world.group, &world.topic);
    let of_asked = committed.iter().find(|part| part.partition == ASKED);
    assert_eq!(of_asked.map(|part| part.offset), Some(2), "{committed:?}");
}

#[test]
fn a_reserved_header_of_the_application_fails_the_attempt() {
    let forum = Forum::new();
    let world = &forum.world;
    forum.ask(ASKED);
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
    forum.until_done(&world.topic, (ASKED, 0));
    let failed = world.seen(|seen| seen.count(Kind::Failed, "first"));
    assert_eq!(failed, 2);
    let sent = forum.until_outputs(1);
    assert_eq!(sent.len(), 1);
    causes(&sent[0]);
    member.end();
}

#[test]
fn what_is_sent_in_a_transaction_is_stamped_too() {
    let forum = Forum::new();
    let far = at(forum.world.cluster.topic_id(&forum.out), 0, FAR);
    let question = forum.ask(ASKED);
    forum.answer("a", &clock_of(&[question, far]));
    let transactional = |name| {
        forum.copying(name).with(|builder| {
            builder.commit_mode(CommitMode::Transactional(Duration::from_millis(100)))
        })
    };
    let first = transactional("first").start();
    let outputs = forum.until_outputs(2);
    let answer = at(forum.world.cluster.topic_id(&forum.answers), ANSWERED, 0);
    assert!(causes(&outputs[0]).covers(question.0, question.1));
    assert_eq!(
        causes(&outputs[1]),
        [question, far, answer].into_iter().collect()
    );
    first.end();
    let second = transactional("second").start();
    forum.ask(ANSWERED);
    let outputs = forum.until_outputs(3);
    assert!(causes(&outputs[2]).covers(far.0, far.1));
    second.end();
}

#[test]
fn records_that_were_deleted_unread_stop_the_member() {
    let forum = Forum::new();
    let world = &forum.world;
    for _ in 0..4 {
        forum.ask(ASKED);
    }
    world.hold(|_, offset| offset == 2);
    let first = forum.member("first").start();
    world.until("all but the third", |seen| seen.finished() == 2);
    wait::until("a commit", SOON, || {
        let committed = world.committed();
        committed.iter().any(|part| part.offset == 2).then_some(())
    });
    first.kill();
    world.release();
    world.cluster.delete_records(&world.topic, ASKED, 3);
    let second = forum.member("second").start();
    let reason = second.join_failed();
    assert_eq!(
        reason,
        StopReason::PositionsDiscardedUnread {
            partition: keyway::TopicPartition::new(&*world.topic, ASKED),
            committed: 2,
            log_start: 3,
        }
    );
    assert_eq!(world.seen(|seen| seen.started_by("second")), []);
}

/// The example prints two timelines that differ in one line. It fails if the causal one shows an effect before its
/// cause.
#[test]
fn the_forum_example_shows_answers_behind_their_questions_where_a_plain_timeline_does_not() {
    let cluster = Cluster::start();
    let said = command::example("forum", &["--brokers", cluster.bootstrap()]);
    let line = |delivery: &str| {
        let line = said.lines().find(|line| line.starts_with(delivery));
        line.unwrap_or_else(|| panic!("{said}")).to_owned()
    };
    let (plain, causal) = (line("plain: "), line("causal: "));
    assert!(!plain.contains(" 0 of them before"), "{said}");
    assert!(causal.contains(" 0 of them before"), "{said}");
    assert!(!causal.contains("; 0 had to wait"), "{said}");
}
