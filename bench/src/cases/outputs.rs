//! The cases with outputs: at least once, in transactions, and from stages.

use std::time::Duration;

use super::{Case, FEW_KEYS, Section, keyed_load, with_separators};
use crate::contender::{Contender, Work};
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
    let shapes = [
        ("even", "10,000 keys", keyed_load(8, FEW_KEYS, records)),
        ("zipf", "10,000 Zipf keys", Load::Zipf { skew: 10, records }),
        ("16-keys", "16 keys", keyed_load(8, 16, records)),
    ];
    shapes.map(|(name, title, load)| Case {
        name: format!("outputs-{name}{suffix}"),
        title: format!("{title}{distance}"),
        section: Section::AtLeastOnce,
        load,
        work: Work::NoOp,
        at_once: None,
        round_trip: Duration::from_millis(millis),
        contenders: vec![
            Contender::OutputLoop,
            Contender::AtLeastOnce,
            Contender::Pipelined,
        ],
    })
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
        contenders: vec![Contender::Poll, Contender::Restore, Contender::Restart],
    }
}
