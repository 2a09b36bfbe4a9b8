//! A handler's error may have any size and content. The engine truncates and escapes it for display.

use keyway::testing::AttemptOutcome;
use keyway::{Failure, Outcome, Record};
use keyway_tests::telemetry;

use super::{SECOND, base_builder, engine};

fn hostile_error_text(marker: &str) -> String {
    format!(
        "{marker} \x1b[2J\nINFO forged \u{202e}{}",
        "é".repeat(50_000)
    )
}

#[track_caller]
fn assert_safe(text: &str, max_bytes: usize) {
    assert!(text.len() <= max_bytes, "{} bytes", text.len());
    assert!(!text.contains(['\x1b', '\n', '\u{202e}']), "{text:?}");
    assert!(text.contains("INFO forged"), "{text}");
}

#[test]
fn log_and_status_are_sanitized() {
    telemetry::keep();
    let error = hostile_error_text("hostile-failure");
    let failed = Outcome::Failed(error.clone().into());
    let mut engine = engine(base_builder().handler(move |_: &Record| failed.clone()));
    // Cause more failures than are logged individually, so that a summary line follows.
    engine.feed_all("orders", 0, (0..12).map(|key| (key.to_string(), "")));
    let status = engine.run().status();
    assert_safe(status.troubles[0].error.as_ref().expect("an error"), 512);
    engine.advance(12 * SECOND);
    for message in ["an attempt has failed", "attempts fail"] {
        let lines = telemetry::logged(&[message, "hostile-failure"]);
        assert_safe(lines.first().expect(message), 5_000);
    }
    let observed = &engine.outcomes()[0].1;
    assert!(
        *observed == AttemptOutcome::Failed(error),
        "observers get the full error"
    );
}

#[test]
fn stop_reason_is_sanitized() {
    telemetry::keep();
    let stop = |_: &Record| Outcome::Failed(Failure::stop(hostile_error_text("hostile-stop")));
    let mut engine = engine(base_builder().handler(stop));
    engine.feed("orders", 0, "k", "").advance(SECOND);
    let reason = engine
        .ended()
        .expect("the engine has stopped")
        .expect_err("a reason");
    assert_safe(&reason.to_string(), 5_000);
    let lines = telemetry::logged(&["hostile-stop"]);
    assert!(!lines.is_empty());
    lines.iter().for_each(|line| assert_safe(line, 5_000));
}
