//! The records whose last call got no response from the service. One of them may have crashed it, so they are never resent
//! within an attempt: the engine has to see each crash to find the record that causes them.

use std::sync::{Mutex, MutexGuard, PoisonError};

use keyway::Record;

use crate::handlers::record_map::{RecordId, RecordMap};

#[derive(Debug, Default)]
pub(super) struct Unanswered(Mutex<RecordMap<()>>);

impl Unanswered {
    /// Removes these records. Returns true if one of them was there.
    pub(super) fn take(&self, records: &[Record]) -> bool {
        let mut map = self.map();
        let found = records
            .iter()
            .filter_map(|record| map.remove(RecordId::of(record)));
        found.count() > 0
    }

    pub(super) fn add(&self, records: &[Record]) {
        let mut map = self.map();
        for record in records {
            map.insert(RecordId::of(record), ());
        }
    }

    fn map(&self) -> MutexGuard<'_, RecordMap<()>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
