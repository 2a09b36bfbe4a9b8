//! The hooks for programs with state, on a real broker.

#[path = "../../engine/tests/behaviour/hooks/ledger.rs"]
mod ledger;

use std::ops::ControlFlow;
use std::sync::{Mutex, mpsc};
use std::time::Duration;

use keyway::hooks::SendError;
use keyway::{
    Builder, CommitMode, DeadLetters, Engine, Exhausted, Observer, Output, Reason, Record, Retry,
    StopReason, TopicPartition, partition_of,
};
use keyway_tests::cluster::{Cluster, Config};
use keyway_tests::{telemetry, wait};

use self::ledger::{HUGE, Ledger, States, replay, state};
use crate::SOON;
use crate::reading::OpenTransaction;
use crate::succession::left_open;
use crate::transactions::{Pipeline, end, start, until_complete};

/// A ledger whose changelog is the pipeline's topic for outputs.
struct Shop<'c> {
    pipeline: Pipeline<'c>,
    /// The topic for outputs and dead letters.
    rest: String,
    ledger: Ledger,
    records: Vec<(String, &'static str)>,
}

impl<'c> Shop<'c> {
    fn on(cluster: &'c Cluster) -> Self {
        let (pipeline, rest) = (Pipeline::on(cluster, 1), cluster.unique("rest"));
        cluster.create_topic(&rest, 1, &[]);
        Self {
            ledger: Ledger::new(&pipeline.out, &rest),
            pipeline,
            rest,
            records: Vec::new(),
        }
    }

    fn builder(&self) -> Builder {
        let builder = self.ledger.install(self.pipeline.builder());
        builder
            .property("transactional.id", &self.pipeline.group)
            .retry(Retry::every(Duration::from_millis(10)).attempts(2, Exhausted::DeadLetter))
            .dead_letters(DeadLetters::headers(&self.rest))
    }

    fn send(&mut self, values: &[&'static str]) {
        let of_both = |value: &&'static str| ["ann", "bob"].map(|key| (key.to_owned(), *value));
        let records: Vec<_> = values.iter().flat_map(of_both).collect();
        let placed = records
            .iter()
            .map(|(key, value)| (Some(0), Some(key.as_str()), *value));
        self.pipeline.cluster.produce(&self.pipeline.topic, placed);
        self.records.extend(records);
    }

    /// Ends the engine after these records, and compares changelog and checkpoint. Returns the number of entries.
    fn judge(&self, engine: &Engine, records: u64) -> usize {
        until_complete(engine, records);
        end(engine);
        let Pipeline { cluster, out, .. } = &self.pipeline;
        wait::until("the last marker", SOON, || {
            (!cluster.is_in_a_transaction(out)).then_some(())
        });
        let entries = self.pipeline.outputs();
        let states = entries
            .iter()
            .map(|entry| state(entry.key.as_deref(), entry.value.as_deref()));
        assert_eq!(States::from_iter(states), replay(&self.records, |_| true));
        assert_eq!(
            self.ledger.books().checkpoint,
            entries.last().map(|last| last.offset + 1)
        );
        entries.len()
    }
}

/// Waits for ten minutes unless the member takes its id over before the preparation reads, and as long if messages behind a
/// refused batch are waited for.
#[test]
fn state_outlasts_refused_outputs_and_a_restart_behind_an_open_transaction() {
    let mut shop = Shop::on(Cluster::start());
    shop.send(&["quiet", "huge", "wary", "loud", "bad", "quiet"]);
    let patient = shop.builder().property("transaction.timeout.ms", "600000");
    shop.judge(&start(patient.property("message.timeout.ms", "600000")), 12);
    let _left = left_open(&shop.pipeline, &shop.pipeline.group, None);
    shop.send(&["quiet", "loud"]);
    shop.judge(&start(shop.builder()), 4);
}

/// Stops the first transaction with a dead letter between its offsets and its commit, until the test has acted.
struct BeforeCommit(Mutex<Option<mpsc::Sender<mpsc::Sender<()>>>>);

impl Observer for BeforeCommit {
    fn dead(&self, _: &Record) {
        if let Some(test) = self.0.lock().expect("no panic").take() {
            let (acting, acted) = mpsc::channel();
            test.send(acting).expect("the test waits");
            let _ = acted.recv();
        }
    }
}

/// Runs one transaction, whose commit is sent once `disturb` drops its second argument. Returns the number of its tries.
fn in_doubt(cluster: &Cluster, disturb: impl FnOnce(&str, mpsc::Sender<()>)) -> usize {
    let mut shop = Shop::on(cluster);
    let (test, stopped) = mpsc::channel();
    let builder = shop
        .builder()
        .add_observer(BeforeCommit(Mutex::new(Some(test))));
    let builder = builder.commit_timeout(Duration::from_secs(3));
    let engine = start(builder.commit_mode(CommitMode::Transactional(Duration::from_secs(3_600))));
    wait::until("the first position", SOON, || {
        (engine.status().commits > 0).then_some(())
    });
    shop.send(&["quiet", "bad", "loud"]);
    wait::until("all staged", SOON, || {
        (engine.status().staged == 6).then_some(())
    });
    assert!(engine.commit(Duration::ZERO).is_err());
    disturb(
        &shop.pipeline.group,
        stopped.recv_timeout(SOON).expect("a transaction"),
    );
    assert_eq!(shop.judge(&engine, 6), 2, "one entry for each key");
    shop.ledger.books().tries.len()
}

#[test]
fn a_transaction_in_doubt_that_was_not_committed_gets_its_outputs_anew() {
    let cluster = Cluster::start();
    assert!(in_doubt(cluster, |id, _acting| cluster.take_over(id)) > 1);
}

#[test]
#[ignore = "starts a broker of its own, and the broker decides whether the commit counts"]
fn a_transaction_in_doubt_that_was_committed_is_told_as_stored() {
    telemetry::keep();
    let cluster = Cluster::with(Config::default());
    let tries = in_doubt(&cluster, |_, acting| {
        cluster.pause_node(1);
        drop(acting);
        wait::until("the doubt", SOON, || {
            telemetry::logged(&["no definite answer"]).pop()
        });
        cluster.resume_node(1);
    });
    println!("tries: {tries}");
}

#[test]
fn a_preparation_waits_for_an_open_transaction_and_visits_no_record_twice() {
    let pipeline = Pipeline::on(Cluster::start(), 1);
    let Pipeline { cluster, out, .. } = &pipeline;
    pipeline.add(1, 0..1);
    cluster.produce(out, [(Some(0), None::<&str>, "a")]);
    let open = OpenTransaction::begin(cluster, out, "b");
    let (changelog, (sender, visited)) = (TopicPartition::new(out.as_str(), 0), mpsc::channel());
    let engine = start(pipeline.copying().prepare(move |_, preparation| {
        let (changelog, sender) = (changelog.clone(), sender.clone());
        preparation.spawn(move |preparation| {
            let visit = |record: &Record| {
                sender.send(record.offset()).expect("the test waits");
                ControlFlow::Continue(())
            };
            preparation
                .read(&changelog, 0, visit)
                .map(drop)
                .map_err(Reason::of)
        });
    }));
    wait::until("a second try of the read", SOON, || {
        let one = engine.status().preparing.first()?.clone();
        ((one.done, one.total) == (1, 2) && one.lasting.as_secs() >= 6).then_some(())
    });
    assert_eq!(engine.status().completed, 0);
    open.commit();
    until_complete(&engine, 1);
    assert_eq!(Vec::from_iter(visited.try_iter()), [0, 1]);
    end(&engine);
}

#[test]
fn a_preparation_does_not_wait_for_a_topic_that_is_missing() {
    let mut shop = Shop::on(Cluster::start());
    let missing = shop.pipeline.cluster.unique("missing");
    shop.ledger = Ledger::new(&missing, &shop.rest);
    let engine = start(shop.builder());
    let ended = wait::until("the end", 2 * SOON, || engine.ended());
    assert!(
        matches!(&ended, Err(StopReason::NotPrepared { reason, .. }) if reason.contains(&missing)),
        "{ended:?}"
    );
}

#[test]
fn outputs_without_a_record_are_written_before_the_end_to_the_partition_of_their_key() {
    let pipeline = Pipeline::on(Cluster::start(), 7);
    let engine = start(pipeline.copying());
    let output = |length| Output::to(pipeline.out.as_str()).key(vec![0xe9; length]);
    let refused = engine.send([output(HUGE)]).wait(SOON);
    assert!(
        matches!(refused, Err(SendError::Refused { .. })),
        "{refused:?}"
    );
    let receipt = engine.send((0..40).map(output));
    engine.stop(SOON);
    engine.wait().expect("an orderly end");
    assert_eq!(receipt.result(), Some(Ok(())));
    let outputs = pipeline.settled_outputs();
    assert_eq!(outputs.len(), 40);
    for output in outputs {
        assert_eq!(
            output.partition,
            partition_of(&output.key.expect("a key"), 7)
        );
    }
}
