//! The cases with outputs: at least once, in transactions, and from stages.

use std::time::Duration;

use super::{Case, ClusterKind, FEW_KEYS, Section, Setup, keyed_load, with_separators};
use crate::contender::{Contender, Work};
use crate::output_latency;
use crate::topics::Load;

/// Creates a case for each shape of the keys.
pub(super) fn output_cases(records: u64) -> [Case; 3] {
    let shapes = [
        ("even", "10,000 keys", keyed_load(8, FEW_KEYS, records)),
        ("zipf", "10,000 Zipf keys", Load::Zipf { skew: 10, records }),
        ("16-keys", "16 keys", keyed_load(8, 16, records)),
    ];
    shapes.map(|(name, title, load)| Case {
        name: format!("outputs-{name}"),
        title: title.to_owned(),
        section: Section::AtLeastOnce,
        load,
        work: Work::NoOp,
        at_once: None,
        round_trip: Duration::ZERO,
        setup: Setup::default(),
        contenders: vec![Contender::OutputLoop, Contender::AtLeastOnce],
    })
}

/// Returns the same case with a round trip of 10 ms.
pub(super) fn distant(mut case: Case) -> Case {
    case.name += "-10ms-away";
    case.title += ", 10 ms round trip";
    case.round_trip = Duration::from_millis(10);
    case
}

/// Returns the same case on three brokers.
pub(super) fn replicated(mut case: Case) -> Case {
    case.name += "-3-replicas";
    case.title += ", three replicas";
    case.setup.cluster = ClusterKind::ThreeReplicas;
    case
}

/// Creates the cases that differ from `outputs-even` in their records, handler, brokers or topics.
pub(super) fn varied_output_cases(records: u64) -> [Case; 8] {
    let [even, ..] = output_cases(records);
    let varied = |name: &str, title: &str, setup| Case {
        name: format!("outputs-{name}"),
        title: title.to_owned(),
        setup,
        ..even.clone()
    };
    let tls = Setup {
        cluster: ClusterKind::Tls,
        ..Setup::default()
    };
    let large = |kilobytes: u64| Case {
        load: Load::Sized {
            bytes: kilobytes as usize * 1_000,
            records: records / 3 / kilobytes,
        },
        ..varied(
            &format!("{kilobytes}kb"),
            &format!("10,000 keys, records of {kilobytes} kB"),
            Setup::default(),
        )
    };
    let many_partitions = Setup {
        output_partitions: Some(48),
        ..Setup::default()
    };
    [
        Case {
            load: keyed_load(8, FEW_KEYS, records / 12),
            work: Work::Wait(Duration::from_millis(20)),
            at_once: Some(1_024),
            contenders: vec![
                Contender::KeyQueues,
                Contender::Sharded,
                Contender::AtLeastOnce,
                Contender::Transactional,
            ],
            ..varied(
                "after-wait",
                "a wait of 20 ms and then an output, 1,024 at once",
                Setup::default(),
            )
        },
        Case {
            load: Load::SmallBatches { records },
            ..varied(
                "small-batches",
                "10,000 keys, input in Java's batches of 16 KiB",
                Setup::default(),
            )
        },
        Case {
            round_trip: Duration::from_millis(10),
            ..varied(
                "48-partitions",
                "10,000 keys, 48 output partitions, 10 ms round trip",
                many_partitions,
            )
        },
        Case {
            work: Work::Headers,
            ..varied("headers", "10,000 keys, two headers", Setup::default())
        },
        large(10),
        large(200),
        Case {
            contenders: vec![Contender::OutputLoop, Contender::Command],
            ..varied("command", "10,000 keys, `--output`", Setup::default())
        },
        varied("tls", "10,000 keys, over TLS", tls),
    ]
}

/// Creates the case of `outputs-after-wait` at half of its full rate, which the timers set.
pub(super) fn output_latency_case() -> Case {
    let [after_wait, ..] = varied_output_cases(0);
    Case {
        name: "output-latency".to_owned(),
        title: format!("{}, 24,000 records a second", after_wait.title),
        section: Section::OutputLatency,
        load: Load::Live {
            records: 24_000 * output_latency::SECONDS,
        },
        contenders: vec![
            Contender::KeyQueues,
            Contender::AtLeastOnce,
            Contender::Transactional,
        ],
        ..after_wait
    }
}

/// Creates the cases with a steady flow of outputs, far below the full rate.
pub(super) fn produce_costs_cases() -> [Case; 2] {
    let [even, ..] = output_cases(0);
    let steady = |per_second: u64| Case {
        name: "output-requests".to_owned(),
        title: format!("{} records a second", with_separators(per_second)),
        section: Section::ProduceCosts,
        load: Load::Live {
            records: per_second * output_latency::SECONDS,
        },
        ..even.clone()
    };
    [steady(5_000), distant(steady(10_000))]
}

pub(super) fn exactly_once_case(records: u64) -> Case {
    Case {
        name: "exactly-once".to_owned(),
        title: "an output for each record, a transaction every 100 ms, 256 at once".to_owned(),
        section: Section::ExactlyOnce,
        load: keyed_load(8, FEW_KEYS, records),
        work: Work::NoOp,
        at_once: Some(256),
        round_trip: Duration::ZERO,
        setup: Setup::default(),
        contenders: vec![Contender::TransactionLoop, Contender::Transactional],
    }
}

/// Creates a case in which nothing fails and the handlers are the bottleneck, so that the buffers are full.
pub(super) fn backlog_case(records: u64) -> Case {
    Case {
        name: "exactly-once-backlog".to_owned(),
        title: "a healthy backlog: 3,000 random keys in 2 partitions, 20 µs for each record"
            .to_owned(),
        load: Load::RandomKeys { records },
        work: Work::Spin(Duration::from_micros(20)),
        at_once: None,
        ..exactly_once_case(records)
    }
}

/// Creates a case in which the size of a transaction limits the rate.
pub(super) fn distant_transactions_case(records: u64) -> Case {
    Case {
        name: "exactly-once-50ms".to_owned(),
        title: "an output for each record, 50 ms from the broker".to_owned(),
        round_trip: Duration::from_millis(50),
        ..exactly_once_case(records)
    }
}

pub(super) fn sustained_transactions_case(records: u64) -> Case {
    Case {
        name: "exactly-once-50ms-sustained".to_owned(),
        section: Section::SustainedExactlyOnce,
        ..distant_transactions_case(records)
    }
}

pub(super) fn transform_case(records: u64) -> Case {
    Case {
        name: "transform".to_owned(),
        title: "a transform of 1 kB of JSON".to_owned(),
        load: Load::Orders { records },
        work: Work::Transform,
        at_once: None,
        ..exactly_once_case(records)
    }
}

pub(super) fn filter_case(records: u64) -> Case {
    Case {
        name: "filter".to_owned(),
        title: "a filter that keeps 1 % of its records of 10 kB".to_owned(),
        load: Load::Sized {
            bytes: 10_000,
            records,
        },
        work: Work::Filter,
        ..transform_case(records)
    }
}

/// Creates a case with folds. The fold without outputs is only measured if no key repeats, since its changelog entries
/// are counted.
pub(super) fn fold_case(name: &str, keys: u64, records: u64) -> Case {
    let mut contenders = vec![Contender::Transactional, Contender::Fold];
    contenders.extend((keys == records).then_some(Contender::StateOnly));
    Case {
        name: name.to_owned(),
        title: format!("{} keys", with_separators(keys)),
        section: Section::Stages,
        load: keyed_load(8, keys, records),
        work: Work::NoOp,
        at_once: None,
        round_trip: Duration::ZERO,
        setup: Setup::default(),
        contenders,
    }
}

pub(super) fn restore_case(records: u64) -> Case {
    Case {
        name: "stages-restore".to_owned(),
        title: "a changelog with one entry for each key".to_owned(),
        section: Section::Stages,
        load: Load::Changelog { records },
        work: Work::NoOp,
        at_once: None,
        round_trip: Duration::ZERO,
        setup: Setup::default(),
        contenders: vec![Contender::Poll, Contender::Restore, Contender::Restart],
    }
}
