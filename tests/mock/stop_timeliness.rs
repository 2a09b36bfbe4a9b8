//! A stop waits only for running handlers: no retry, rate limit, circuit breaker or unreachable broker delays it.
//!
//! Needs the wall clock: the real loop and its producer and commit threads have to exit.

use std::time::Duration;

use keyway::testing::{MockFault, MockRequest};
use keyway::{
    Builder, Circuit, CommitMode, DeadLetters, Exhausted, Outcome, Output, Rate, Record, Retry,
    Status,
};

use crate::world::{AN_HOUR, World, without_timeouts};

/// A reason for records to wait.
struct Blocker {
    name: &'static str,
    configure: fn(Builder) -> Builder,
    /// Returns true while records wait for this reason.
    holds: fn(&Status) -> bool,
}

fn always_fail(_: &Record) -> Outcome {
    Outcome::Failed("as this test asks".into())
}

fn copy_to_output(record: &Record) -> Output {
    Output::copy_of(record, "out").expect("readable headers")
}

const BLOCKERS: [Blocker; 7] = [
    Blocker {
        name: "a distant retry",
        configure: |builder| builder.handler(always_fail).retry(Retry::every(AN_HOUR)),
        holds: |status| status.retries == 20,
    },
    Blocker {
        name: "a key on hold",
        configure: |builder| {
            let retry = Retry::every(Duration::from_millis(1)).attempts(1, Exhausted::Hold);
            builder.handler(always_fail).retry(retry)
        },
        holds: |status| status.partitions.iter().any(|part| part.on_hold == 20),
    },
    Blocker {
        name: "an open circuit breaker",
        configure: |builder| {
            let circuit = Circuit::default()
                .at_least(5)
                .open_for(AN_HOUR)
                .up_to(AN_HOUR);
            let retry = Retry::every(Duration::from_millis(1));
            builder.handler(always_fail).retry(retry).circuit(circuit)
        },
        holds: |status| {
            let mut routes = status.routes.iter();
            routes.any(|route| route.circuit.is_some_and(|circuit| circuit.holds()))
        },
    },
    Blocker {
        name: "a rate limit",
        configure: |builder| builder.handler(|_: &Record| ()).rate(Rate::per_minute(1)),
        holds: |status| status.paced && status.completed > 0,
    },
    Blocker {
        name: "a batch that is not full",
        configure: |builder| {
            let builder = builder.batch_handler(|_: Vec<Record>| ());
            builder.batch_max(1_000).batch_wait(AN_HOUR)
        },
        holds: |status| status.buffered == 20,
    },
    Blocker {
        name: "rejected outputs",
        configure: |builder| builder.handler(copy_to_output).retry(Retry::every(AN_HOUR)),
        holds: |status| status.sends_failed >= 20,
    },
    Blocker {
        name: "rejected dead letters",
        configure: |builder| {
            let retry = Retry::every(Duration::from_millis(1)).attempts(1, Exhausted::DeadLetter);
            let letters = DeadLetters::headers("out");
            builder
                .handler(always_fail)
                .retry(retry)
                .dead_letters(letters)
        },
        holds: |status| status.dead_letters_waiting > 0,
    },
];

#[test]
fn stop_ignores_waiting_records() {
    for hold in &BLOCKERS {
        for mode in [
            CommitMode::Periodic(Duration::from_millis(100)),
            CommitMode::Transactional(Duration::from_millis(100)),
        ] {
            let world = World::of(1);
            world.broker.create_topic("out", 1).expect("a topic");
            world.produce(20, 20);
            let faults = [MockFault::TopicDenied; 1_000];
            world.broker.fail_requests(MockRequest::Produce, &faults);
            let run = world.start(|builder| (hold.configure)(builder.commit_mode(mode)));
            run.until_status(hold.name, hold.holds);
            // The waiting records are due in an hour at the earliest, so waiting for them would time the test out.
            run.engine.stop(AN_HOUR);
            let report = run.end().expect("a graceful shutdown");
            assert_eq!(report.left_running, 0, "{}, {mode:?}", hold.name);
            assert!(report.all_committed, "{}, {mode:?}", hold.name);
        }
    }
}

/// Regression test: the final commit's timeout must not be added to the stop's timeout.
#[test]
fn shutdown_meets_deadline_without_broker() {
    for drains in [false, true] {
        let world = World::filled(20);
        let run = world.start(|builder| {
            without_timeouts(builder)
                .commit_interval(AN_HOUR)
                .handler(|_: &Record| ())
        });
        run.until_done(20);
        world.broker.set_round_trip(1, AN_HOUR).expect("a broker");
        let within = Duration::from_secs(4);
        if drains {
            run.engine.drain(within);
        } else {
            run.engine.stop(within);
        }
        let report = run.end().expect("a requested stop");
        assert!(!report.all_committed);
    }
}
