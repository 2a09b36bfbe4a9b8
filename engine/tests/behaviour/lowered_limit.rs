//! A transactional member restores a commit that exceeds its own metadata limit. It makes progress, or stops.

use keyway::testing::TestEngine;
use keyway::{Builder, CommitMode, Outcome, Output, Record};

use super::status_helpers::MINUTE;
use super::world::{SECOND, base_builder, committed_offset, engine};

const RECORDS: usize = 4_000;
const BAD_KEYS: usize = 60;

/// A fifth of the records have a bad key, in no pattern that would compress.
fn key(offset: usize) -> String {
    let random = keyway::partition_of(&offset.to_be_bytes(), 5 * BAD_KEYS as u32) as usize;
    format!(
        "{}-{random}",
        if random < BAD_KEYS { "bad" } else { "good" }
    )
}

fn service(is_down: bool, output_bytes: usize, defers: bool) -> Builder {
    let handler = move |record: &Record| match record.key() {
        Some([b'b', ..]) if is_down => Outcome::Failed("the outage lasts".into()),
        Some([b'b', ..]) => Output::to("out")
            .key_of(record)
            .value(vec![0; output_bytes])
            .into(),
        _ => Outcome::Done,
    };
    let builder = base_builder().commit_mode(CommitMode::Transactional(SECOND));
    let builder = builder.memory_budget(16 << 20).retry_delay(10 * SECOND);
    builder.defer_keys(defers).handler(handler)
}

/// Returns an engine whose bad keys have recovered, ten minutes after its restart with a limit of 64 characters.
fn restarted(output_bytes: usize, defers: bool, buffer: usize) -> (TestEngine, usize) {
    let mut engine = engine(service(true, output_bytes, defers).partition_buffer(1_000));
    engine.feed_all("t", 0, (0..RECORDS).map(|offset| (key(offset), "")));
    let commit = engine.advance(MINUTE).committed("t", 0).expect("a commit");
    assert!(commit.metadata.chars().count() > 64, "{}", commit.metadata);
    let attempts = engine.attempts().len();
    let lowered = service(false, output_bytes, defers)
        .metadata_limit(64)
        .partition_buffer(buffer);
    engine.crash().restart_as(lowered).expect("valid settings");
    let attempts = engine.advance(10 * MINUTE).attempts().len() - attempts;
    (engine, attempts)
}

#[test]
fn commit_that_cannot_fit_never_loops() {
    let mut stops = 0;
    for defers in [false, true] {
        for (output_bytes, buffer) in [(10, 1_000), (10, 100), (14_000, 1_000), (100_000, 1_000)] {
            let case = format!("{defers}, {output_bytes} bytes, {buffer} records");
            let (mut engine, attempts) = restarted(output_bytes, defers, buffer);
            assert!(attempts <= 2 * RECORDS, "{case}: {attempts} attempts");
            if let Some(end) = engine.ended() {
                let reason = end.expect_err(&case).to_string();
                assert!(
                    reason.contains("needs") && reason.contains("the limit is 64"),
                    "{reason}"
                );
                stops += 1;
                engine
                    .restart_as(service(false, output_bytes, defers))
                    .expect("valid settings");
                engine.advance(MINUTE);
            }
            assert_eq!(committed_offset(&engine, 0), Some(RECORDS as i64), "{case}");
            let bad = (0..RECORDS).filter(|offset| key(*offset).starts_with("bad"));
            assert_eq!(engine.outputs().len(), bad.count(), "{case}");
        }
    }
    assert!((1..8).contains(&stops), "{stops}");
}
