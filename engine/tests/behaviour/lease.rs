//! The membership lease and keep-alive commits. Held commits simulate an unreachable coordinator.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use keyway::hooks::Stored;
use keyway::testing::AttemptOutcome;
use keyway::{
    BuildError, Builder, CommitMode, Exhausted, NotReady, Observer, Outcome, Record, Retry, Route,
    TopicPartition,
};

use super::cluster::TestEngine;
use super::world::{SECOND, attempted_offsets, base_builder, engine};

const LEASE: Duration = Duration::from_secs(30);
const HOUR: Duration = Duration::from_secs(3600);

const COMMIT_MODES: [CommitMode; 3] = [
    CommitMode::Periodic(HOUR),
    CommitMode::Synchronous,
    CommitMode::Transactional(HOUR),
];

fn builder_with_lease() -> Builder {
    base_builder().lease(LEASE)
}

fn is_lease_expired(engine: &mut TestEngine) -> bool {
    let status = engine.status();
    let mut reasons = status.health.not_ready.iter();
    reasons.any(|why| matches!(why, NotReady::LeaseExpired { .. }))
}

#[test]
fn nothing_starts_while_lease_is_expired() {
    let routes = [
        || Route::handler(|_: &Record| ()),
        || Route::cpu_handler(|_: &Record| ()),
        || Route::async_handler(|_: Record| async {}),
        || Route::batch_handler(|_: Vec<Record>| ()),
    ];
    for (route, mode) in routes
        .iter()
        .flat_map(|route| COMMIT_MODES.map(|mode| (route, mode)))
    {
        let mut engine = engine(builder_with_lease().route(route()).commit_mode(mode));
        engine.feed("t", 0, "k", "").commit().hold_commits(true);
        engine.advance(LEASE - SECOND).feed("t", 0, "k", "").run();
        assert_eq!(attempted_offsets(&engine, 0), [0, 1], "{mode:?}");

        engine.advance(SECOND);
        engine
            .feed("t", 0, "k", "")
            .feed("t", 0, "k", "")
            .advance(HOUR);
        assert_eq!(attempted_offsets(&engine, 0), [0, 1], "{mode:?}");
        assert!(is_lease_expired(&mut engine));
        assert_eq!(engine.answer("GET", "/ready").status, 503);

        // The response to the hour-old request doesn't renew the lease, but the next commit does.
        engine.hold_commits(false).advance(2 * SECOND);
        assert_eq!(attempted_offsets(&engine, 0), [0, 1, 2, 3], "{mode:?}");
        assert!(engine.status().health.is_ready());
    }
}

#[test]
fn long_revoke_keeps_the_lease() {
    let mut engine = engine(
        builder_with_lease()
            .revoke_wait(3 * LEASE)
            .async_handler(|_: Record| tokio::time::sleep(2 * LEASE)),
    );
    engine.feed("t", 0, "k", "").advance(SECOND).revoke("t", 0);
    assert_eq!(super::world::committed_offset(&engine, 0), Some(1));
    let status = engine.answer("GET", "/status").body;
    assert!(
        status.contains("revoked") && !status.contains("lease_expired"),
        "{status}"
    );
}

#[test]
fn lease_counts_from_request_time() {
    let mut engine = engine(
        builder_with_lease()
            .handler(|_: &Record| ())
            .commit_interval(HOUR),
    );
    engine.feed("t", 0, "k", "").commit().hold_commits(true);
    engine.advance(2 * LEASE).feed("t", 0, "k", "");
    engine.hold_commits(false).run();
    assert!(is_lease_expired(&mut engine));
    assert_eq!(attempted_offsets(&engine, 0), [0]);
}

#[test]
fn cancelled_handler_uses_no_attempt() {
    let handler = |record: Record| async move {
        for _ in 0..40 {
            if record.cancelled() {
                return Outcome::Failed("cancelled".into());
            }
            tokio::time::sleep(SECOND).await;
        }
        Outcome::Done
    };
    let retry = Retry::every(SECOND).attempts(1, Exhausted::Skip);
    let mut engine = engine(builder_with_lease().async_handler(handler).retry(retry));
    engine.feed("t", 0, "k", "").run().hold_commits(true);
    engine.advance(LEASE + 2 * SECOND);
    assert_eq!(engine.running(), 0, "the handler was cancelled");
    engine.hold_commits(false).advance(60 * SECOND);
    let attempts = engine.attempts();
    let numbers: Vec<_> = attempts.iter().map(|attempt| attempt.number).collect();
    assert_eq!(numbers, [1, 1]);
    assert_eq!(attempts[1].outcome, Some(AttemptOutcome::Done));
}

#[derive(Clone, Default)]
struct CallbackCounter(Arc<AtomicUsize>);

impl CallbackCounter {
    fn count(&self) {
        self.0.fetch_add(1, Ordering::Relaxed);
    }
}

impl Observer for CallbackCounter {
    fn stored(&self, _: &Stored<'_>) {
        self.count();
    }

    fn committed(&self, _: &TopicPartition, _: i64, _: &str) {
        self.count();
    }
}

#[test]
fn keep_alive_is_verbatim_and_silent() {
    let stuck = |record: &Record| match record.offset() {
        0 => Outcome::Failed("stuck".into()),
        _ => Outcome::Done,
    };
    for mode in COMMIT_MODES {
        let calls = CallbackCounter::default();
        let builder = || {
            let builder = builder_with_lease().handler(stuck).commit_mode(mode);
            builder.retry(Retry::every(HOUR)).observer(calls.clone())
        };
        let supplied = calls.clone();
        let mut engine = engine(builder().rider(move |_| {
            supplied.count();
            Some(b"state".to_vec())
        }));
        engine.feed("t", 0, "a", "").feed("t", 0, "b", "").commit();
        let commit = engine.committed("t", 0).expect("a commit");
        assert_eq!(commit.rider.bytes(), Some(&b"state"[..]));
        let before = (calls.0.load(Ordering::Relaxed), engine.status().commits);

        engine.advance(10 * LEASE);
        assert!(!is_lease_expired(&mut engine), "{mode:?}");
        let after = (calls.0.load(Ordering::Relaxed), engine.status().commits);
        assert_eq!(after, before, "{mode:?}");

        // A member without a rider supplier would replace the rider with a "dropped" marker in an ordinary commit, but
        // not in a keep-alive commit.
        engine
            .crash()
            .restart_as(builder())
            .expect("a valid builder");
        engine.advance(10 * LEASE);
        assert!(!is_lease_expired(&mut engine), "{mode:?}");
        assert_eq!(engine.committed("t", 0), Some(commit), "{mode:?}");
    }
}

#[test]
fn disabled_in_test_kit_and_at_zero() {
    for builder in [base_builder(), base_builder().lease(Duration::ZERO)] {
        let mut engine = engine(builder.handler(|_: &Record| ()));
        engine.feed("t", 0, "k", "").commit().hold_commits(true);
        engine.advance(HOUR).feed("t", 0, "k", "").run();
        assert_eq!(attempted_offsets(&engine, 0), [0, 1]);
    }
}

#[test]
fn too_short_lease_is_rejected() {
    let builder = base_builder().handler(|_: &Record| ()).lease(SECOND / 2);
    let error: BuildError = TestEngine::new(builder).map(drop).expect_err("too short");
    assert!(error.to_string().contains("at least 1 s"), "{error}");
}
