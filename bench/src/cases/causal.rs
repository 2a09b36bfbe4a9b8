//! The cases of causal delivery. The live saga is in [`crate::saga`].

use std::time::Duration;

use super::outputs::output_cases;
use super::{Case, Section, Setup};
use crate::contender::{Contender, Work};
use crate::topics::{CauseKind, Load};

pub(super) fn causal_case(name: &str, title: &str, causes: CauseKind, records: u64) -> Case {
    Case {
        name: name.to_owned(),
        title: title.to_owned(),
        section: Section::Causal,
        load: Load::TwoTopics { causes, records },
        work: Work::NoOp,
        at_once: None,
        round_trip: Duration::ZERO,
        setup: Setup::default(),
        contenders: vec![Contender::Key, Contender::Causal],
    }
}

/// Creates the case that shows what stamping costs a sender.
pub(super) fn stamping_case(records: u64) -> Case {
    let [even, ..] = output_cases(records);
    Case {
        name: "outputs-stamped".to_owned(),
        title: "10,000 keys, with and without stamps".to_owned(),
        contenders: vec![
            Contender::AtLeastOnce,
            Contender::StampOutputs,
            Contender::PerKey,
        ],
        ..even
    }
}

/// Creates the cases that count requests. They have their own rows, since the proxy slows a fast consumer down.
pub(super) fn coordinator_cases(records: u64) -> [Case; 4] {
    let counted = |name: &str, title: &str, load, work| Case {
        name: format!("coordinator-{name}"),
        title: title.to_owned(),
        section: Section::Coordinator,
        load,
        work,
        at_once: (work == Work::Uneven).then_some(12),
        round_trip: Duration::ZERO,
        setup: Setup::default(),
        contenders: vec![Contender::CausalPair],
    };
    let requests = |one_way| Load::Requests {
        one_way,
        records: records / 100,
    };
    let live = |is_stuck| Load::LiveCauses {
        is_stuck,
        records: u32::MAX.into(),
    };
    [
        counted(
            "chain",
            "a backlog of one-way chains with whole stamps, 24 at once",
            requests(true),
            Work::Uneven,
        ),
        counted(
            "saga",
            "a backlog of sagas with whole stamps, 24 at once",
            requests(false),
            Work::Uneven,
        ),
        counted(
            "stuck",
            "1,000 live records a second, of which half wait for a stuck cause",
            live(true),
            Work::Http(0),
        ),
        counted(
            "live",
            "1,000 live records a second in two topics that name each other",
            live(false),
            Work::Http(0),
        ),
    ]
}
