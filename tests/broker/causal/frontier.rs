//! The causes that outputs name and commits store, and what happens when they are lost.

use super::*;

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
fn rebuild_covers_records_above_a_hole() {
    for (hole, highest) in [(0, 1), (2, 6)] {
        let forum = ForumFixture::new();
        let world = &forum.world;
        let foreign = cause_at(world.cluster.topic_id(&forum.out), 0, FOREIGN_OFFSET);
        for offset in 0..highest {
            forum.produce_answer(&format!("key-{offset}"), &CausalClock::new());
        }
        forum.produce_answer("highest", &clock_after(&[foreign]));
        world.fail(move |_, offset| offset == hole);
        let plain = world
            .member("plain")
            .topics(&[&world.topic, &forum.answer_topic])
            .with(|builder| builder.defer_keys(false))
            .start();
        plain.until_completed(usize::try_from(highest).expect("not negative"));
        plain.end();
        world.heal();
        let committed = world.cluster.committed(&world.group, &forum.answer_topic);
        let commit = committed
            .iter()
            .find(|commit| commit.partition == ANSWER_PARTITION);
        assert_eq!(commit.map(|commit| commit.offset), Some(hole));

        let rebuilding = Causal::default().rebuild_lost_frontier();
        let member = forum.copying_member_with("rebuilt", rebuilding).start();
        let outputs = forum.until_outputs(1);
        member.end();
        let answers = world.cluster.topic_id(&forum.answer_topic);
        let completed = cause_at(answers, ANSWER_PARTITION, highest);
        assert_eq!(
            causes_of(&outputs[0]),
            [foreign, completed].into_iter().collect()
        );
    }
}

// check: guarantee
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
fn command_forgets_topics_and_skips_wakes() {
    let forum = ForumFixture::new();
    let world = &forum.world;
    let [deleted, kept] = [1_u128, 2].map(|id| {
        cause_at(
            TopicId::new(id.to_be_bytes()).expect("not zero"),
            0,
            FOREIGN_OFFSET,
        )
    });
    let wake = Written {
        value: None,
        ..Written::from((Some(ANSWER_PARTITION), Some("a"), ""))
    };
    world.cluster.produce(
        &forum.answer_topic,
        [wake.header(keyway_stages::WAKE_HEADER, Some(b"17"))],
    );
    forum.produce_answer("a", &clock_after(&[deleted, kept]));
    let member = command::Running::start(&[
        "run",
        "--causal",
        "--skip-wakes",
        &format!("--forget-topic={}", deleted.0.topic()),
        &format!("--brokers={}", world.cluster.bootstrap()),
        &format!("--group={}", world.group),
        &format!("--topic={}", forum.answer_topic),
        &format!("--output={}", forum.out),
    ]);
    let output = forum.until_outputs(1).remove(0);
    member.kill();
    let causes = causes_of(&output);
    assert_eq!(
        (
            output.value.as_deref(),
            causes.get(deleted.0),
            causes.get(kept.0)
        ),
        (Some(&b"!"[..]), None, Some(kept.1))
    );
}

#[test]
fn group_tools_read_sections() {
    let forum = ForumFixture::new();
    let member = forum
        .member("only")
        .with(|builder| builder.rider(|_| Some(b"hi".to_vec())))
        .start();
    // A reset keeps the metadata of a partition that it doesn't move.
    for topic in [&forum.world.topic, &forum.answer_topic] {
        let records = [0, 1].map(|partition| (Some(partition), Some("q"), "?"));
        forum.world.cluster.produce(topic, records);
    }
    member.until_completed(4);
    member.end();
    for partition in partitions(&group(&forum.world, "inspect", &[])) {
        assert_eq!(partition["rider"]["sections"]["application"]["hex"], "6869");
        assert!(partition["causal_shard"].is_object(), "{partition}");
    }
    for partition in partitions(&group(&forum.world, "reset", &["--to-earliest"])) {
        let effects = [&partition["rider"], &partition["causal_shard"]];
        assert_eq!(effects, ["removed", "removed"], "{partition}");
    }
}
