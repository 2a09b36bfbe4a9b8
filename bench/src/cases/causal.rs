//! The cases of causal delivery.

use std::time::Duration;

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

pub(super) fn two_members_case(records: u64) -> Case {
    Case {
        contenders: vec![
            Contender::Causal,
            Contender::CausalPair,
            Contender::Copartitioned,
            Contender::CopartitionedPair,
        ],
        ..causal_case(
            "causal-two-members",
            "the same causes, with one and two members",
            CauseKind::Recent,
            records,
        )
    }
}

/// Two members share `at_once` handlers.
pub(super) fn requests_case(shape: &str, steps: usize, at_once: u32, records: u64) -> Case {
    let records = records - records % steps as u64;
    Case {
        name: format!("{shape}-{at_once}"),
        title: format!("a {shape}, {at_once} at once"),
        section: Section::Sagas,
        load: Load::Requests { steps, records },
        work: Work::Uneven,
        at_once: Some(at_once / 2),
        round_trip: Duration::ZERO,
        setup: Setup::default(),
        contenders: vec![
            Contender::KeyPair,
            Contender::CausalPair,
            Contender::LineagePair,
        ],
    }
}

/// Creates the cases that count requests. They have their own rows, since the proxy slows a fast consumer down.
pub(super) fn coordinator_cases(records: u64) -> [Case; 5] {
    let counted = |name: &str, title: &str, case: Case| Case {
        name: format!("coordinator-{name}"),
        title: title.to_owned(),
        section: Section::Coordinator,
        contenders: vec![Contender::CausalPair],
        ..case
    };
    let live = |is_stuck| Case {
        load: Load::LiveCauses {
            is_stuck,
            records: u32::MAX.into(),
        },
        work: Work::Http(0),
        ..two_members_case(records)
    };
    [
        counted(
            "backlog",
            "a backlog of two topics that name each other",
            two_members_case(records / 2),
        ),
        counted(
            "chain",
            "a backlog of chains, 24 at once",
            requests_case("chain", 3, 24, records / 50),
        ),
        counted(
            "saga",
            "a backlog of sagas, 24 at once",
            requests_case("saga", 4, 24, records / 50),
        ),
        counted(
            "stuck",
            "1,000 live records a second, of which half wait for a stuck cause",
            live(true),
        ),
        counted(
            "live",
            "1,000 live records a second in two topics that name each other",
            live(false),
        ),
    ]
}
