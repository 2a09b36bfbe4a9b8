//! An application that uses all hooks. A key's state is the list of its records' offsets, so it reveals a record that
//! is counted twice, too early or not at all. `tests/broker/hooks.rs` runs it on a real broker.
//!
//! | value | the record |
//! |---|---|
//! | `quiet` | changes the state |
//! | `loud` | also sends the state as an output |
//! | `huge` | sends an output that brokers reject |
//! | `bad` | is given up |
//! | `wary` | is given up if the state has a `huge` record, which no committed state does |

use std::collections::{BTreeMap, BTreeSet};
use std::ops::ControlFlow;
use std::sync::{Arc, Mutex, MutexGuard};

use keyway::hooks::{Completing, Preparation, Stored};
use keyway::{Builder, Failure, Observer, Outcome, Output, Reason, Record, TopicPartition};

/// More bytes than a broker accepts by default.
pub(crate) const HUGE: usize = 1_100_000;

pub(crate) type States = BTreeMap<Vec<u8>, Vec<i64>>;

#[derive(Clone)]
pub(crate) struct Ledger {
    changelog: TopicPartition,
    out: String,
    books: Arc<Mutex<LedgerState>>,
}

#[derive(Default)]
pub(crate) struct LedgerState {
    states: States,
    huge: BTreeSet<i64>,
    /// For each attempted transaction, the offsets of the records that it completes.
    pub(crate) tries: Vec<Vec<i64>>,
    /// The changelog's end offset after the last stored commit.
    pub(crate) checkpoint: Option<i64>,
}

impl Ledger {
    pub(crate) fn new(changelog: &str, out: &str) -> Self {
        Self {
            changelog: TopicPartition::new(changelog, 0),
            out: out.to_owned(),
            books: Arc::default(),
        }
    }

    pub(crate) fn books(&self) -> MutexGuard<'_, LedgerState> {
        self.books.lock().expect("no panic")
    }

    pub(crate) fn install(&self, builder: Builder) -> Builder {
        let [loading, handling, writing] = [(); 3].map(|()| self.clone());
        builder
            .prepare(move |_, preparation| {
                let ledger = loading.clone();
                preparation.spawn(move |preparation| ledger.load(preparation));
            })
            .handler(move |record: &Record| handling.handle(record))
            .commit_outputs(move |completing| {
                writing.write(completing);
                Ok(())
            })
            .add_observer(self.clone())
    }

    fn load(&self, preparation: &Preparation) -> Result<(), Reason> {
        let mut states = States::new();
        let read = preparation.read(&self.changelog, 0, |entry| {
            states.extend([state(entry.key(), entry.value())]);
            ControlFlow::Continue(())
        });
        read.map_err(Reason::of)?;
        for (key, offsets) in &states {
            let is_complete = |offset: &i64| preparation.is_complete_for(*offset, Some(key));
            assert!(offsets.iter().all(is_complete));
        }
        self.books().states = states;
        Ok(())
    }

    pub(crate) fn handle(&self, record: &Record) -> Outcome {
        let LedgerState { states, huge, .. } = &mut *self.books();
        let state = states
            .entry(record.key().expect("a key").to_vec())
            .or_default();
        state.retain(|offset| *offset < record.offset());
        state.push(record.offset());
        let output = Output::to(self.out.as_str()).key_of(record);
        match record.value().expect("a value") {
            b"loud" => output.value(bytes(state, record.offset())).into(),
            b"huge" => {
                huge.insert(record.offset());
                output.value(vec![0; HUGE]).into()
            }
            b"bad" => Outcome::Failed(Failure::give_up("bad")),
            b"wary" if state.iter().any(|offset| huge.contains(offset)) => {
                Outcome::Failed(Failure::give_up("wary"))
            }
            _ => Outcome::Done,
        }
    }

    fn write(&self, completing: &Completing<'_>) {
        let mut books = self.books();
        books
            .tries
            .push(completing.done().map(|record| record.offset()).collect());
        let mut seen = BTreeSet::new();
        for record in completing
            .done()
            .rev()
            .filter(|record| seen.insert(record.key()))
        {
            assert!(completing.is_complete_for(record.offset(), record.key()));
            let key = record.key().expect("a key");
            let entry = Output::to(Arc::clone(&self.changelog.topic)).key(key);
            record.send(entry.value(bytes(&books.states[key], record.offset())));
        }
    }
}

impl Observer for Ledger {
    fn failed(&self, record: &Record, _: &str) {
        if let Some(state) = self.books().states.get_mut(record.key().expect("a key")) {
            state.retain(|offset| *offset < record.offset());
        }
    }

    fn stored(&self, commit: &Stored<'_>) {
        let mut books = self.books();
        books.checkpoint = commit.output_end(&self.changelog).or(books.checkpoint);
    }
}

fn bytes(state: &[i64], up_to: i64) -> Vec<u8> {
    let offsets = state.iter().filter(|offset| **offset <= up_to);
    offsets.flat_map(|offset| offset.to_be_bytes()).collect()
}

/// Decodes a changelog entry or an output into its key and its list of offsets.
pub(crate) fn state(key: Option<&[u8]>, value: Option<&[u8]>) -> (Vec<u8>, Vec<i64>) {
    let numbers = value.expect("a value").chunks(8);
    let offsets = numbers.map(|number| i64::from_be_bytes(number.try_into().expect("8 bytes")));
    (key.expect("a key").to_vec(), offsets.collect())
}

/// Returns the expected state of each key after applying the complete records among `records`.
pub(crate) fn replay(records: &[(String, &str)], is_complete: impl Fn(i64) -> bool) -> States {
    let mut states = States::new();
    for (offset, (key, value)) in (0..).zip(records) {
        if is_complete(offset) && !["huge", "bad"].contains(value) {
            states.entry(key.clone().into()).or_default().push(offset);
        }
    }
    states
}
