//! Records that crash the member or its dependency, and attempts that outlive an assignment.

mod attempts;
mod dependency;
mod member;
mod rider;

use keyway::offsets::{DEFAULT_MAX_WINDOW, Offset};
use keyway::testing::TestEngine;
use keyway::{Builder, DeadLetters, Exhausted, Retry, Rider};
use keyway_rider::ledger::Ledger;
use keyway_rider::{Sections, read};

use crate::world::{SECOND, base_builder};

const ATTEMPTS: u32 = 5;

fn with_dead_letters() -> Builder {
    base_builder()
        .retry(Retry::exponential(SECOND).attempts(ATTEMPTS, Exhausted::DeadLetter))
        .dead_letters(DeadLetters::headers("dead"))
}

/// Returns the values of all dead letters.
fn dead_values(engine: &TestEngine) -> Vec<String> {
    let values = engine.dead_letters().iter().flat_map(|its| &its.value);
    values
        .map(|value| String::from_utf8_lossy(value).into_owned())
        .collect()
}

/// Returns the whole rider of the first partition.
fn stored_rider(engine: &TestEngine) -> Rider {
    let commit = engine.committed("t", 0).expect("a commit");
    let offset = Offset::new(commit.offset).expect("an offset");
    read(offset, commit.metadata.as_bytes(), DEFAULT_MAX_WINDOW).rider
}

fn stored_ledger(engine: &TestEngine) -> Option<Ledger> {
    Ledger::decode(&Sections::decode(stored_rider(engine).bytes()?)?.ledger?)
}
