//! Which records wait for their causes, and when a member stops because it can't keep the order.

use keyway_tests::count;
use keyway_tests::world::Protocol;

use super::*;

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

// check: consumer-protocol
// check: guarantee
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
    let (answering, asking) = if answering {
        (&one, &two)
    } else {
        (&two, &one)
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

/// A cause (the question record) is complete but uncommitted when its broker loses the log, and is then produced again.
/// The engine must also rewind the other partitions to their commits. Otherwise the effect (the answer record) would
/// stay complete and be committed before its cause.
#[test]
#[ignore = "brokers"]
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
        count::exactly(starts.len(), 2).then_some(())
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
fn deleted_unread_records_stop_the_member() {
    let forum = ForumFixture::new();
    let world = &forum.world;
    for _ in 0..4 {
        forum.produce_question(QUESTION_PARTITION);
    }
    world.hold(|_, offset| offset == 2);
    let first = forum.member("first").short_session().start();
    world.until("the first two records", |seen| {
        count::exactly(seen.finished(), 2)
    });
    wait::until("a commit", STEP_TIMEOUT, || {
        let committed = world.committed();
        committed
            .iter()
            .any(|part| count::exactly(part.offset, 2))
            .then_some(())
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
    assert_eq!(
        forum.member("third").start().join_failed(),
        reason,
        "a restart must not hide the loss"
    );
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

#[test]
fn each_member_names_the_stuck_cause() {
    let forum = ForumFixture::new();
    let world = &forum.world;
    world.fail(|partition, offset| (partition, offset) == (QUESTION_PARTITION, 0));
    // The range assignor gives each member a partition of each topic.
    let members = ["one", "two"].map(|name| forum.member(name).protocol(Protocol::Range).start());
    members.iter().for_each(|member| member.until_assigned(2));
    let stamp = clock_after(&[forum.produce_question(QUESTION_PARTITION)]).stamp();
    let answer =
        |partition| Written::from((Some(partition), Some("a"), "!")).header(HEADER, Some(&stamp));
    world
        .cluster
        .produce(&forum.answer_topic, [0, 1].map(answer));
    let cause = format!(
        "records wait for a cause: {}/{QUESTION_PARTITION}/0",
        world.topic
    );
    for member in &members {
        member.until("the cause is named", |status| {
            status
                .troubles
                .iter()
                .any(|trouble| trouble.to_string() == cause)
        });
    }
    world.heal();
    for member in members {
        member.until("the answer runs", |status| {
            status.troubles.is_empty() && status.lag() == 0
        });
        member.end();
    }
}

#[test]
fn saga_example_finishes_all_but_the_stuck_order() {
    let stdout = command::example("saga", &["--brokers", Cluster::start().bootstrap()]);
    assert!(
        stdout.contains("is stuck, 99 requests are finished"),
        "{stdout}"
    );
}
