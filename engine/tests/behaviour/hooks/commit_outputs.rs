//! Outputs of a transaction as a whole: the state in the changelog is that of exactly the complete records.

use std::hash::{BuildHasher, BuildHasherDefault, DefaultHasher};

use keyway::hooks::Completing;
use keyway::offsets::Offset;
use keyway::testing::{TestCluster, TestEngine};
use keyway::{
    BuildError, Builder, CommitMode, DeadLetters, Exhausted, Outcome, Output, Reason, Record,
    Retry, StopReason,
};

use super::ledger::{HUGE, Ledger, States, replay, state};
use crate::world::{SECOND, base, echo, engine, values};

fn wish() -> Builder {
    crate::world::wish()
        .commit_mode(CommitMode::Transactional(SECOND))
        .retry(Retry::every(SECOND).attempts(2, Exhausted::DeadLetter))
        .dead_letters(DeadLetters::headers("dead"))
}

struct Shop {
    cluster: TestCluster,
    ledger: Ledger,
    records: Vec<(String, &'static str)>,
}

impl Shop {
    fn new(change: impl FnOnce(Builder, Ledger) -> Builder) -> Self {
        let (mut cluster, ledger) = (TestCluster::new(), Ledger::new("state", "out"));
        let builder = change(ledger.install(wish()), ledger.clone());
        let engine = cluster
            .create_topic("state", 1)
            .start(builder)
            .expect("right");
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

    /// Asserts that changelog and outputs are those of the committed records, and returns the committed offset.
    #[track_caller]
    fn judge(&mut self) -> usize {
        assert_eq!(self.engine().ended(), None);
        let commit = self.engine().committed("t", 0).expect("a first position");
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

/// Fails with two entries if the outputs of an aborted try stay with their records.
#[test]
fn outputs_are_made_anew_for_each_try_and_written_once() {
    let mut shop = Shop::new(|builder, _| builder);
    shop.engine().abort_transactions(1);
    shop.send("ann", &["quiet", "loud"]).run();
    assert_eq!(shop.judge(), 0);
    shop.send("ann", &["quiet"]).advance(SECOND);
    assert_eq!(shop.judge(), 3);
    assert_eq!(shop.ledger.books().tries, [vec![0, 1], vec![0, 1, 2]]);
    assert_eq!(
        (shop.read("state").len(), shop.ledger.books().checkpoint),
        (1, Some(1))
    );
    assert_eq!(
        shop.engine().status().sent,
        1,
        "records with outputs of their own"
    );
}

/// Fails with a second dead letter unless lanes are chained.
#[test]
fn all_that_was_decided_behind_a_refused_record_is_decided_again() {
    let mut shop = Shop::new(|builder, _| builder);
    shop.send("ann", &["quiet", "huge", "quiet", "wary", "loud"])
        .advance(10 * SECOND);
    assert_eq!((shop.judge(), shop.cluster.records("dead").len()), (5, 1));
}

#[test]
fn a_hold_behind_a_refused_record_ends() {
    let mut shop = Shop::new(|builder, ledger| {
        builder
            .retry(Retry::every(SECOND))
            .handler(
                move |record: &Record| match (record.offset(), record.attempt()) {
                    (0, 2) => Outcome::Skip,
                    _ => ledger.handle(record),
                },
            )
    });
    shop.send("ann", &["huge", "wary"]).run_uncommitted();
    assert_eq!(shop.engine().status().partitions[0].on_hold, 1);
    shop.cluster.advance(10 * SECOND);
    assert_eq!(
        (shop.judge(), shop.engine().status().partitions[0].on_hold),
        (2, 0)
    );
}

#[test]
fn a_refused_state_fails_the_record_that_it_was_sent_for() {
    let mut shop = Shop::new(|builder, _| builder);
    shop.engine()
        .refuse_outputs_where(|output| output.value.as_ref().map(Vec::len) > Some(16));
    shop.send("ann", &["quiet"; 3]);
    shop.send("bob", &["quiet"]).advance(10 * SECOND);
    shop.records[2].1 = "huge";
    assert_eq!((shop.judge(), shop.cluster.records("dead").len()), (4, 1));
}

#[test]
fn a_transaction_whose_map_has_room_for_a_part_has_the_state_of_that_part() {
    let mut shop = Shop::new(|builder, _| builder.metadata_limit(24));
    shop.send("bob", &["huge"]);
    for number in 0..600 {
        shop.send(["ann", "bob"][dice(0, number) % 2], &["quiet"]);
    }
    shop.cluster.run().advance(SECOND / 2);
    shop.judge();
    let committed = shop.read("state").pop().expect("a state of ann").1.len();
    assert!(committed < shop.engine().order_of("ann").len(), "a part");
    shop.cluster.advance(20 * SECOND);
    assert_eq!(shop.judge(), 601);
}

/// Returns a number that looks random and is the same in every run.
fn dice(seed: usize, throw: usize) -> usize {
    BuildHasherDefault::<DefaultHasher>::default().hash_one((seed, throw)) as usize
}

#[test]
fn the_state_is_that_of_the_complete_records_after_any_faults() {
    const VALUES: [&str; 9] = [
        "quiet", "quiet", "quiet", "loud", "loud", "wary", "wary", "bad", "huge",
    ];
    for seed in 0..24 {
        println!("seed {seed}");
        let mut shop = Shop::new(|builder, ledger| {
            // Slow, so that records are in their handlers when an earlier one is refused.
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
        for throw in 0..120 {
            let number = dice(seed, throw);
            match number % 24 {
                0 => _ = shop.cluster.run_uncommitted().engine("g").crash(),
                1 => _ = shop.engine().revoke("t", 0).assign("t", 0),
                2 => _ = shop.engine().abort_transactions(1),
                3 => _ = shop.engine().refuse_dead_letters(number / 24 % 3 == 0),
                4..=9 => _ = shop.cluster.advance(SECOND / 3),
                _ => _ = shop.send(["a", "b", "c"][number / 24 % 3], &[VALUES[number / 72 % 9]]),
            }
            shop.judge();
        }
        shop.engine().refuse_dead_letters(false);
        shop.cluster.advance(200 * SECOND);
        assert_eq!(shop.judge(), shop.records.len());
    }
}

#[test]
fn skipped_records_and_dead_letters_are_told_apart() {
    let builder = wish().handler(|record: &Record| match record.offset() {
        0 => Outcome::Skip,
        1 => Outcome::GiveUp("no".into()),
        _ => Outcome::Done,
    });
    let mut engine = engine(builder.commit_outputs(|completing| {
        let told = (
            completing.offset(),
            Vec::from_iter(completing.passed_over()),
        );
        for record in completing.done() {
            record.send(Output::to("out").value(format!("{told:?} {:?}", record.value())));
        }
        Ok(())
    }));
    engine.feed_all("t", 0, [("k", [7]); 3]).commit();
    assert_eq!(values(&engine), ["(3, [0, 1]) Some([7])"]);
}

#[test]
fn an_error_a_panic_or_a_loop_stops_the_engine_without_the_transaction() {
    type Make = fn(&Completing<'_>) -> Result<(), Reason>;
    let looping: Make = |completing| {
        completing
            .done()
            .for_each(|record| record.send(Output::to("t")));
        Ok(())
    };
    for (make, said) in [
        (looping, "`t`"),
        (|_| Err("no".into()), "no"),
        (|_| panic!("oh"), "panicked: oh"),
    ] {
        let mut engine = engine(wish().handler(echo).commit_outputs(make));
        engine.feed("t", 0, "k", "v").advance(2 * SECOND);
        let Some(Err(StopReason::CommitOutputs { reason, .. })) = engine.ended() else {
            panic!("{engine:?}");
        };
        assert!(reason.contains(said), "{reason}");
        assert_eq!((engine.outputs().len(), base(&engine, 0)), (0, Some(0)));
    }
}

#[test]
fn they_need_transactions() {
    let builder = wish()
        .commit_interval(SECOND)
        .handler(echo)
        .commit_outputs(|_| Ok(()));
    assert_eq!(
        TestEngine::new(builder).err(),
        Some(BuildError::CommitOutputsWithoutTransactions)
    );
}

#[test]
fn a_policy_that_skips_is_refused() {
    let builder = wish()
        .commit_mode(keyway::CommitMode::Transactional(SECOND))
        .retry(keyway::Retry::default().attempts(1, keyway::Exhausted::Skip))
        .handler(echo)
        .commit_outputs(|_| Ok(()));
    assert_eq!(
        TestEngine::new(builder).err(),
        Some(BuildError::SkipWithCommitOutputs)
    );
}
