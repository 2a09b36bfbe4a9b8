//! Two engines in one process, whose metrics are distinguished by a label.
//!
//! Needs the wall clock: each of an engine's real threads must carry the label.

use keyway::{BuildError, Record, metrics};
use keyway_tests::{count, telemetry, wait};

use crate::world::{WAIT_TIMEOUT, World};

/// Regression test: without the labels, both engines would share one series, showing whichever engine wrote last.
#[test]
fn each_engine_has_its_own_series() {
    telemetry::keep();
    let start = |partitions: u32, name: &str| {
        let world = World::of(partitions);
        world.produce(20, 20);
        let run = world.start(|builder| {
            builder
                .metric_label("engine", name)
                .handler(|_: &Record| ())
        });
        (world, run)
    };
    let (_few, first) = start(2, "first of two");
    let (_many, second) = start(3, "second of two");
    for (name, partitions) in [("first of two", 2.0), ("second of two", 3.0)] {
        wait::until("the partition gauge", WAIT_TIMEOUT, || {
            let shown = telemetry::gauge(metrics::PARTITIONS_ASSIGNED, name);
            (shown == Some(partitions)).then_some(())
        });
        wait::until("the record counter and the lag gauge", WAIT_TIMEOUT, || {
            let lag = telemetry::gauge(metrics::LAG, &format!("t,1,{name}"));
            let done = telemetry::counted(metrics::RECORDS_COMPLETED, name);
            (count::exactly(done, 20) && lag == Some(0.0)).then_some(())
        });
    }
    first.stop();
    second.stop();
}

/// The metrics that the commit thread and the restore thread record have the label too.
#[test]
fn all_engine_threads_use_the_label() {
    telemetry::keep();
    let world = World::filled(5);
    world.commit_as_non_member("g", 0, 2, "no map of ours");
    let run = world.start(|builder| {
        builder
            .metric_label("engine", "labelled")
            .commit_mode(keyway::CommitMode::Transactional(
                std::time::Duration::from_millis(100),
            ))
            .bad_metadata(keyway::BadMetadata::Ignore)
            .handler(|_: &Record| ())
    });
    run.until_done(3);
    wait::until("a transaction", WAIT_TIMEOUT, || {
        (telemetry::counted(metrics::TRANSACTIONS, "committed,labelled") > 0).then_some(())
    });
    let discarded = ["bad_text", "unknown_magic"].map(|reason| {
        telemetry::counted(metrics::METADATA_DISCARDED, &format!("{reason},labelled"))
    });
    assert_eq!(discarded.iter().sum::<u64>(), 1);
    run.stop();
}

#[test]
fn equal_labels_get_a_warning() {
    telemetry::keep();
    let world = World::of(1);
    let start = |name: &str| {
        world.start(|builder| builder.metric_label("twin", name).handler(|_: &Record| ()))
    };
    let warnings = || telemetry::logged(&["WARN", "metric_label", "twin"]).len();
    start("ann").stop();
    let _distinct = ["ann", "bob"].map(start);
    assert_eq!(warnings(), 0);
    let _second = start("ann");
    assert_eq!(warnings(), 1);
}

#[test]
fn ended_engine_holds_nothing() {
    telemetry::keep();
    for (name, is_abandoned) in [("stopped", false), ("abandoned", true)] {
        let world = World::filled(5);
        let run = world.start(|builder| {
            let builder = builder.metric_label("engine", name);
            builder.handler(|_: &Record| Err::<(), _>("not yet"))
        });
        let gauges = || {
            [
                metrics::PARTITIONS_ASSIGNED,
                metrics::RECORDS_BUFFERED,
                metrics::LAG_TOTAL,
            ]
            .map(|gauge| telemetry::gauge(gauge, name))
        };
        wait::until("the gauges", WAIT_TIMEOUT, || {
            (gauges() == [1.0, 5.0, 5.0].map(Some)).then_some(())
        });
        if is_abandoned {
            run.engine.abandon();
        } else {
            run.engine.stop(WAIT_TIMEOUT);
        }
        assert_eq!(run.end().is_err(), is_abandoned);
        assert_eq!(gauges(), [Some(0.0); 3], "{name}");
        assert_eq!(telemetry::gauge(metrics::READY, name), Some(0.0));
        assert!(telemetry::gauge(metrics::START_TIME, name) > Some(0.0));
    }
}

#[test]
fn reserved_label_names_are_rejected() {
    let world = World::of(1);
    let build = |name: &str| {
        let builder = world.builder().handler(|_: &Record| ());
        builder.metric_label(name, "v").build().err()
    };
    for name in ["topic", "partition", "reason", "le", ""] {
        let error = build(name);
        assert!(
            matches!(
                error,
                Some(BuildError::OutOfRange {
                    setting: "metric_label",
                    ..
                })
            ),
            "{name}: {error:?}"
        );
    }
    assert_eq!(build("service"), None);
}
