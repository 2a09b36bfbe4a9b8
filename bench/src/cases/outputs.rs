//! The cases with outputs: at least once, in transactions, and from stages.

use std::time::Duration;

use super::{Case, ClusterKind, FEW_KEYS, Section, Setup, keyed_load, with_separators};
use crate::contender::{Contender, Work};
use crate::output_latency;
use crate::topics::Load;

/// Creates a case for each shape of the keys, with this round trip.
pub(super) fn output_cases(millis: u64, records: u64) -> [Case; 3] {
    let (suffix, distance) = match millis {
        0 => (String::new(), String::new()),
        _ => (
            format!("-{millis}ms-away"),
            format!(", {millis} ms round trip"),
        ),
    };
    // About as many as these keys finish in ten seconds, if `records` is two million.
    let few = records / if millis == 0 { 50 } else { 250 };
    let zipf = |records| Load::Zipf { skew: 10, records };
    let shapes = [
        (
            "even",
            "10,000 keys",
            keyed_load(8, FEW_KEYS, records),
            None,
        ),
        ("zipf", "10,000 Zipf keys", zipf(records), Some(zipf(few))),
        (
            "16-keys",
            "16 keys",
            keyed_load(8, 16, records),
            Some(keyed_load(8, 16, few)),
        ),
    ];
    shapes.map(|(name, title, load, short_load)| Case {
        name: format!("outputs-{name}{suffix}"),
        title: format!("{title}{distance}"),
        section: Section::AtLeastOnce,
        load,
        work: Work::NoOp,
        at_once: None,
        round_trip: Duration::from_millis(millis),
        setup: Setup {
            short_load,
            ..Setup::default()
        },
        contenders: vec![
            Contender::OutputLoop,
            Contender::AtLeastOnce,
            Contender::NoLinger,
            Contender::Pipelined,
        ],
    })
}

/// Creates the cases that differ from `outputs-even` in their handler, brokers or topics.
pub(super) fn varied_output_cases(records: u64) -> [Case; 5] {
    let [mut even, ..] = output_cases(0, records);
    even.contenders.retain(|it| *it != Contender::NoLinger);
    let varied = |name: &str, title: &str, setup| Case {
        name: format!("outputs-{name}"),
        title: title.to_owned(),
        setup,
        ..even.clone()
    };
    let on = |cluster| Setup {
        cluster,
        ..Setup::default()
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
                Contender::Pipelined,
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
            contenders: vec![Contender::OutputLoop, Contender::Pipelined],
            ..varied(
                "48-partitions",
                "10,000 keys, 48 output partitions, 10 ms round trip",
                many_partitions,
            )
        },
        varied("tls", "10,000 keys, over TLS", on(ClusterKind::Tls)),
        varied(
            "3-replicas",
            "10,000 keys, three replicas",
            on(ClusterKind::ThreeReplicas),
        ),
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
            Contender::Pipelined,
            Contender::Transactional,
        ],
        ..after_wait
    }
}

pub(super) fn produce_costs_case() -> Case {
    let [even, ..] = output_cases(0, 0);
    Case {
        name: "output-requests".to_owned(),
        title: "5,000 records a second".to_owned(),
        section: Section::ProduceCosts,
        load: Load::Live {
            records: 5_000 * output_latency::SECONDS,
        },
        ..even
    }
}

pub(super) fn replicated_transactions_case(records: u64) -> Case {
    let mut case = exactly_once_case(records);
    case.name += "-3-replicas";
    case.title = "an output for each record, three replicas".to_owned();
    case.setup.cluster = ClusterKind::ThreeReplicas;
    case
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
        contenders: vec![
            Contender::TransactionLoop,
            Contender::Transactional,
            Contender::OverlapOffsets,
            Contender::LargeBudget,
        ],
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
