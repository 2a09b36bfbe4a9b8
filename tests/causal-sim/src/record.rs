//! The records of a run: the payload that the core sees, and the ground truth that only the oracle knows.

use std::sync::Arc;

use keyway_causal::{
    CarriesCauses, CausalClock, HEADER, HeaderValue, LINEAGE_HEADER, Lineage, LineageValue,
    find_value,
};

use crate::bits::BitSet;

/// The values of a record's causal headers.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Headers {
    pub(crate) stamp: Option<Arc<[u8]>>,
    pub(crate) lineage: Option<Arc<[u8]>>,
}

impl Headers {
    pub(crate) fn stamped(stamp: impl Into<Arc<[u8]>>) -> Self {
        Self {
            stamp: Some(stamp.into()),
            lineage: None,
        }
    }

    pub(crate) fn of(clock: &CausalClock) -> Self {
        let mut headers: Vec<(&str, Arc<[u8]>)> = Vec::new();
        clock.stamp_onto(&mut headers).expect("no reserved header");
        let mut values = headers.into_iter().map(|(_, value)| value);
        Self {
            stamp: values.next(),
            lineage: values.next(),
        }
    }

    pub(crate) fn iter(&self) -> impl Iterator<Item = (&'static str, Option<&[u8]>)> {
        let all = [
            (HEADER, self.stamp.as_deref()),
            (LINEAGE_HEADER, self.lineage.as_deref()),
        ];
        all.into_iter().filter(|(_, value)| value.is_some())
    }
}

/// The record that a handler receives.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Payload {
    /// The record's index in the run, for the oracle. The core never reads it.
    pub(crate) record: usize,
    pub(crate) headers: Headers,
    /// With `per_key`: what the outputs of its latest attempt descend from.
    pub(crate) past: Option<Box<Past>>,
}

/// The ancestors of an output, as its sender names them and as the oracle knows them.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Past {
    pub(crate) lineage: Lineage,
    pub(crate) ancestors: BitSet,
}

impl CarriesCauses for Payload {
    fn causes(&self) -> HeaderValue<'_> {
        find_value(self.headers.iter())
    }

    fn lineage(&self) -> LineageValue<'_> {
        Lineage::find_value(self.headers.iter())
    }
}

/// The records before a record, whatever its headers say.
#[derive(Clone, Debug, Default)]
pub(crate) struct TrueCauses {
    /// Those that it really depends on.
    pub(crate) ancestors: BitSet,
    /// Those that its sender had seen, which include the ancestors. Later stamps must cover them all.
    pub(crate) seen: BitSet,
}

impl TrueCauses {
    /// Returns the causes of a record that depends on all that its sender had seen.
    pub(crate) fn all_of(seen: &BitSet) -> Self {
        let mut causes = Self::default();
        causes.add_all_of(seen);
        causes
    }

    pub(crate) fn add_all_of(&mut self, seen: &BitSet) {
        self.ancestors.add_all(seen);
        self.seen.add_all(seen);
    }

    /// Adds an input record with its causes.
    pub(crate) fn add(&mut self, input: usize, causes: &Self) {
        self.ancestors.add_all(&causes.ancestors);
        self.ancestors.insert(input);
        self.seen.add_all(&causes.seen);
        self.seen.insert(input);
    }
}

/// A record as the oracle knows it.
#[derive(Clone, Debug)]
pub(crate) struct Record {
    /// The index of the record's partition in `Broker::channels`.
    pub(crate) chan: usize,
    pub(crate) offset: i64,
    pub(crate) lane: u64,
    pub(crate) headers: Headers,
    pub(crate) causes: TrueCauses,
    pub(crate) is_malformed: bool,
}
