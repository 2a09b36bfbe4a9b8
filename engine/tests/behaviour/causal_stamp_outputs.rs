//! `stamp_outputs`: an ordinary engine whose outputs name their causes.

use keyway::causality::{Causes, HEADER, LINEAGE_HEADER};
use keyway::dead_letters::DeadLetter;
use keyway::testing::TestCluster;
use keyway::{
    BuildError, Builder, Causal, CommitMode, DeadLetters, Exhausted, Keyway, Output, Record, Retry,
    TroubleKind,
};

use super::causal::encode_causes;
use super::causal_lineage::{MODES, ancestors, answer};
use super::cluster::{TestEngine, TestRecord, client};
use super::world::{SECOND, engine};

fn sender() -> Builder {
    let builder = Keyway::builder(client()).group("g").topics(["answers"]);
    builder.stamp_outputs().handler(copy)
}

fn copy(record: &Record) -> Output {
    Output::copy_of(record, "out").expect("readable headers")
}

/// Returns the only stamp of an output.
fn stamp(engine: &TestEngine, index: usize) -> Vec<u8> {
    let headers = engine.outputs()[index].headers.iter();
    let mut stamps = headers.filter(|(name, _)| name == HEADER.as_bytes());
    let stamp = stamps.next().and_then(|(_, value)| value.clone());
    assert!(stamps.next().is_none());
    stamp.expect("a stamp")
}

fn lineage(engine: &TestEngine, index: usize) -> String {
    let all = ancestors(&engine.outputs()[index].headers);
    all.expect("a lineage").join(" ")
}

#[test]
fn output_names_its_input_and_ancestors() {
    let handlers: [fn(Builder) -> Builder; 3] = [
        |it| it,
        |it| it.cpu_handler(copy),
        |it| it.async_handler(|record: Record| async move { copy(&record) }),
    ];
    for (with_handler, mode) in handlers
        .into_iter()
        .flat_map(|it| MODES.map(|mode| (it, mode)))
    {
        let mut engine = engine(with_handler(sender()).commit_mode(mode));
        let whole = encode_causes(&[("questions", 0, 9)]);
        // No question is ever done here, and nothing waits for one.
        engine
            .feed("answers", 0, "0", "unstamped")
            .feed_record(answer(0, 3, 7));
        engine.feed_record(TestRecord::new("answers", 0).key("0").header(HEADER, whole));
        engine.advance(2 * SECOND);
        let lineages = [0, 1, 2].map(|index| lineage(&engine, index));
        assert_eq!(
            lineages,
            [
                "answers@0",
                "answers@1 questions@3",
                "answers@2 questions@..9"
            ]
        );
        assert_eq!(
            stamp(&engine, 1),
            encode_causes(&[("answers", 0, 1), ("questions", 0, 7)])
        );
        assert_eq!(
            engine.committed("answers", 0).expect("a commit").metadata,
            ""
        );
    }
}

#[test]
fn batch_merges_its_inputs() {
    let builder = sender()
        .batch_wait(SECOND)
        .batch_handler(|records: Vec<Record>| {
            Vec::from_iter(
                records
                    .iter()
                    .rev()
                    .map(|it| keyway::Outcome::from(copy(it))),
            )
        });
    let mut engine = engine(builder);
    engine
        .feed_record(answer(0, 3, 7))
        .feed_record(answer(1, 5, 6));
    engine.advance(2 * SECOND);
    for index in [0, 1] {
        assert_eq!(
            lineage(&engine, index),
            "answers@0 answers@1 questions@3 questions@5"
        );
        assert_eq!(
            stamp(&engine, index),
            encode_causes(&[("answers", 0, 1), ("questions", 0, 7)])
        );
    }
}

#[test]
fn applications_own_stamp_is_merged() {
    let own = || Output::to("out").header(HEADER, encode_causes(&[("questions", 0, 4)]));
    let mut engine = engine(sender().handler(move |_: &Record| own()));
    engine.feed("answers", 0, "k", "").run();
    assert_eq!(lineage(&engine, 0), "answers@0 questions@..4");
    let _receipt = engine.send([own(), Output::to("out")]);
    engine.run();
    assert_eq!(stamp(&engine, 1), encode_causes(&[("questions", 0, 4)]));
    assert_eq!(stamp(&engine, 2), Causes::new().encode());
}

#[test]
fn own_cause_below_the_input_is_kept() {
    let own = || Output::to("out").header(HEADER, encode_causes(&[("answers", 0, 0)]));
    let mut engine = engine(sender().handler(move |_: &Record| own()));
    engine.feed_all("answers", 0, [("k", ""); 3]).run();
    assert_eq!(lineage(&engine, 2), "answers@..0 answers@2");
}

#[test]
fn recreated_topic_has_its_new_id() {
    let mut cluster = TestCluster::new();
    cluster.start(sender()).expect("valid");
    cluster.send(Output::to("answers")).run();
    keyway::__private::test_kit::recreate_topic(&mut cluster, "answers");
    cluster.start(sender()).expect("valid");
    cluster.send(Output::to("answers")).advance(30 * SECOND);
    let topic_of = |output: &Record| {
        let header = output.header(HEADER).expect("readable").expect("a stamp");
        let causes = Causes::decode(header.value().expect("a value")).expect("valid");
        Vec::from_iter(causes.iter().map(|(channel, _)| channel.topic()))
    };
    let topics = Vec::from_iter(cluster.records("out").iter().map(topic_of));
    assert!(matches!(&topics[..], [old, new] if old.len() == 1 && new.len() == 1 && old != new));
}

#[test]
fn unreadable_stamp_is_given_up() {
    let batches = |it: Builder| {
        it.batch_handler(|records: Vec<Record>| {
            Vec::from_iter(records.iter().map(|it| keyway::Outcome::from(copy(it))))
        })
    };
    for builder in [sender(), batches(sender())] {
        let retry = Retry::default().then(Exhausted::DeadLetter);
        let mut engine = engine(
            builder
                .retry(retry)
                .dead_letters(DeadLetters::headers("dead")),
        );
        engine.feed("answers", 0, "a", "");
        engine.feed_record(
            TestRecord::new("answers", 0)
                .key("b")
                .header(HEADER, "junk"),
        );
        engine.feed("answers", 0, "c", "").advance(30 * SECOND);
        assert_eq!(
            (engine.outputs().len(), engine.dead_letters().len()),
            (2, 1)
        );
        let kept = (HEADER.into(), Some("junk".into()));
        assert!(engine.dead_letters()[0].headers.contains(&kept));
    }
}

#[test]
fn replayed_dead_letter_keeps_its_causes() {
    let mut cluster = TestCluster::new();
    let rejecting = sender()
        .dead_letters(DeadLetters::headers("dead"))
        .handler(|_: &Record| keyway::Outcome::Failed(keyway::Failure::dead_letter("no")));
    cluster
        .start(rejecting)
        .expect("valid")
        .feed_record(answer(0, 3, 7));
    let letters = cluster.run().records("dead");
    let letter = DeadLetter::open(&letters[0]).expect("a dead letter");
    let names = Vec::from_iter(letter.headers.iter().filter_map(|it| it.name()));
    assert_eq!(names, [LINEAGE_HEADER, HEADER]);
}

#[test]
fn stuck_key_is_still_isolated() {
    let builder = sender()
        .partition_buffer(100)
        .handler(|record: &Record| match record.key() {
            Some(b"stuck") => Err("not yet"),
            _ => Ok(copy(record)),
        });
    let mut engine = engine(builder);
    let keys = (0..2_000).map(|it| {
        if it % 2 == 0 {
            "stuck".to_owned()
        } else {
            it.to_string()
        }
    });
    engine
        .feed_all("answers", 0, keys.map(|key| (key, "")))
        .advance(120 * SECOND);
    assert_eq!(engine.outputs().len(), 1_000);
    let kinds = Vec::from_iter(engine.status().troubles.iter().map(|it| it.kind));
    assert_eq!(kinds, [TroubleKind::KeyFails]);
}

#[test]
fn stateful_senders_are_rejected() {
    let transactional = || sender().commit_mode(CommitMode::Transactional(SECOND));
    for (builder, advice) in [
        (sender().causal(Causal::default()), "`write_lineage`"),
        (
            sender().write_to(client().set("bootstrap.servers", "b:1").clone()),
            "`write_to`",
        ),
        (
            transactional().commit_outputs(|_| Ok::<_, keyway::Reason>(())),
            "`commit_outputs`",
        ),
        (
            sender().keyed(
                |_: &Record| Ok(0),
                |count: &mut u64, _: &Record| *count += 1,
            ),
            "`per_key`",
        ),
    ] {
        let error = TestEngine::new(builder).expect_err("rejected");
        assert!(
            matches!(
                error,
                BuildError::Conflict {
                    setting: "stamp_outputs",
                    ..
                }
            ),
            "{error}"
        );
        assert!(error.to_string().contains(advice), "{error}");
    }
}
