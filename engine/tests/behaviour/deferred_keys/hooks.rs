//! Hooks that ask whether a record is complete while keys are deferred.

use std::sync::{Arc, Mutex};

use keyway::hooks::Stored;
use keyway::testing::TestEngine;
use keyway::{Builder, CommitMode, Observer};

use super::{RECORDS, Service};
use crate::status_helpers::MINUTE;
use crate::world::SECOND;

/// Calls a function with each stored commit.
struct OnStored<F>(F);

impl<F: Fn(&Stored<'_>) + Send + Sync + 'static> Observer for OnStored<F> {
    fn stored(&self, commit: &Stored<'_>) {
        (self.0)(commit);
    }
}

/// The hooks that can ask whether a record is complete.
const HOOKS: [&str; 3] = ["stored", "commit_outputs", "prepare"];

/// Asks about an offset: without a key, or with one.
type IsComplete<'a> = &'a dyn Fn(i64, Option<&[u8]>) -> bool;

/// Restarts a transactional engine with a deferred key, and feeds a record to a new one. `hook` calls `ask`.
fn restart_asking(hook: &str, ask: impl Fn(IsComplete<'_>) + Send + Sync + 'static) -> TestEngine {
    let service = Service::default();
    let transactional = |builder: Builder| builder.commit_mode(CommitMode::Transactional(SECOND));
    let mut engine = service.stuck(transactional);
    macro_rules! ask {
        ($hook:expr) => {
            ask(&|offset, key| match key {
                Some(_) => $hook.is_complete_for(offset, key),
                None => $hook.is_complete(offset),
            })
        };
    }
    let builder = transactional(service.builder());
    let builder = match hook {
        "stored" => builder.add_observer(OnStored(move |commit: &Stored<'_>| ask!(commit))),
        "commit_outputs" => builder.commit_outputs(move |commit| {
            ask!(commit);
            Ok(())
        }),
        _ => builder.prepare(move |_, partition| {
            ask!(partition);
            partition.ready();
        }),
    };
    engine.crash().restart_as(builder).expect("valid settings");
    engine.feed("t", 0, "new", "").advance(MINUTE);
    engine
}

#[test]
fn hooks_with_the_key_get_an_exact_result() {
    for hook in HOOKS {
        let found = Arc::new(Mutex::new(None));
        let results = Arc::clone(&found);
        let engine = restart_asking(hook, move |is_complete| {
            *results.lock().expect("not poisoned") = Some([
                is_complete(1_000, Some(b"bad")),
                is_complete(1_001, Some(b"key-1")),
                // These are the same for every key.
                is_complete(-1, None),
                is_complete(2 * RECORDS, None),
            ]);
        });
        assert_eq!(engine.ended(), None, "{hook}");
        assert_eq!(
            *found.lock().expect("not poisoned"),
            Some([false, true, true, false]),
            "{hook}"
        );
    }
}

#[test]
fn keyless_query_stops_before_the_next_commit() {
    for hook in HOOKS {
        let mut engine = restart_asking(hook, |is_complete| _ = is_complete(1_001, None));
        let reason = engine.ended().expect(hook).expect_err(hook).to_string();
        assert!(
            reason.contains("`is_complete_for`") && reason.contains("1001"),
            "{reason}"
        );

        // Only `stored` is called after the commit of the new record.
        let service = Service::default();
        engine
            .restart_as(service.builder())
            .expect("valid settings")
            .advance(MINUTE);
        assert_eq!(service.done().is_empty(), hook == "stored", "{hook}");
    }
}

#[test]
fn keyless_query_forbids_the_final_commit() {
    let service = Service::default();
    let mut engine = service.stuck(|builder| builder);
    let asking = OnStored(|commit: &Stored<'_>| _ = commit.is_complete(1));
    engine
        .crash()
        .restart_as(service.builder().add_observer(asking))
        .expect("valid settings");
    engine
        .hold_commits(true)
        .feed("t", 0, "first", "")
        .advance(2 * SECOND);
    engine
        .feed("t", 0, "second", "")
        .run()
        .hold_commits(false)
        .advance(MINUTE);
    assert!(matches!(engine.ended(), Some(Err(_))));

    let next = Service::default();
    engine
        .restart_as(next.builder())
        .expect("valid settings")
        .advance(MINUTE);
    assert_eq!(next.done(), [RECORDS + 1]);
}
