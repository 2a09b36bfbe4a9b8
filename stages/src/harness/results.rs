//! The results that a test looks at. Records and states are read from the log, so they are what is committed.

use std::time::SystemTime;

use keyway::causality::RESERVED_PREFIX;
use keyway::testing::AttemptOutcome;
use keyway::{Record, RecordId};

use super::{Harness, or_panic};
use crate::changelog::Entry;
use crate::fold::Restore;
use crate::message::Message;
use crate::state::State;
use crate::time::{time_of, wake_of};
use crate::topic::{Codec, Emission, Topic};

/// Returns true for the headers of causes and of traces.
fn is_of_the_engine(header: &[u8]) -> bool {
    header.starts_with(RESERVED_PREFIX.as_bytes())
        || matches!(header, b"traceparent" | b"tracestate")
}

impl Harness {
    /// Returns the time on the test's clock, which a record gets as its timestamp.
    pub fn now(&self) -> SystemTime {
        time_of(self.cluster.wall_millis())
    }

    /// Returns a key's committed state; `None` if it has none. `key` is given as its codec writes it, such as `"ann"`.
    ///
    /// # Panics
    /// When the state can't be read.
    #[track_caller]
    pub fn state<C: Codec>(&self, state: &State<C>, key: impl AsRef<[u8]>) -> Option<C::Output> {
        let latest = self
            .records(state.name)
            .rfind(|record| record.key() == Some(key.as_ref()))?;
        let entry = or_panic(Entry::read(latest.value()?));
        Some(or_panic(state.read(&entry)))
    }

    /// Returns all records of a topic in the order written, to compare with those of [`Topic::send`]. Their times, causes
    /// and traces are left out; [`messages`](Self::messages) has the times.
    #[track_caller]
    pub fn emissions<K: Codec, V: Codec>(&self, topic: &Topic<K, V>) -> Vec<Emission> {
        let emission = |record: Record| {
            let headers = record.headers().into_iter().flatten();
            let own = headers.filter(|header| !is_of_the_engine(header.name_bytes()));
            Emission {
                topic: topic.name,
                encoded: Ok((record.key().map(Vec::from), record.value().map(Vec::from))),
                headers: own
                    .map(|header| (header.name_bytes().into(), header.value().map(Vec::from)))
                    .collect(),
                timestamp: None,
            }
        };
        self.records(topic.name).map(emission).collect()
    }

    /// Returns all records of a topic in the order written, as a stage would get them.
    ///
    /// # Panics
    /// When one can't be decoded.
    #[track_caller]
    pub fn messages<K: Codec, V: Codec>(
        &self,
        topic: &Topic<K, V>,
    ) -> Vec<Message<K::Output, V::Output>> {
        let messages = self.records(topic.name).map(|record| topic.read(&record));
        or_panic(messages.collect())
    }

    /// Returns each failed attempt with its reason, stage by stage: errors and panics of the logic, and records that can't be
    /// decoded.
    pub fn failures(&self) -> Vec<(RecordId, String)> {
        let outcomes = self.engines().flat_map(|(_, engine)| engine.outcomes());
        let failed = outcomes.filter_map(|(record, outcome)| match outcome {
            AttemptOutcome::Failed(reason) => Some((record, reason)),
            _ => None,
        });
        failed.collect()
    }

    /// Returns the latest restore of each partition of each fold.
    pub fn restores(&self) -> Vec<Restore> {
        self.stages
            .iter()
            .flat_map(|wiring| wiring.restores())
            .collect()
    }

    #[track_caller]
    fn records(&self, declared: &str) -> impl DoubleEndedIterator<Item = Record> {
        let records = self.cluster.records(&self.topic(declared));
        records
            .into_iter()
            .filter(|record| wake_of(record).is_none())
    }
}
