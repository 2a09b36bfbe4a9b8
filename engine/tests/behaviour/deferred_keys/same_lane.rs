//! A member with `batch_same_lane` finishes the deferred keys that it finds.

use keyway::testing::TestEngine;
use keyway::{
    Assigned, Builder, CommitMode, DeadLetters, Exhausted, Failure, Ordering, Outcome, Record,
    RiderState,
};

use super::{RECORDS, Service, deferred, deferring};
use crate::status_helpers::MINUTE;
use crate::world::{SECOND, committed_offset, echo, engine, output_values};

const MODES: [fn(Builder) -> Builder; 3] = [
    |builder| builder,
    // Keys wait for their outputs.
    |builder| builder.expire_after(1_000_000_000 * SECOND, Exhausted::Skip),
    |builder| builder.commit_mode(CommitMode::Transactional(SECOND)),
];

fn batching(handle: impl Fn(&Record) -> Outcome + Send + Sync + 'static) -> Builder {
    deferring()
        .batch_handler(move |records: Vec<Record>| Vec::from_iter(records.iter().map(&handle)))
        .batch_max(100)
        .batch_same_lane(true)
}

/// Deploys `builder` onto a commit that defers all records at even offsets.
fn deploy(builder: Builder) -> TestEngine {
    let mut engine = Service::default().stuck(|builder| builder);
    assert!(deferred(&mut engine).is_some());
    engine.restart_as(builder).expect("valid settings");
    engine
}

#[track_caller]
fn finish(engine: &mut TestEngine) {
    engine.advance(MINUTE);
    assert_eq!(
        committed_offset(engine, 0),
        Some(RECORDS),
        "{:?}",
        engine.ended()
    );
    assert_eq!(deferred(engine), None);
}

fn backlog() -> impl Iterator<Item = i64> {
    (0..RECORDS).step_by(2)
}

/// Neither a call for each record nor a `batch_wait` for each read would finish in time.
#[test]
fn backlog_drains_in_batches() {
    for mode in MODES {
        for ordering in [Ordering::Key, Ordering::Unordered] {
            let builder = deferring()
                .async_batch_handler(|records: Vec<Record>| async move {
                    tokio::time::sleep(SECOND / 5).await;
                    Vec::from_iter(records.iter().map(|it| Outcome::Send(vec![echo(it)])))
                })
                .batch_max(100)
                .batch_wait(10 * SECOND)
                .batch_same_lane(true);
            let mut engine = deploy(mode(builder).ordering(ordering));
            finish(&mut engine);
            assert_eq!(
                output_values(&engine),
                Vec::from_iter(backlog().map(|it| it.to_string()))
            );
        }
    }
}

#[test]
fn no_key_is_deferred() {
    let service = Service::default();
    let mut engine = engine(batching(move |record| service.handle(record)));
    super::feed(&mut engine).advance(MINUTE);
    assert_eq!(deferred(&mut engine), None);
}

/// One record fails, and later ones of its batch are skipped or given up.
#[test]
fn nothing_finishes_behind_a_failure() {
    for mode in MODES {
        for (skipped, dead, crashes) in [
            (204, 208, false),
            (208, 204, false),
            (202, 206, true),
            (206, 202, true),
        ] {
            let service = Service::default();
            let own = service.clone();
            let builder = batching(move |record| match record.offset() {
                200 => own.handle(record),
                offset if offset == skipped => Outcome::Skip,
                offset if offset == dead => Outcome::Failed(Failure::dead_letter("invalid")),
                _ => Outcome::Send(vec![echo(record)]),
            });
            let mut engine = deploy(
                mode(builder)
                    .dead_letters(DeadLetters::headers("dead"))
                    .retry(keyway::Retry::every(SECOND)),
            );
            engine.advance(8 * SECOND);
            if crashes {
                engine.crash();
            }
            service.heal();
            finish(&mut engine);
            let sent = backlog().filter(|offset| ![200, skipped, dead].contains(offset));
            assert_eq!(
                output_values(&engine),
                Vec::from_iter(sent.map(|it| it.to_string()))
            );
            assert_eq!(
                (engine.dead_letters().len(), service.done()),
                (1, vec![200])
            );
        }
    }
}

#[derive(Clone)]
struct Count(i64);

impl Count {
    fn decode(bytes: Option<&[u8]>) -> Self {
        Self(bytes.map_or(0, |bytes| {
            i64::from_be_bytes(bytes.try_into().expect("8 bytes"))
        }))
    }
}

impl RiderState for Count {
    type Update = i64;

    fn apply(&mut self, update: &i64) {
        self.0 += update;
    }

    fn encode(&self, _: usize) -> Option<Vec<u8>> {
        Some(self.0.to_be_bytes().to_vec())
    }
}

#[test]
fn state_counts_once_behind_a_rejected_output() {
    for mode in MODES {
        for (seconds, crashes) in [(3, false), (3, true), (8, false), (8, true)] {
            let builder = batching(|record| match record.offset() % 8 {
                0 => Outcome::Send(vec![echo(record)]),
                _ => Outcome::done_with(1_i64),
            });
            let restore = |assigned: &Assigned| Count::decode(assigned.rider.bytes());
            let mut engine = deploy(mode(builder).rider_state(restore));
            engine.refuse_outputs_where(|output| output.value.as_deref() == Some(b"200"));
            engine.advance(seconds * SECOND);
            if crashes {
                engine.crash();
            }
            finish(engine.refuse_outputs(false));
            let commit = engine.committed("t", 0).expect("a commit");
            assert_eq!(Count::decode(commit.rider.bytes()).0, RECORDS / 8 * 3);
        }
    }
}
