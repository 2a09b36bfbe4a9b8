//! Configurations that build, but with a warning. No test here depends on time.

use std::sync::atomic::{AtomicU32, Ordering::Relaxed};
use std::time::Duration;

use keyway::{Builder, DeadLetters, Exhausted, Keyway, Retry};
use keyway_tests::telemetry;

const SECOND: Duration = Duration::from_secs(1);

fn builder() -> Builder {
    Keyway::connect("127.0.0.1:1")
        .group("g")
        .topics(["t"])
        .handler(|_| ())
}

/// Builds the configuration, and counts its warnings that have these words.
fn warnings(builder: Builder, words: &str) -> usize {
    static BUILDS: AtomicU32 = AtomicU32::new(0);
    telemetry::keep();
    let id = BUILDS.fetch_add(1, Relaxed);
    let built = tracing::info_span!("build", id).in_scope(|| builder.build());
    drop(built.expect("a valid configuration"));
    telemetry::logged(&[&format!("build{{id={id}}}"), "WARN", words]).len()
}

#[test]
fn unused_dead_letter_topic() {
    let with_topic = || builder().dead_letters(DeadLetters::headers("dead"));
    let builders = [
        with_topic(),
        with_topic().retry(Retry::default().attempts(3, Exhausted::Hold)),
        with_topic().retry(Retry::default().then(Exhausted::DeadLetter)),
        with_topic().retry(Retry::default().then(Exhausted::Skip)),
        with_topic().expire_after(SECOND, Exhausted::DeadLetter),
        builder(),
    ];
    assert_eq!(
        builders.map(|it| warnings(it, "dead-letter topic")),
        [1, 1, 0, 0, 0, 0]
    );
}
