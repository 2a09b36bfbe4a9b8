//! The application's rider beside a causal shard.

use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex};

use keyway::offsets::{DEFAULT_MAX_WINDOW, Offset};
use keyway::{
    Assigned, Builder, CommitMode, Keyway, MapFormat, Outcome, Record, Rider, RiderState,
};
use keyway_causal::{HEADER, Shard, sections_of};
use keyway_rider::{Sections, read};

use super::causal::{base_builder, encode_causes, handle, output_cause_offset};
use super::cluster::{TestEngine, TestRecord, client};
use super::world::{SECOND, attempted_offsets, engine};

fn causal() -> Builder {
    base_builder().handler(handle)
}

fn not_causal() -> Builder {
    Keyway::builder(client())
        .group("g")
        .topics(["answers", "questions"])
        .handler(handle)
}

fn supplying(builder: Builder, bytes: &[u8]) -> Builder {
    let bytes = bytes.to_vec();
    builder.rider(move |_| Some(bytes.clone()))
}

/// Returns the builder, and the rider that its latest assignment got.
fn watching(builder: Builder) -> (Builder, impl Fn() -> Rider) {
    let restored = Arc::new(Mutex::new(Rider::Unreadable));
    let sink = Arc::clone(&restored);
    let builder = builder.on_assigned(move |it| *sink.lock().expect("lock") = it.rider.clone());
    (builder, move || restored.lock().expect("lock").clone())
}

/// Returns the whole rider of the first partition of `answers`.
fn stored(engine: &TestEngine) -> Rider {
    let commit = engine.committed("answers", 0).expect("a commit");
    let offset = Offset::new(commit.offset).expect("an offset");
    read(offset, commit.metadata.as_bytes(), DEFAULT_MAX_WINDOW).rider
}

fn sections(engine: &TestEngine) -> Option<Sections> {
    Sections::decode(stored(engine).bytes()?)
}

fn present(bytes: &[u8]) -> Rider {
    Rider::Present(bytes.to_vec())
}

fn after_far(offset: i64, value: &str) -> TestRecord {
    let record = TestRecord::new("answers", 0).key("k").value(value);
    record.header(HEADER, encode_causes(&[("far", 0, offset)]))
}

fn run_one(builder: Builder) -> TestEngine {
    let mut engine = engine(builder);
    engine.feed_record(after_far(41, "v")).advance(SECOND);
    engine
}

#[test]
fn rider_and_frontier_survive_a_crash() {
    for mode in [
        CommitMode::Periodic(SECOND),
        CommitMode::Transactional(SECOND),
    ] {
        let (builder, restored) = watching(supplying(causal(), b"mine").commit_mode(mode));
        let mut engine = run_one(builder);
        engine
            .crash()
            .feed("answers", 0, "k", "send")
            .advance(SECOND);
        assert_eq!(restored(), present(b"mine"));
        assert_eq!(output_cause_offset(&engine, "far"), 41);
    }
}

#[derive(Clone)]
struct Count(u8);

impl RiderState for Count {
    type Update = u8;

    fn apply(&mut self, added: &u8) {
        self.0 += added;
    }

    fn encode(&self, _: usize) -> Option<Vec<u8>> {
        Some(vec![self.0])
    }
}

#[test]
fn rider_state_counts_once_beside_a_shard() {
    for mode in [
        CommitMode::Periodic(SECOND),
        CommitMode::Transactional(SECOND),
    ] {
        let restore = |it: &Assigned| Count(it.rider.bytes().map_or(0, |bytes| bytes[0]));
        let builder = base_builder().commit_mode(mode).rider_state(restore);
        let mut engine = run_one(builder.handler(|_: &Record| Outcome::done_with(1_u8)));
        engine
            .feed_record(after_far(42, "v"))
            .run()
            .crash()
            .advance(2 * SECOND);
        assert_eq!(
            sections(&engine).map(|it| it.application),
            Some(present(&[2]))
        );
    }
}

#[test]
fn application_rider_alone_is_plain() {
    let shard = stored(&run_one(causal()));
    assert!(Shard::of(&shard).is_some());
    assert_eq!(stored(&run_one(causal().rider(|_| None))), shard);
    assert_eq!(
        stored(&run_one(supplying(not_causal(), b"mine"))),
        present(b"mine")
    );
}

#[test]
fn ambiguous_application_rider_is_wrapped() {
    let shared = stored(&run_one(supplying(causal(), b"inner")));
    for ambiguous in [
        present(&Shard::of(&shared).expect("a shard").encode()),
        shared,
    ] {
        let (builder, restored) =
            watching(supplying(not_causal(), ambiguous.bytes().expect("a rider")));
        run_one(builder).crash().run();
        assert_eq!(restored(), ambiguous);
    }
}

#[test]
fn causal_group_can_add_a_supplier() {
    let mut engine = run_one(causal());
    let (builder, restored) = watching(supplying(causal(), b"mine"));
    engine
        .restart_as(builder)
        .expect("valid")
        .feed("answers", 0, "k", "send")
        .advance(SECOND);
    assert_eq!(restored(), Rider::None);
    assert_eq!(output_cause_offset(&engine, "far"), 41);
    assert_eq!(
        sections(&engine).map(|it| it.application),
        Some(present(b"mine"))
    );
}

#[test]
fn section_stays_while_its_progress_does() {
    for (builder, application, has_shard) in [
        (causal(), Rider::Dropped, true),
        (causal().remember_failures(), Rider::Dropped, true),
        (supplying(not_causal(), b"mine"), present(b"mine"), false),
        (
            not_causal().rider(|_| panic!("on purpose")),
            Rider::Dropped,
            false,
        ),
        (not_causal().remember_failures(), Rider::Dropped, false),
        (not_causal(), Rider::Dropped, false),
    ] {
        let mut engine = run_one(supplying(causal(), b"mine"));
        let before = stored(&engine);
        engine
            .restart_as(builder)
            .expect("valid")
            .advance(2 * SECOND);
        engine.stop(SECOND).expect("no error");
        assert_eq!(stored(&engine), before);
        engine
            .restart()
            .feed("answers", 0, "k", "v")
            .advance(2 * SECOND);
        let after = sections_of(&stored(&engine));
        assert_eq!(
            (after.application, after.shard.is_some()),
            (application, has_shard)
        );
    }
}

#[test]
fn leftover_shard_is_no_dropped_rider() {
    // With the lower limit the descriptor does not fit, so the shard is a plain rider.
    for (limit, has_sections) in [(4_096, true), (70, false)] {
        let mut engine = run_one(causal().map_format(MapFormat::Java).metadata_limit(limit));
        assert_eq!(sections(&engine).is_some(), has_sections);
        assert!(Shard::of(&stored(&engine)).is_some_and(|shard| !shard.is_lossy));
        engine.restart_as(not_causal()).expect("valid");
        engine.feed("answers", 0, "k", "v").advance(2 * SECOND);
        assert_eq!(stored(&engine), Rider::None);
    }
}

#[test]
fn shard_is_committed_while_the_supplier_fails() {
    let fails = Arc::new(AtomicBool::new(false));
    let failing = Arc::clone(&fails);
    let mut engine = run_one(causal().rider(move |_| {
        assert!(!failing.load(Ordering::Relaxed), "on purpose");
        Some(b"mine".to_vec())
    }));
    fails.store(true, Ordering::Relaxed);
    let far = |engine: &TestEngine| {
        let learned = Shard::of(&stored(engine)).expect("a shard").learned;
        let highest = learned.iter().map(|(_, position)| position.get()).max();
        (highest, sections(engine).expect("sections").application)
    };
    // Nothing has completed, so the stored section is still valid.
    engine.feed_record(after_far(50, "stuck")).advance(SECOND);
    assert_eq!(far(&engine), (Some(50), present(b"mine")));
    engine
        .feed_record(after_far(60, "v").key("other"))
        .advance(SECOND);
    assert_eq!(far(&engine), (Some(60), Rider::Dropped));
}

#[test]
fn supplier_can_use_all_of_max_bytes() {
    for format in [MapFormat::Compact, MapFormat::Java] {
        for (extra, limit) in [(0, 230), (0, 4_096), (1, 230), (1, 4_096)] {
            let builder = causal().map_format(format).metadata_limit(limit);
            let engine = run_one(builder.rider(move |it| Some(vec![7; it.max_bytes + extra])));
            let application = sections(&engine).expect("sections").application;
            assert_eq!(
                application.bytes().is_some(),
                extra == 0,
                "{format:?} {limit}"
            );
        }
    }
}

fn is_stuck(number: i64) -> bool {
    number * number % 7 < 2
}

/// Feeds records that leave a hole map of many runs.
fn feed_holes(engine: &mut TestEngine) {
    let value = |number| if is_stuck(number) { "stuck" } else { "v" };
    let records = (0..100).map(|number| (number.to_string(), value(number)));
    engine.feed_all("answers", 0, records);
    engine.advance(SECOND);
}

fn with_small_limits() -> impl Iterator<Item = (usize, TestEngine)> {
    (64..220).rev().step_by(4).map(|limit| {
        let builder = supplying(causal(), &[7; 40]).map_format(MapFormat::Java);
        (limit, engine(builder.metadata_limit(limit)))
    })
}

#[test]
fn map_never_outgrows_the_space_beside_a_shard() {
    for (limit, mut engine) in with_small_limits() {
        engine.feed_record(after_far(41, "stuck"));
        feed_holes(&mut engine);
        engine.crash().advance(SECOND);
        let mut done = attempted_offsets(&engine, 0);
        done.retain(|offset| *offset > 0 && !is_stuck(offset - 1));
        let runs = done.len();
        done.sort_unstable();
        done.dedup();
        assert_eq!(done.len(), runs, "records ran again at a limit of {limit}");
    }
}

#[test]
fn shrinking_budget_sheds_in_ladder_order() {
    let mut rungs = Vec::new();
    for (limit, mut engine) in with_small_limits() {
        // Back-pressure leaves space for a shard, so this one grows only afterwards.
        feed_holes(&mut engine);
        engine.feed_record(after_far(41, "stuck")).advance(SECOND);
        let learned = Shard::of(&stored(&engine)).expect("a shard").learned;
        assert_eq!(learned.len(), 1, "{limit}");
        let application = sections(&engine).map_or("none", |it| it.application.name());
        let has_map = !engine
            .committed("answers", 0)
            .expect("a commit")
            .map
            .is_caught_up();
        rungs.push((application, has_map));
    }
    rungs.dedup();
    assert_eq!(
        rungs[..3],
        [("present", true), ("dropped", true), ("none", true)]
    );
    assert!(
        rungs.len() > 3 && rungs[3..].iter().all(|(_, has_map)| !has_map),
        "{rungs:?}"
    );
}
