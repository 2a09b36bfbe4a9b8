//! Accessors for a test's assertions. Records and states are read from the log, so they show only committed data.

use std::time::SystemTime;

use keyway::testing::AttemptOutcome;
use keyway::{Record, RecordId};

use super::{Harness, or_panic};
use crate::changelog::Entry;
use crate::fold::Restore;
use crate::message::{Message, is_causal_header};
use crate::state::State;
use crate::time::{from_unix_millis, scheduled_wake_time};
use crate::topic::{Codec, Emission, Topic};

/// Returns true for the causality and trace headers that the engine adds.
fn is_engine_header(header: &[u8]) -> bool {
    is_causal_header(header) || matches!(header, b"traceparent" | b"tracestate")
}

impl Harness {
    /// Returns the time on the test's clock, which a record gets as its timestamp.
    pub fn now(&self) -> SystemTime {
        from_unix_millis(self.cluster.wall_millis())
    }

    /// Returns a key's committed state; `None` if it has none. `key` is in its encoded form, such as `"ann"`.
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

    /// Returns all records of a topic in write order, to compare with those of [`Topic::send`]. Timestamps and
    /// causality and trace headers are omitted; [`messages`](Self::messages) has the timestamps.
    #[track_caller]
    pub fn emissions<K: Codec, V: Codec>(&self, topic: &Topic<K, V>) -> Vec<Emission> {
        let emission = |record: Record| {
            let headers = record.headers().into_iter().flatten();
            let own = headers.filter(|header| !is_engine_header(header.name_bytes()));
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
    /// When a record can't be decoded.
    #[track_caller]
    pub fn messages<K: Codec, V: Codec>(
        &self,
        topic: &Topic<K, V>,
    ) -> Vec<Message<K::Output, V::Output>> {
        let messages = self.records(topic.name).map(|record| topic.read(&record));
        or_panic(messages.collect())
    }

    /// Returns each failed attempt with its reason, stage by stage: errors and panics of the logic, and records that
    /// can't be decoded.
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
            .filter(|record| scheduled_wake_time(record).is_none())
    }
}
