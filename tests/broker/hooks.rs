//! The hooks for stateful applications, with real transactions.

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
use keyway_tests::{count, telemetry, wait};

use self::ledger::{HUGE, Ledger, States, replay, state};
use crate::STEP_TIMEOUT;
use crate::reader::OpenTransaction;
use crate::transactional_ids::leave_transaction_open;
use crate::transactions::{Pipeline, drain_and_wait, start, until_complete};

/// A ledger whose changelog is the pipeline's output topic.
struct LedgerFixture<'c> {
    pipeline: Pipeline<'c>,
    /// The topic for outputs and dead letters.
    outputs_topic: String,
    ledger: Ledger,
    records: Vec<(String, &'static str)>,
}

impl<'c> LedgerFixture<'c> {
    fn on(cluster: &'c Cluster) -> Self {
        let (pipeline, rest) = (Pipeline::on(cluster, 1), cluster.unique("rest"));
        cluster.create_topic(&rest, 1, &[]);
        Self {
            ledger: Ledger::new(&pipeline.out, &rest),
            pipeline,
            outputs_topic: rest,
            records: Vec::new(),
        }
    }

    fn builder(&self) -> Builder {
        let builder = self.ledger.install(self.pipeline.builder());
        builder
            .property("transactional.id", &self.pipeline.group)
            // With compression, a huge output would fit.
            .property("compression.type", "none")
            .retry(Retry::every(Duration::from_millis(10)).attempts(2, Exhausted::DeadLetter))
            .dead_letters(DeadLetters::headers(&self.outputs_topic))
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

    /// Stops the engine after `records` records, and checks the changelog and the checkpoint. Returns the number of
    /// changelog entries.
    fn assert_consistent(&self, engine: &Engine, records: u64) -> usize {
        until_complete(engine, records);
        drain_and_wait(engine);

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

/// The member must fence its previous transactional id before the prepare hook reads the changelog, and must not wait
/// for messages behind a rejected batch. Either bug would hang this test for ten minutes.
#[test]
fn state_survives_rejections_and_restart() {
    let mut fixture = LedgerFixture::on(Cluster::start());
    fixture.send(&["quiet", "huge", "wary", "loud", "bad", "quiet"]);
    let long_timeouts = fixture
        .builder()
        .property("transaction.timeout.ms", "600000");
    fixture.assert_consistent(
        &start(long_timeouts.property("message.timeout.ms", "600000")),
        12,
    );
    let _left = leave_transaction_open(&fixture.pipeline, &fixture.pipeline.group, None);
    fixture.send(&["quiet", "loud"]);
    fixture.assert_consistent(&start(fixture.builder()), 4);
}

/// Blocks the first transaction with a dead letter between sending its offsets and committing, until the test releases
/// it.
struct CommitBlocker(Mutex<Option<mpsc::Sender<mpsc::Sender<()>>>>);

impl Observer for CommitBlocker {
    fn dead(&self, _: &Record) {
        if let Some(test) = self.0.lock().expect("an unpoisoned lock").take() {
            let (release, released) = mpsc::channel();
            test.send(release).expect("the test holds the receiver");
            let _ = released.recv();
        }
    }
}

/// Runs one transaction and holds back its commit until `disturb` drops its second argument. Returns how often the
/// transaction was attempted.
fn run_in_doubt_transaction(
    cluster: &Cluster,
    disturb: impl FnOnce(&str, mpsc::Sender<()>),
) -> usize {
    let mut fixture = LedgerFixture::on(cluster);
    let (test, stopped) = mpsc::channel();
    let builder = fixture
        .builder()
        .add_observer(CommitBlocker(Mutex::new(Some(test))));
    let builder = builder.commit_timeout(Duration::from_secs(3));
    let engine = start(builder.commit_mode(CommitMode::Transactional(Duration::from_secs(3_600))));
    wait::until("the initial commit", STEP_TIMEOUT, || {
        (engine.status().commits > 0).then_some(())
    });
    fixture.send(&["quiet", "bad", "loud"]);
    wait::until("all records are staged", STEP_TIMEOUT, || {
        count::exactly(engine.status().staged, 6).then_some(())
    });
    assert!(engine.commit(Duration::ZERO).is_err());
    disturb(
        &fixture.pipeline.group,
        stopped.recv_timeout(STEP_TIMEOUT).expect("a transaction"),
    );
    assert_eq!(
        fixture.assert_consistent(&engine, 6),
        2,
        "one entry for each key"
    );
    fixture.ledger.books().tries.len()
}

#[test]
fn in_doubt_aborted_transaction_is_redone() {
    let cluster = Cluster::start();
    assert!(run_in_doubt_transaction(cluster, |id, _acting| cluster.take_over(id)) > 1);
}

/// The paused broker may or may not apply the commit. The state must match the log either way.
#[test]
#[ignore = "long"]
fn in_doubt_committed_transaction_is_stored() {
    telemetry::keep();
    let cluster = Cluster::with(Config::default());
    let tries = run_in_doubt_transaction(&cluster, |_, release| {
        cluster.pause_node(1);
        drop(release);
        wait::until("the transaction is in doubt", STEP_TIMEOUT, || {
            telemetry::logged(&["commit is unknown"]).pop()
        });
        cluster.resume_node(1);
    });
    println!("tries: {tries}");
}

#[test]
fn prepare_waits_for_open_transaction() {
    let pipeline = Pipeline::on(Cluster::start(), 1);
    let Pipeline { cluster, out, .. } = &pipeline;
    pipeline.produce_range(1, 0..1);
    cluster.produce(out, [(Some(0), None::<&str>, "a")]);
    let open = OpenTransaction::begin(cluster, out, "b");
    let (changelog, (sender, visited)) = (TopicPartition::new(out.as_str(), 0), mpsc::channel());
    let engine = start(pipeline.copying_builder().prepare(move |_, preparation| {
        let (changelog, sender) = (changelog.clone(), sender.clone());
        preparation.spawn(move |preparation| {
            let visit = |record: &Record| {
                sender
                    .send(record.offset())
                    .expect("the test holds the receiver");
                ControlFlow::Continue(())
            };
            preparation
                .read(&changelog, 0, visit)
                .map(drop)
                .map_err(Reason::of)
        });
    }));
    wait::until("the read is retried", STEP_TIMEOUT, || {
        let one = engine.status().preparing.first()?.clone();
        ((one.done, one.total) == (1, 2) && one.lasting.as_secs() >= 6).then_some(())
    });
    assert_eq!(engine.status().completed, 0);
    open.commit();
    until_complete(&engine, 1);
    assert_eq!(Vec::from_iter(visited.try_iter()), [0, 1]);
    drain_and_wait(&engine);
}

#[test]
fn prepare_fails_on_missing_topic() {
    let mut fixture = LedgerFixture::on(Cluster::start());
    let missing = fixture.pipeline.cluster.unique("missing");
    fixture.ledger = Ledger::new(&missing, &fixture.outputs_topic);
    let engine = start(fixture.builder());
    let ended = wait::until("the engine stops", 2 * STEP_TIMEOUT, || engine.ended());
    assert!(
        matches!(&ended, Err(StopReason::NotPrepared { reason, .. }) if reason.contains(&missing)),
        "{ended:?}"
    );
}

#[test]
fn standalone_outputs_are_flushed_and_partitioned() {
    let pipeline = Pipeline::on(Cluster::start(), 7);
    let engine = start(
        pipeline
            .copying_builder()
            .property("compression.type", "none"),
    );
    let output = |length| Output::to(pipeline.out.as_str()).key(vec![0xe9; length]);
    let rejected = engine.send([output(HUGE)]).wait(STEP_TIMEOUT);
    assert!(
        matches!(rejected, Err(SendError::Refused { .. })),
        "{rejected:?}"
    );
    let receipt = engine.send((0..40).map(output));
    engine.stop(STEP_TIMEOUT);
    engine.wait().expect("a graceful shutdown");
    assert_eq!(receipt.result(), Some(Ok(())));
    let outputs = pipeline.outputs();
    assert_eq!(outputs.len(), 40);
    for output in outputs {
        assert_eq!(
            output.partition,
            partition_of(&output.key.expect("a key"), 7)
        );
    }
}
