//! Lineages through the whole engine: which outputs get one, and what a member that follows them waits for.

use std::sync::atomic::AtomicUsize;
use std::sync::atomic::Ordering::Relaxed;

use keyway::{
    Builder, Causal, CommitMode, DeadLetters, Failure, Keyway, Outcome, Output, Record, TroubleKind,
};
use keyway_causal::{Channel, HEADER, LINEAGE_HEADER, Lineage, Position, find_causes};

use super::causal::{base_builder, encode_causes, handle, started_records};
use super::cluster::{TestEngine, TestRecord, client, out, topic_id};
use super::warnings::Warnings;
use super::world::{SECOND, engine};

pub(crate) const MODES: [CommitMode; 2] = [
    CommitMode::Periodic(SECOND),
    CommitMode::Transactional(SECOND),
];

fn builder(causal: Causal) -> Builder {
    base_builder().causal(causal)
}

fn follower() -> Builder {
    builder(Causal::default()).handler(handle)
}

/// Returns an answer that descends from one question, from a sender that had read the questions up to `seen`.
pub(crate) fn answer(key: usize, question: i64, seen: i64) -> TestRecord {
    let mut lineage = Lineage::default();
    let channel = Channel::new(topic_id("questions"), 0).expect("a partition");
    lineage
        .add_input::<&str>(channel, Position::new(question).expect("an offset"), &[])
        .expect("no header");
    let stamp = encode_causes(&[("questions", 0, seen)]);
    let record = TestRecord::new("answers", 0).key(key.to_string());
    record
        .header(
            LINEAGE_HEADER,
            lineage.encode(&stamp).expect("few ancestors"),
        )
        .header(HEADER, stamp)
}

/// Returns the ancestors in sent headers as `topic@offset`, with `..` before a prefix; `None` without a lineage.
pub(crate) fn ancestors(headers: &[(Vec<u8>, Option<Vec<u8>>)]) -> Option<Vec<String>> {
    let headers = || headers.iter().map(|(name, value)| (name, value.as_deref()));
    let lineage = Lineage::find(
        headers(),
        &find_causes(headers())
            .expect("a valid stamp")
            .expect("a stamp"),
    )
    .expect("a usable lineage")?;
    let mut names = Vec::from_iter(lineage.ancestors().map(|it| {
        let topic = if it.channel.topic() == topic_id("answers") {
            "answers"
        } else {
            "questions"
        };
        format!(
            "{topic}@{}{}",
            if it.is_prefix { ".." } else { "" },
            it.position
        )
    }));
    names.sort();
    Some(names)
}

pub(crate) fn started_answers(engine: &TestEngine) -> Vec<i64> {
    let started = started_records(engine).into_iter();
    let mut offsets = Vec::from_iter(started.filter(|it| it.0 == "answers").map(|it| it.1));
    offsets.sort_unstable();
    offsets
}

pub(crate) fn feed_questions(
    engine: &mut TestEngine,
    count: usize,
    is_stuck: impl Fn(usize) -> bool,
) {
    let question = |key: usize| {
        (
            key.to_string(),
            if is_stuck(key) { "stuck" } else { "done" },
        )
    };
    engine.feed_all("questions", 0, (0..count).map(question));
}

fn copy_answers(record: &Record) -> Outcome {
    match record.topic() {
        "answers" => Outcome::Send(vec![
            Output::copy_of(record, out(record)).expect("readable headers"),
        ]),
        _ => Outcome::Done,
    }
}

#[test]
fn stuck_records_block_only_their_descendants() {
    // One key, a share of the keys, and all of them.
    for (every, mode) in [300, 7, 1]
        .into_iter()
        .flat_map(|every| MODES.map(|mode| (every, mode)))
    {
        let mut engine = engine(follower().commit_mode(mode));
        feed_questions(&mut engine, 300, |key| key % every == 0);
        for key in 0..300 {
            engine.feed_record(answer(key, key as i64, 299));
        }
        // No time passes, so no answer may be delayed as an early record.
        engine.run();
        let free = Vec::from_iter((0..300).filter(|key| key % every as i64 != 0));
        assert_eq!(started_answers(&engine), free, "every {every}, {mode:?}");
    }
}

#[test]
fn other_members_map_releases_descendants() {
    let mut engine = engine(follower());
    feed_questions(&mut engine, 3, |key| key == 0);
    engine
        .assign("answers", 0)
        .advance(SECOND)
        .revoke("questions", 0);
    engine
        .feed_record(answer(0, 0, 2))
        .feed_record(answer(1, 2, 2));
    engine.advance(SECOND);
    assert_eq!(started_answers(&engine), [1]);
}

#[test]
fn status_names_the_awaited_ancestor() {
    let mut engine = engine(follower());
    feed_questions(&mut engine, 5, |key| key % 3 == 0);
    engine.feed_record(answer(0, 3, 4)).advance(3 * SECOND);
    let status = engine.status();
    let cause = &status.causal.as_ref().expect("causal delivery").heads[0].blockers[0];
    assert_eq!((cause.needed, cause.is_exact), (3, true));
    let waits = status
        .troubles
        .iter()
        .find(|it| it.kind == TroubleKind::WaitsForCause);
    assert_eq!(
        waits.expect("a trouble").to_string(),
        "records wait for a cause: questions/0/3"
    );
}

#[test]
fn unusable_lineage_means_the_whole_stamp() {
    let mut engine = engine(follower());
    feed_questions(&mut engine, 3, |key| key == 0);
    let stamped = |key| {
        TestRecord::new("answers", 0)
            .key(key)
            .header(HEADER, encode_causes(&[("questions", 0, 2)]))
    };
    engine
        .feed_record(stamped("missing"))
        .feed_record(stamped("null").null_header(LINEAGE_HEADER))
        .feed_record(stamped("garbage").header(LINEAGE_HEADER, "\u{1}garbage"))
        .feed_record(answer(3, 2, 2).header(LINEAGE_HEADER, "repeated"))
        .feed_record(answer(4, 2, 2))
        .advance(2 * SECOND);
    assert_eq!(started_answers(&engine), [4]);
    let fallbacks = engine
        .status()
        .causal
        .as_ref()
        .expect("causal delivery")
        .lineage_fallbacks;
    assert_eq!((fallbacks.missing, fallbacks.invalid), (1, 3));
    let metrics = engine.answer("GET", "/metrics").body;
    let line = metrics
        .lines()
        .find(|line| line.contains("reason=\"invalid\""))
        .expect("the metric");
    assert!(
        line.starts_with("keyway_causal_lineage_fallbacks_total") && line.ends_with(" 3"),
        "{line}"
    );
}

#[test]
fn output_replaces_the_copied_lineage() {
    for (writes, mode) in [true, false]
        .into_iter()
        .flat_map(|writes| MODES.map(|mode| (writes, mode)))
    {
        let causal = if writes {
            Causal::default().write_lineage()
        } else {
            Causal::default()
        };
        let mut engine = engine(builder(causal).commit_mode(mode).handler(copy_answers));
        feed_questions(&mut engine, 3, |_| false);
        engine.feed_record(answer(0, 1, 2)).advance(2 * SECOND);
        let headers = &engine.outputs()[0].headers;
        let expected = writes.then(|| vec!["answers@0".to_owned(), "questions@1".to_owned()]);
        assert_eq!(
            (ancestors(headers), headers.len()),
            (expected, 1 + usize::from(writes))
        );
    }
}

#[test]
fn batch_output_names_all_inputs() {
    for count in [1_usize, 5, 64, 65, 100] {
        let builder = builder(Causal::default().write_lineage())
            .batch_max(100)
            .batch_wait(SECOND);
        let mut engine = engine(builder.batch_handler(|records: Vec<Record>| {
            Vec::from_iter(records.iter().map(copy_answers))
        }));
        engine.feed_all("answers", 0, (0..count).map(|key| (key.to_string(), "x")));
        engine.advance(3 * SECOND);
        assert_eq!(engine.outputs().len(), count);
        let oldest = count.saturating_sub(64);
        let prefix = oldest.checked_sub(1).map(|it| format!("answers@..{it}"));
        let mut expected = Vec::from_iter((oldest..count).map(|it| format!("answers@{it}")));
        expected.extend(prefix);
        expected.sort();
        for output in engine.outputs() {
            assert_eq!(ancestors(&output.headers), Some(expected.clone()));
        }
    }
}

#[test]
fn dead_letter_descends_from_its_record() {
    for mode in MODES {
        let causal = Causal::default().write_lineage().dead_letters_settle();
        let builder = builder(causal)
            .commit_mode(mode)
            .dead_letters(DeadLetters::headers("dead"));
        let mut engine = engine(builder.handler(|record: &Record| match record.topic() {
            "answers" => Outcome::Failed(Failure::dead_letter("no")),
            _ => Outcome::Done,
        }));
        feed_questions(&mut engine, 3, |_| false);
        engine.feed_record(answer(0, 1, 2)).advance(2 * SECOND);
        assert_eq!(
            ancestors(&engine.dead_letters()[0].headers).expect("a lineage"),
            ["answers@0", "questions@1"]
        );
    }
}

#[test]
fn standalone_send_has_no_lineage() {
    let mut engine = engine(builder(Causal::default().write_lineage()).handler(handle));
    engine.feed("questions", 0, "q", "send").run();
    let _receipt = engine.send([Output::to("out")]);
    engine.run();
    let lineages = Vec::from_iter(
        engine
            .outputs()
            .iter()
            .map(|output| ancestors(&output.headers)),
    );
    assert_eq!(lineages, [Some(vec!["questions@0".to_owned()]), None]);
}

/// The first question is stuck, so the topic leaves with a hole below the second.
#[test]
fn returning_topic_joins_only_behind_open_ancestors() {
    for (ancestor, stops) in [(1, false), (0, true)] {
        let mut engine = engine(follower());
        engine.feed_all("questions", 0, [("a", "stuck"), ("b", "fine")]);
        engine.advance(SECOND).revoke("questions", 0);
        let without = Keyway::builder(client()).group("g").topics(["answers"]);
        let without = without.causal(Causal::default());
        engine.restart_as(without.handler(handle)).expect("valid");
        engine.feed_record(answer(0, ancestor, 1)).advance(SECOND);
        assert_eq!(started_answers(&engine), [0]);

        engine.restart_as(follower()).expect("valid");
        let ended = engine.assign("questions", 0).advance(SECOND).ended();
        assert_eq!(ended.is_some(), stops, "{ended:?}");
    }
}

/// Returns a follower with a rider of this size, whose senders have also read 100 partitions of another topic.
fn beside_rider(bytes: std::sync::Arc<AtomicUsize>) -> TestEngine {
    let mut engine = engine(follower().rider(move |_| Some(vec![7; bytes.load(Relaxed)])));
    let elsewhere = Vec::from_iter((0..100).map(|partition| ("elsewhere", partition, 0)));
    let first = TestRecord::new("answers", 1).header(HEADER, encode_causes(&elsewhere));
    feed_questions(&mut engine, 3, |key| key == 0);
    engine
        .feed_record(first)
        .assign("answers", 0)
        .advance(SECOND);
    engine
}

#[test]
fn lineages_leave_space_for_the_rider() {
    for (bytes, started) in [(1, 2), (1_600, 2), (2_200, 1), (2_800, 1)] {
        let (warnings, _guard) = Warnings::capture();
        let mut engine = beside_rider(AtomicUsize::new(bytes).into());
        engine.feed_record(answer(0, 1, 2)).advance(SECOND);
        assert_eq!(started_answers(&engine).len(), started, "{bytes} bytes");
        let causal = engine.status().causal.clone().expect("causal delivery");
        assert_eq!(causal.lineage_fallbacks.shard_full, 2 - started as u64);
        engine.advance(10 * SECOND);
        assert_eq!(warnings.count("a commit has no space"), 2 - started);
    }
}

#[test]
fn growing_rider_gets_the_space_back() {
    let _warnings = Warnings::capture();
    let bytes = std::sync::Arc::new(AtomicUsize::new(1));
    let mut engine = beside_rider(bytes.clone());
    let names_questions = |engine: &TestEngine| {
        [("questions", 0), ("answers", 0), ("answers", 1)]
            .into_iter()
            .any(|(topic, partition)| {
                let commit = engine.committed(topic, partition).expect("a commit");
                let offset = keyway_offsets::Offset::new(commit.offset).expect("an offset");
                let rider = keyway_rider::read(offset, commit.metadata.as_bytes(), 1 << 20).rider;
                let shard = keyway_causal::Shard::of(&rider).expect("a shard");
                shard
                    .learned
                    .iter()
                    .any(|it| it.0.topic() == topic_id("questions"))
            })
    };
    let progress = |engine: &mut TestEngine| {
        for _ in 0..3 {
            engine
                .feed("questions", 0, "x", "")
                .feed("answers", 0, "x", "");
            engine.feed("answers", 1, "x", "").advance(SECOND);
        }
    };
    engine.feed_record(answer(0, 1, 2));
    bytes.store(2_000, Relaxed);
    progress(&mut engine);
    assert!(names_questions(&engine), "the cause is not committed yet");
    let stuck = engine
        .attempts()
        .into_iter()
        .find(|it| it.id.topic == "questions");
    engine
        .give_up(&stuck.expect("an attempt").id)
        .expect("given up");
    progress(&mut engine);
    assert!(!names_questions(&engine));
}
