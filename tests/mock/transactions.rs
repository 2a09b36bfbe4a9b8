//! Transactions whose steps are refused, not answered, or fenced by another producer.
//!
//! The mock broker answers the requests of a transaction but implements none: it stores no offsets, and does not hide
//! the messages of an aborted one. So these tests show how the engine reacts to the answers. `broker/transactions.rs`
//! and `faults/exactly_once.rs` show what readers find, and the simulator tries all orders of events.

use std::cell::Cell;
use std::time::Duration;

use keyway::testing::{MockFault, MockRequest};
use keyway::{Builder, CommitMode, NotReady, Outcome, Output, Record, Retry, Status};
use keyway_tests::listeners::take_down;
use keyway_tests::{telemetry, wait};

use crate::world::{Door, LONG, Run, World};

const OUT: &str = "out";

/// An engine with ten records whose handlers wait until `door` opens. Each record then has an output.
struct Pipeline {
    world: World,
    door: Door,
    run: Run,
}

impl Pipeline {
    /// Starts the engine, and waits until its first transaction has committed the first position.
    fn new(wish: impl FnOnce(Builder) -> Builder) -> Self {
        Self::of(10, wish)
    }

    fn of(records: u64, wish: impl FnOnce(Builder) -> Builder) -> Self {
        let world = World::filled(records);
        world.broker.create_topic(OUT, 1).expect("a topic");
        let door = Door::default();
        let passed = door.clone();
        let run = world.start(|builder| {
            let builder = builder
                .commit_mode(CommitMode::Transactional(Duration::from_millis(100)))
                .commit_timeout(Duration::from_secs(2))
                .retry(Retry::every(Duration::from_millis(20)))
                .handler(move |record: &Record| {
                    passed.pass();
                    Output::copy_of(record, OUT).expect("readable headers")
                });
            wish(builder)
        });
        run.until_status("the first position", |status| {
            status.commits > 0 && status.partitions.iter().all(|part| !part.uncommitted)
        });
        Self { world, door, run }
    }

    /// Opens the door, so that the transaction of the ten records meets these faults.
    fn fails(&self, request: MockRequest, faults: &[MockFault]) -> &Self {
        self.world.broker.fail_requests(request, faults);
        self.door.open();
        self
    }

    fn until(&self, what: &str, is_it: impl Fn(&Status) -> bool) -> &Self {
        self.run.until_status(what, is_it);
        self
    }

    /// Asserts that in the end all ten are complete, no attempt has failed, and nothing waits.
    #[track_caller]
    fn ends_clean(self) {
        self.run.until_done(10);
        self.run.until_status("everything committed", |status| {
            (status.completed, status.sent, status.staged) == (10, 10, 0)
        });
        let status = self.run.status();
        assert_eq!((status.failed, status.output_bytes), (0, 0));
        self.run.seen.assert_each_done_once(10);
        let report = self.run.stop();
        assert_eq!((report.left_open, report.all_committed), (0, true));
    }
}

/// Fails if an aborted transaction counts as committed (mutant `AbortIsStored`): its outputs are missing, and the
/// simulator's buffers do not add up.
#[test]
fn a_transaction_that_is_refused_is_made_again() {
    for (request, fault) in [
        (MockRequest::TxnOffsetCommit, MockFault::RebalanceInProgress),
        (MockRequest::TxnOffsetCommit, MockFault::IllegalGeneration),
        (MockRequest::TxnOffsetCommit, MockFault::StaleMember),
        (MockRequest::TxnOffsetCommit, MockFault::Unknown),
        (
            MockRequest::AddOffsetsToTxn,
            MockFault::ConcurrentTransactions,
        ),
        (MockRequest::AddOffsetsToTxn, MockFault::Unknown),
        (MockRequest::AddPartitionsToTxn, MockFault::Unknown),
        (MockRequest::EndTxn, MockFault::CoordinatorLoading),
    ] {
        let pipeline = Pipeline::new(|builder| builder);
        pipeline.fails(request, &[fault]);
        pipeline.ends_clean();
    }
}

/// Known pain 30. Fails if the fenced producer is not replaced: every later transaction then fails too.
#[test]
fn a_producer_that_was_fenced_is_replaced_and_nothing_counts_as_done_before() {
    for (request, fault) in [
        (MockRequest::AddPartitionsToTxn, MockFault::FencedProducer),
        (MockRequest::AddOffsetsToTxn, MockFault::FencedProducer),
        (MockRequest::TxnOffsetCommit, MockFault::FencedProducer),
        (
            MockRequest::TxnOffsetCommit,
            MockFault::InvalidTransactionState,
        ),
    ] {
        let pipeline = Pipeline::new(|builder| builder);
        pipeline.fails(request, &[fault]);
        pipeline.ends_clean();
    }
}

/// The engine asks the group whether the transaction was committed. Fails if it assumes so instead: the mock has stored
/// no offset.
#[test]
fn the_outcome_of_a_transaction_without_a_definite_answer_is_looked_up() {
    for fault in [
        MockFault::FencedProducer,
        MockFault::InvalidTransactionState,
    ] {
        let pipeline = Pipeline::new(|builder| builder);
        pipeline.fails(MockRequest::EndTxn, &[fault]);
        pipeline.ends_clean();
    }
}

/// Known pain 34, in a transaction. The first refused text teaches the engine the limit, and the next one keeps to it.
#[test]
fn a_smaller_limit_of_the_broker_is_learned_once() {
    let pipeline = Pipeline::new(|builder| {
        builder
            .metadata_limit(4096)
            .rider(|_: &keyway::RiderContext| Some(vec![7; 2_000]))
    });
    let before = pipeline.run.status().metadata_limit;
    pipeline.fails(MockRequest::TxnOffsetCommit, &[MockFault::MetadataTooLarge]);
    pipeline.until("a smaller cap", |status| status.metadata_limit < before);
    let learned = pipeline.run.status().metadata_limit;
    pipeline.until("all complete", |status| status.completed == 10);
    assert_eq!(pipeline.run.status().metadata_limit, learned);
    pipeline.ends_clean();
}

#[test]
fn a_refused_id_shows_and_heals() {
    let world = World::filled(10);
    world.broker.create_topic(OUT, 1).expect("a topic");
    world.broker.fail_requests(
        MockRequest::InitProducerId,
        &[MockFault::TransactionalIdDenied; 1_000],
    );
    let run = world.start(|builder| {
        builder
            .commit_mode(CommitMode::Transactional(Duration::from_millis(100)))
            .handler(|record: &Record| Output::copy_of(record, OUT).expect("readable headers"))
    });
    run.until_status("that commits are denied", |status| {
        let mut why = status.health.not_ready.iter();
        why.any(|why| matches!(why, NotReady::CommitDenied { .. }))
    });
    world.broker.clear_faults(MockRequest::InitProducerId);
    run.until_status("all complete, and readiness", |status| {
        status.completed == 10 && status.health.is_ready()
    });
    run.stop();
}

/// If the operator grants rights for single ids, the id of earlier releases may be the only one that the member can
/// use.
#[test]
fn a_member_without_the_right_to_its_id_goes_on_with_the_one_of_earlier_releases() {
    telemetry::keep();
    let world = World::filled(10);
    world.broker.create_topic(OUT, 1).expect("a topic");
    let denied = [MockFault::TransactionalIdDenied];
    world
        .broker
        .fail_requests(MockRequest::InitProducerId, &denied);
    let run = world.start(|builder| {
        builder
            .property("group.instance.id", "pod-0")
            .commit_mode(CommitMode::Transactional(Duration::from_millis(100)))
            .handler(|record: &Record| Output::copy_of(record, OUT).expect("readable headers"))
    });
    run.until_status("all complete, and readiness", |status| {
        status.completed == 10 && status.health.is_ready()
    });
    run.stop();
    let told = telemetry::logged(&["no right to this transactional id", "-pod-0\""]);
    assert_eq!(told.len(), 1, "{told:?}");
}

/// A record waits for the interval only while outputs take up less than a fourth of their room. Otherwise this test
/// would last an hour.
#[test]
fn what_is_staged_is_bounded_and_committed_sooner_where_the_bound_comes_near() {
    let world = World::of(1);
    world.broker.create_topic(OUT, 1).expect("a topic");
    world.produce(3_000, 50);
    let run = world.start(|builder| {
        builder
            .memory_budget(16 << 20)
            .commit_mode(CommitMode::Transactional(Duration::from_secs(3_600)))
            .handler(|record: &Record| {
                Outcome::Send(vec![
                    Output::copy_of(record, OUT)
                        .expect("readable headers")
                        .value(vec![b'v'; 4_000]),
                ])
            })
    });
    // 3,000 times 4 KB are twelve times what is held at once: a sixteenth of the budget.
    let most = Cell::new(0);
    run.until_status("most of them complete", |status| {
        most.set(most.get().max(status.output_bytes));
        status.completed >= 2_500
    });
    assert!(most.get() < 2 << 20, "{most:?} bytes");
    // The last ones wait for the interval, or for this end.
    run.until_status("the others on the stage", |status| {
        status.completed + status.staged as u64 == 3_000
    });
    let report = run.stop();
    assert_eq!((report.records, report.all_committed), (3_000, true));
}

/// Fails if the first transaction is always repeated as a whole: it then never ends.
#[test]
fn what_is_not_written_in_time_goes_in_smaller_transactions_until_one_record_alone_has_failed() {
    let pipeline = Pipeline::new(|builder| {
        builder
            .commit_mode(CommitMode::Transactional(Duration::from_secs(3_600)))
            .property("transaction.timeout.ms", "1000")
    });
    pipeline.fails(MockRequest::Produce, &[MockFault::Disconnect; 10_000]);
    pipeline.until("all on the stage", |status| status.staged == 10);
    let run = &pipeline.run;
    // The one transaction that is asked for carries them all.
    assert!(run.engine.commit(Duration::from_millis(1)).is_err());
    let failure = wait::until("a failed attempt", LONG, || run.seen.failures().pop());
    let says = [OUT, "1s", "transaction.timeout.ms"];
    assert!(says.iter().all(|said| failure.contains(said)), "{failure}");
    pipeline.world.broker.clear_faults(MockRequest::Produce);
    let report = pipeline.run.drain();
    assert_eq!((report.records, report.all_committed), (10, true));
}

/// Fails if the record counts as too slow: every outage would then use up its attempts.
#[test]
fn a_record_that_is_alone_in_its_transaction_does_not_fail_for_a_broker_that_is_away() {
    let pipeline = Pipeline::of(1, |builder| {
        builder.property("transaction.timeout.ms", "1000")
    });
    let broker = &pipeline.world.broker;
    take_down(broker);
    pipeline.door.open();
    pipeline.until("its output on the stage", |status| status.staged == 1);
    // Longer than a transaction, and the look for the leaders after it, may take.
    wait::try_until(Duration::from_secs(8), || {
        (!pipeline.run.seen.failures().is_empty()).then_some(())
    });
    broker.broker_up(1).expect("a broker");
    pipeline.until("all complete", |status| status.completed == 1);
    assert_eq!(pipeline.run.seen.failures(), [""; 0]);
    pipeline.run.stop();
}
