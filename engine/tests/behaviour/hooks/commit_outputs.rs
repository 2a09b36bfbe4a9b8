//! Commit outputs, which are written once per transaction. The changelog must hold the state of exactly the complete
//! records.

use std::hash::{BuildHasher, BuildHasherDefault, DefaultHasher};

use keyway::hooks::Completing;
use keyway::offsets::Offset;
use keyway::testing::{TestCluster, TestEngine};
use keyway::{
    BuildError, Builder, CommitMode, DeadLetters, Exhausted, Failure, Outcome, Output, Reason,
    Record, Retry, StopReason,
};

use super::ledger::{HUGE, Ledger, States, replay, state};
use crate::world::{SECOND, committed_offset, echo, engine, output_values};

fn base_builder() -> Builder {
    crate::world::base_builder()
        .commit_mode(CommitMode::Transactional(SECOND))
        .retry(Retry::every(SECOND).attempts(2, Exhausted::DeadLetter))
        .dead_letters(DeadLetters::headers("dead"))
}

struct Fixture {
    cluster: TestCluster,
    ledger: Ledger,
    records: Vec<(String, &'static str)>,
}

impl Fixture {
    fn new(change: impl FnOnce(Builder, Ledger) -> Builder) -> Self {
        let (mut cluster, ledger) = (TestCluster::new(), Ledger::new("state", "out"));
        let builder = change(ledger.install(base_builder()), ledger.clone());
        let engine = cluster
            .create_topic("state", 1)
            .start(builder)
            .expect("a valid configuration");
        engine
            .refuse_outputs_where(|output| output.value.as_ref().map(Vec::len) == Some(HUGE))
            .run();
        Self {
            cluster,
            ledger,
            records: Vec::new(),
        }
    }

    fn send(&mut self, key: &str, values: &[&'static str]) -> &mut TestCluster {
        for value in values {
            self.records.push((key.to_owned(), value));
            self.cluster.send(Output::to("t").key(key).value(*value));
        }
        &mut self.cluster
    }

    fn engine(&mut self) -> &mut TestEngine {
        self.cluster.engine("g")
    }

    fn read(&self, topic: &str) -> Vec<(Vec<u8>, Vec<i64>)> {
        let records = self.cluster.records(topic);
        records
            .iter()
            .map(|record| state(record.key(), record.value()))
            .collect()
    }

    /// Asserts that the changelog and the outputs match the committed records, and returns the committed offset.
    #[track_caller]
    fn verify(&mut self) -> usize {
        assert_eq!(self.engine().ended(), None);
        let commit = self.engine().committed("t", 0).expect("an initial commit");
        let is_complete = |offset| {
            commit
                .map
                .is_complete(Offset::new(offset).expect("an offset"))
        };
        let expected = replay(&self.records, is_complete);
        assert_eq!(States::from_iter(self.read("state")), expected);
        let outputs = self.read("out");
        assert!(
            outputs
                .iter()
                .all(|(key, seen)| expected[key].starts_with(seen))
        );
        let loud = expected
            .values()
            .flatten()
            .filter(|offset| self.records[**offset as usize].1 == "loud");
        assert_eq!(outputs.len(), loud.count());
        commit.offset as usize
    }
}

/// Regression test: if the outputs of an aborted transaction stayed attached to their records, the changelog would have
/// two entries.
#[test]
fn outputs_are_rebuilt_after_abort() {
    let mut fixture = Fixture::new(|builder, _| builder);
    fixture.engine().abort_transactions(1);
    fixture.send("ann", &["quiet", "loud"]).run();
    assert_eq!(fixture.verify(), 0);
    fixture.send("ann", &["quiet"]).advance(SECOND);
    assert_eq!(fixture.verify(), 3);
    assert_eq!(fixture.ledger.books().tries, [vec![0, 1], vec![0, 1, 2]]);
    assert_eq!(
        (
            fixture.read("state").len(),
            fixture.ledger.books().checkpoint
        ),
        (1, Some(1))
    );
    assert_eq!(
        fixture.engine().status().sent,
        1,
        "only a handler's own outputs count as sent"
    );
}

/// Regression test: when an output is rejected, the later records of its lane must run again. Otherwise there would be
/// a second dead letter.
#[test]
fn records_after_rejected_output_are_rerun() {
    let mut fixture = Fixture::new(|builder, _| builder);
    fixture
        .send("ann", &["quiet", "huge", "quiet", "wary", "loud"])
        .advance(10 * SECOND);
    assert_eq!(
        (fixture.verify(), fixture.cluster.records("dead").len()),
        (5, 1)
    );
}

#[test]
fn hold_after_rejected_output_is_released() {
    let mut fixture = Fixture::new(|builder, ledger| {
        builder
            .retry(Retry::every(SECOND))
            .handler(
                move |record: &Record| match (record.offset(), record.attempt()) {
                    (0, 2) => Outcome::Skip,
                    _ => ledger.handle(record),
                },
            )
    });
    fixture.send("ann", &["huge", "wary"]).run_uncommitted();
    assert_eq!(fixture.engine().status().partitions[0].on_hold, 1);
    fixture.cluster.advance(10 * SECOND);
    assert_eq!(
        (
            fixture.verify(),
            fixture.engine().status().partitions[0].on_hold
        ),
        (2, 0)
    );
}

#[test]
fn rejected_state_fails_its_record() {
    let mut fixture = Fixture::new(|builder, _| builder);
    fixture
        .engine()
        .refuse_outputs_where(|output| output.value.as_ref().map(Vec::len) > Some(16));
    fixture.send("ann", &["quiet"; 3]);
    fixture.send("bob", &["quiet"]).advance(10 * SECOND);
    fixture.records[2].1 = "huge";
    assert_eq!(
        (fixture.verify(), fixture.cluster.records("dead").len()),
        (4, 1)
    );
}

#[test]
fn partial_commit_has_matching_state() {
    let mut fixture = Fixture::new(|builder, _| builder.metadata_limit(24));
    fixture.send("bob", &["huge"]);
    for number in 0..600 {
        fixture.send(["ann", "bob"][pseudo_random(0, number) % 2], &["quiet"]);
    }
    fixture.cluster.run().advance(SECOND / 2);
    fixture.verify();
    let committed = fixture
        .read("state")
        .pop()
        .expect("a state for ann")
        .1
        .len();
    assert!(
        committed < fixture.engine().order_of("ann").len(),
        "only some records are committed"
    );
    fixture.cluster.advance(20 * SECOND);
    assert_eq!(fixture.verify(), 601);
}

/// Returns a deterministic pseudo-random number.
fn pseudo_random(seed: usize, step: usize) -> usize {
    BuildHasherDefault::<DefaultHasher>::default().hash_one((seed, step)) as usize
}

#[test]
fn state_matches_commits_under_random_faults() {
    const VALUES: [&str; 9] = [
        "quiet", "quiet", "quiet", "loud", "loud", "wary", "wary", "bad", "huge",
    ];
    for seed in 0..24 {
        println!("seed {seed}");
        let mut fixture = Fixture::new(|builder, ledger| {
            // The handler is slow, so that records are in flight when an earlier record's output is rejected.
            builder
                .metadata_limit([12, 4_096][seed % 2])
                .async_handler(move |record: Record| {
                    let outcome = ledger.handle(&record);
                    async move {
                        tokio::time::sleep(SECOND / 5 * (seed as u32 % 3)).await;
                        outcome
                    }
                })
        });
        for step in 0..120 {
            let number = pseudo_random(seed, step);
            match number % 24 {
                0 => _ = fixture.cluster.run_uncommitted().engine("g").crash(),
                1 => _ = fixture.engine().revoke("t", 0).assign("t", 0),
                2 => _ = fixture.engine().abort_transactions(1),
                3 => {
                    _ = fixture
                        .engine()
                        .refuse_dead_letters((number / 24).is_multiple_of(3));
                }
                4..=9 => _ = fixture.cluster.advance(SECOND / 3),
                _ => _ = fixture.send(["a", "b", "c"][number / 24 % 3], &[VALUES[number / 72 % 9]]),
            }
            fixture.verify();
        }
        fixture.engine().refuse_dead_letters(false);
        fixture.cluster.advance(200 * SECOND);
        assert_eq!(fixture.verify(), fixture.records.len());
    }
}

#[test]
fn done_omits_skipped_records() {
    let builder = base_builder().handler(|record: &Record| match record.offset() {
        0 => Outcome::Skip,
        1 => Outcome::Failed(Failure::give_up("no")),
        _ => Outcome::Done,
    });
    let mut engine = engine(builder.commit_outputs(|completing| {
        let offset = completing.offset();
        for record in completing.done() {
            record.send(Output::to("out").value(format!("{offset} {:?}", record.value())));
        }
        Ok(())
    }));
    engine.feed_all("t", 0, [("k", [7]); 3]).commit();
    assert_eq!(output_values(&engine), ["3 Some([7])"]);
}

#[test]
fn hook_failure_stops_without_committing() {
    type CommitOutputsHook = fn(&Completing<'_>) -> Result<(), Reason>;
    let looping: CommitOutputsHook = |completing| {
        completing
            .done()
            .for_each(|record| record.send(Output::to("t")));
        Ok(())
    };
    for (make, expected_text) in [
        (looping, "`t`"),
        (|_| Err("no".into()), "no"),
        (|_| panic!("oh"), "panicked: oh"),
    ] {
        let mut engine = engine(base_builder().handler(echo).commit_outputs(make));
        engine.feed("t", 0, "k", "v").advance(2 * SECOND);
        let Some(Err(StopReason::CommitOutputs { reason, .. })) = engine.ended() else {
            panic!("{engine:?}");
        };
        assert!(reason.contains(expected_text), "{reason}");
        assert_eq!(
            (engine.outputs().len(), committed_offset(&engine, 0)),
            (0, Some(0))
        );
    }
}

#[test]
fn commit_outputs_require_transactions() {
    let builder = base_builder()
        .commit_mode(CommitMode::Periodic(SECOND))
        .handler(echo)
        .commit_outputs(|_| Ok(()));
    assert_eq!(
        TestEngine::new(builder).err(),
        Some(BuildError::CommitOutputsWithoutTransactions)
    );
}

#[test]
fn skip_policy_is_rejected() {
    let builder = base_builder()
        .commit_mode(keyway::CommitMode::Transactional(SECOND))
        .retry(keyway::Retry::default().attempts(1, keyway::Exhausted::Skip))
        .handler(echo)
        .commit_outputs(|_| Ok(()));
    assert_eq!(
        TestEngine::new(builder).err(),
        Some(BuildError::SkipWithCommitOutputs)
    );
}
