//! Transactions whose requests are rejected, time out, or are fenced by another producer.
//!
//! Needs the wall clock: the transactional producer is librdkafka's.
//!
//! The mock broker responds to transactional requests but doesn't implement them: it stores no offsets, and doesn't
//! hide aborted messages. So these tests show how the engine reacts to the responses. `broker/transactions.rs` and
//! `faults/exactly_once.rs` show what consumers see, and the simulator tries all orders of events.

use std::cell::Cell;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering::SeqCst};
use std::time::Duration;

use keyway::testing::{MockFault, MockRequest};
use keyway::{Builder, CommitMode, NotReady, Outcome, Output, Record, Retry, Status};
use keyway_tests::listeners::take_down;
use keyway_tests::{count, telemetry, wait};

use crate::world::{Gate, Run, WAIT_TIMEOUT, World};

const OUTPUT_TOPIC: &str = "out";

/// An engine with ten records whose handlers wait until `gate` opens. Each record then has an output.
struct Pipeline {
    world: World,
    gate: Gate,
    run: Run,
}

impl Pipeline {
    /// Starts the engine, and waits until its first transaction has committed the start offset.
    fn new(configure: impl FnOnce(Builder) -> Builder) -> Self {
        Self::of(10, configure)
    }

    fn of(records: u64, configure: impl FnOnce(Builder) -> Builder) -> Self {
        let world = World::filled(records);
        world.broker.create_topic(OUTPUT_TOPIC, 1).expect("a topic");
        let gate = Gate::default();
        let handler_gate = gate.clone();
        let run = world.start(|builder| {
            let builder = builder
                .commit_mode(CommitMode::Transactional(Duration::from_millis(100)))
                .commit_timeout(Duration::from_secs(2))
                .retry(Retry::every(Duration::from_millis(20)))
                .handler(move |record: &Record| {
                    handler_gate.pass();
                    Output::copy_of(record, OUTPUT_TOPIC).expect("readable headers")
                });
            configure(builder)
        });
        run.until_status("the initial commit", |status| {
            status.commits > 0 && status.partitions.iter().all(|part| !part.uncommitted)
        });
        Self { world, gate, run }
    }

    /// Injects `faults` and opens the gate, so that the transaction of the ten records gets these errors.
    fn inject_faults(&self, request: MockRequest, faults: &[MockFault]) -> &Self {
        self.world.broker.fail_requests(request, faults);
        self.gate.open();
        self
    }

    fn until(&self, what: &str, is_it: impl Fn(&Status) -> bool) -> &Self {
        self.run.until_status(what, is_it);
        self
    }

    /// Asserts that all ten records complete eventually, with no failed attempt and no pending output.
    #[track_caller]
    fn assert_completes(self) {
        self.run.until_done(10);
        self.run.until_status("everything committed", |status| {
            count::exactly(status.completed, 10) && (status.sent, status.staged) == (10, 0)
        });
        let status = self.run.status();
        assert_eq!((status.failed, status.output_bytes), (0, 0));
        self.run.seen.assert_each_done_once(10);
        let report = self.run.stop();
        assert_eq!((report.left_open, report.all_committed), (0, true));
    }
}

/// Regression test: if an aborted transaction counted as committed, its outputs would be missing, and the simulator's
/// buffer accounting would be wrong (mutant `AbortIsStored`).
#[test]
fn rejected_transaction_is_retried() {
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
        pipeline.inject_faults(request, &[fault]);
        pipeline.assert_completes();
    }
}

/// Regression test for item 30 of `tests/known-pain.md`: if the fenced producer were not replaced, every later
/// transaction would fail too.
#[test]
fn fenced_producer_is_replaced() {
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
        pipeline.inject_faults(request, &[fault]);
        pipeline.assert_completes();
    }
}

/// The engine must fetch the group's offsets to find out whether the transaction committed. Assuming success would be
/// wrong here, since the mock broker has stored no offset.
#[test]
fn ambiguous_transaction_is_looked_up() {
    for fault in [
        MockFault::FencedProducer,
        MockFault::InvalidTransactionState,
    ] {
        let pipeline = Pipeline::new(|builder| builder);
        pipeline.inject_faults(MockRequest::EndTxn, &[fault]);
        pipeline.assert_completes();
    }
}

/// Item 34 of `tests/known-pain.md`, in a transaction. The engine learns the broker's metadata limit from the first
/// rejection, and the next commit stays within that limit.
#[test]
fn learns_broker_metadata_limit_once() {
    let pipeline = Pipeline::new(|builder| {
        builder
            .map_format(keyway::MapFormat::Java)
            .metadata_limit(4096)
            .rider(|_: &keyway::RiderContext| Some(vec![7; 2_000]))
    });
    let before = pipeline.run.status().metadata_limit;
    pipeline.inject_faults(MockRequest::TxnOffsetCommit, &[MockFault::MetadataTooLarge]);
    pipeline.until("a lower metadata limit", |status| {
        status.metadata_limit < before
    });
    let learned = pipeline.run.status().metadata_limit;
    pipeline.until("all complete", |status| {
        count::exactly(status.completed, 10)
    });
    assert_eq!(pipeline.run.status().metadata_limit, learned);
    pipeline.assert_completes();
}

#[test]
fn transactional_id_acl_error_shows_and_clears() {
    let world = World::filled(10);
    world.broker.create_topic(OUTPUT_TOPIC, 1).expect("a topic");
    world.broker.fail_requests(
        MockRequest::InitProducerId,
        &[MockFault::TransactionalIdDenied; 1_000],
    );
    let run = world.start(|builder| {
        builder
            .commit_mode(CommitMode::Transactional(Duration::from_millis(100)))
            .handler(|record: &Record| {
                Output::copy_of(record, OUTPUT_TOPIC).expect("readable headers")
            })
    });
    run.until_status("the authorization error", |status| {
        let mut why = status.health.not_ready.iter();
        why.any(|why| matches!(why, NotReady::CommitDenied { .. }))
    });
    world.broker.clear_faults(MockRequest::InitProducerId);
    run.until_status("all complete, and readiness", |status| {
        count::exactly(status.completed, 10) && status.health.is_ready()
    });
    run.stop();
}

/// An id with a suffix stops its member only if it is denied from the start.
#[test]
fn id_that_is_denied_later_is_waited_for() {
    let world = World::filled(10);
    world.broker.create_topic(OUTPUT_TOPIC, 1).expect("a topic");
    let run = world.start(|builder| {
        builder
            .property("group.instance.id", "pod-0")
            .commit_mode(CommitMode::Transactional(Duration::from_millis(100)))
            .handler(|record: &Record| {
                Output::copy_of(record, OUTPUT_TOPIC).expect("readable headers")
            })
    });
    run.until_status("the first records", |status| {
        count::exactly(status.completed, 10)
    });
    // The first error is fatal to the producer, whose successor gets the others.
    let denied = [MockFault::TransactionalIdDenied; 3];
    world
        .broker
        .fail_requests(MockRequest::InitProducerId, &denied);
    world
        .broker
        .fail_requests(MockRequest::TxnOffsetCommit, &denied[..1]);
    world.produce(10, 10);
    run.until_status("all complete, and readiness", |status| {
        count::exactly(status.completed, 20) && status.health.is_ready()
    });
    run.stop();
}

/// A record waits for the commit interval only while outputs use less than a quarter of their capacity. Otherwise this
/// test would take an hour.
#[test]
fn staged_outputs_commit_early_near_limit() {
    let world = World::of(1);
    world.broker.create_topic(OUTPUT_TOPIC, 1).expect("a topic");
    world.produce(3_000, 50);
    let run = world.start(|builder| {
        builder
            .memory_budget(16 << 20)
            .commit_mode(CommitMode::Transactional(Duration::from_secs(3_600)))
            .handler(|record: &Record| {
                Outcome::Send(vec![
                    Output::copy_of(record, OUTPUT_TOPIC)
                        .expect("readable headers")
                        .value(vec![b'v'; 4_000]),
                ])
            })
    });
    // The outputs (3,000 of 4 KB) are six times the output buffer, which is at most an eighth of the memory budget.
    let max = Cell::new(0);
    run.until_status("most records to complete", |status| {
        max.set(max.get().max(status.output_bytes));
        count::at_least(status.completed, 2_500)
    });
    assert!(max.get() < 3 << 20, "{max:?} bytes");
    // The last records wait for the interval, or for the stop.
    run.until_status("the remaining records to be staged", |status| {
        count::exactly(status.completed + status.staged as u64, 3_000)
    });
    let report = run.stop();
    assert_eq!((report.records, report.all_committed), (3_000, true));
}

/// Regression test: if a transaction that timed out were always retried as a whole, the retries would never end.
#[test]
fn timed_out_transaction_is_split() {
    let pipeline = Pipeline::new(|builder| {
        builder
            .commit_mode(CommitMode::Transactional(Duration::from_secs(3_600)))
            .property("transaction.timeout.ms", "1000")
    });
    pipeline.inject_faults(MockRequest::Produce, &[MockFault::Disconnect; 10_000]);
    pipeline.until("all records staged", |status| {
        count::exactly(status.staged, 10)
    });
    let run = &pipeline.run;
    // The explicit commit starts a single transaction that contains all records.
    assert!(run.engine.commit(Duration::from_millis(1)).is_err());
    let failure = wait::until("a failed attempt", WAIT_TIMEOUT, || {
        run.seen.failures().pop()
    });
    let predicate = [OUTPUT_TOPIC, "1s", "transaction.timeout.ms"];
    assert!(
        predicate.iter().all(|output| failure.contains(output)),
        "{failure}"
    );
    pipeline.world.broker.clear_faults(MockRequest::Produce);
    let report = pipeline.run.drain();
    assert_eq!((report.records, report.all_committed), (10, true));
}

/// Regression test: if the timeout were attributed to the record, every outage would use up the record's attempts. The
/// broker returns while the leaders are being checked after a timeout, and the member's session outlasts the outage.
#[test]
fn outage_does_not_fail_single_record() {
    let pipeline = Pipeline::of(1, |builder| {
        builder.property("transaction.timeout.ms", "1000")
    });
    let broker = &pipeline.world.broker;
    take_down(broker);
    pipeline.gate.open();
    pipeline.until("the output to be staged", |status| status.staged == 1);
    // Wait longer than a transaction and the subsequent check of the partition leaders can take.
    wait::try_until(Duration::from_secs(8), || {
        (!pipeline.run.seen.failures().is_empty()).then_some(())
    });
    broker.broker_up(1).expect("a broker");
    pipeline.until("all complete", |status| status.completed == 1);
    assert_eq!(pipeline.run.seen.failures(), [""; 0]);
    pipeline.run.stop();
}

#[test]
fn unchanged_rider_is_no_abort() {
    telemetry::keep();
    let calls = Arc::new(AtomicU64::new(0));
    let called = Arc::clone(&calls);
    let pipeline = Pipeline::new(|builder| {
        builder
            .metric_label("engine", "unchanged rider")
            .rider_refresh(Duration::from_millis(50))
            .rider(move |_| {
                called.fetch_add(1, SeqCst);
                Some(vec![7])
            })
    });
    let aborted = || telemetry::counted(keyway::metrics::TRANSACTIONS, "aborted,unchanged rider");
    let (before, first_call) = (aborted(), calls.load(SeqCst));
    wait::until("rider refreshes", WAIT_TIMEOUT, || {
        count::at_least(calls.load(SeqCst), first_call + 5).then_some(())
    });
    let while_idle = aborted();
    pipeline.inject_faults(MockRequest::TxnOffsetCommit, &[MockFault::Unknown]);
    pipeline.assert_completes();
    assert_eq!(while_idle, before);
    assert!(aborted() > while_idle);
}
