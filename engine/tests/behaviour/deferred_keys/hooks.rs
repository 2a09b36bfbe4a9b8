//! Hooks that ask whether a record is complete while keys are deferred.

use std::sync::{Arc, Mutex};

use keyway::hooks::Stored;
use keyway::testing::{TestEngine, TestRecord};
use keyway::{Builder, CommitMode, KeySelector, Observer, Record};

use super::{BUFFER, RECORDS, Service};
use crate::status_helpers::MINUTE;
use crate::world::{SECOND, base_builder, engine};

/// Calls a function with each stored commit.
struct OnStored<F>(F);

impl<F: Fn(&Stored<'_>) + Send + Sync + 'static> Observer for OnStored<F> {
    fn stored(&self, commit: &Stored<'_>) {
        (self.0)(commit);
    }
}

/// The hooks that can ask whether a record is complete.
const HOOKS: [&str; 3] = ["stored", "commit_outputs", "prepare"];

/// A hook's `is_complete_for`.
type IsComplete<'a> = &'a dyn Fn(i64, Option<&[u8]>) -> bool;

/// Restarts a transactional engine with a deferred key, and feeds a record to a new one. `hook` calls `ask`.
fn restart_asking(hook: &str, ask: impl Fn(IsComplete<'_>) + Send + Sync + 'static) -> TestEngine {
    let service = Service::default();
    let transactional = |builder: Builder| builder.commit_mode(CommitMode::Transactional(SECOND));
    let mut engine = service.stuck(transactional);
    macro_rules! ask {
        ($hook:expr) => {
            ask(&|offset, key| $hook.is_complete_for(offset, key))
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
                // A null key is never deferred.
                is_complete(1_001, None),
                // These are the same for every key.
                is_complete(-1, None),
                is_complete(2 * RECORDS, None),
            ]);
        });
        assert_eq!(engine.ended(), None, "{hook}");
        assert_eq!(
            *found.lock().expect("not poisoned"),
            Some([false, true, true, true, false]),
            "{hook}"
        );
    }
}

#[test]
fn header_ordered_key_is_the_header_value() {
    let found = Arc::new(Mutex::new([true, false]));
    let results = Arc::clone(&found);
    let observer = OnStored(move |commit: &Stored<'_>| {
        *results.lock().expect("not poisoned") = [
            commit.is_complete_for(1_000, Some(b"bad")),
            commit.is_complete_for(1_001, Some(b"good")),
        ];
    });
    let service = Service::default();
    let mut engine = engine(
        base_builder()
            .partition_buffer(BUFFER)
            .order_by(KeySelector::Header("customer".into()))
            .observer(observer)
            .handler(move |record: &Record| service.handle(record)),
    );
    for (offset, customer) in (0..RECORDS).zip(["bad", "good"].into_iter().cycle()) {
        let record = TestRecord::new("t", 0).key(format!("{customer}-{offset}"));
        engine.feed_record(record.header("customer", customer));
    }
    engine.advance(MINUTE);
    assert_eq!(*found.lock().expect("not poisoned"), [false, true]);
}
