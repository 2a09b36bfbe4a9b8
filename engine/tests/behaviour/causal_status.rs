//! What the status says about records that wait for a cause.

use keyway::causality::HEADER;
use keyway::{Trouble, TroubleKind};

use super::causal::{base_builder, encode_causes, handle};
use super::cluster::{TestEngine, TestRecord};
use super::world::{SECOND, engine};

/// Starts a member whose question at offset 1 is stuck. `answers` records wait for it, and a reply for the first of them.
fn blocked(answers: usize, buffer: usize) -> TestEngine {
    let mut engine = engine(base_builder().partition_buffer(buffer).handler(handle));
    engine.feed_all(
        "questions",
        0,
        [("p", "done"), ("q", "stuck"), ("r", "done")],
    );
    let effect = |partition, key: usize, cause| {
        let record = TestRecord::new("answers", partition).key(key.to_string());
        record.header(HEADER, encode_causes(&[cause]))
    };
    for key in 0..answers {
        engine.feed_record(effect(0, key, ("questions", 0, 2)));
    }
    engine.feed_record(effect(1, 0, ("answers", 0, 0)));
    engine
}

fn trouble(engine: &mut TestEngine, kind: TroubleKind) -> Option<Trouble> {
    let status = engine.status();
    status
        .troubles
        .iter()
        .find(|trouble| trouble.kind == kind)
        .cloned()
}

#[test]
fn owner_counts_the_effects_of_its_stuck_key() {
    for (answers, buffer) in [(1, 1_000), (40, 1_000), (40, 10)] {
        let mut engine = blocked(answers, buffer);
        engine.advance(3 * SECOND);
        let waits = trouble(&mut engine, TroubleKind::WaitsForCause).expect("a trouble");
        assert_eq!(waits.to_string(), "records wait for a cause: questions/0/1");
        assert_eq!(waits.behind, Some(answers as u64 + 1));
        assert_eq!(waits.error.as_deref(), Some("not yet"));
        let fails = trouble(&mut engine, TroubleKind::KeyFails).expect("a trouble");
        assert_eq!(fails.behind, waits.behind);
        let status = engine.answer("GET", "/status").body;
        let status: serde_json::Value = serde_json::from_slice(status.as_ref()).expect("JSON");
        assert_eq!(status["verdict"]["cause"], "waits_for_cause");
    }
}

#[test]
fn other_member_names_the_stuck_cause() {
    let mut engine = blocked(3, 1_000);
    engine
        .advance(SECOND)
        .revoke("questions", 0)
        .advance(5 * SECOND);
    assert_eq!(
        trouble(&mut engine, TroubleKind::WaitsForCause),
        None,
        "a short wait is normal"
    );
    engine.advance(10 * SECOND);
    let waits = trouble(&mut engine, TroubleKind::WaitsForCause).expect("a trouble");
    assert_eq!(waits.to_string(), "records wait for a cause: questions/0/1");
    assert_eq!((waits.behind, waits.is_bad()), (Some(4), false));
    engine.advance(60 * SECOND);
    assert!(trouble(&mut engine, TroubleKind::WaitsForCause).is_some_and(|it| it.is_bad()));
}
