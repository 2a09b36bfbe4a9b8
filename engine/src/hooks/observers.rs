//! Several observers as one.

use std::sync::Arc;

use super::Stored;
use crate::kafka::TopicPartition;
use crate::observer::Observer;
use crate::panics::guarded;
use crate::record::Record;

/// Returns an observer that calls these in their order; `None` without any.
pub(crate) fn joined(
    observers: impl IntoIterator<Item = Arc<dyn Observer>>,
) -> Option<Arc<dyn Observer>> {
    let mut all: Vec<_> = observers.into_iter().collect();
    match all.len() {
        0 | 1 => all.pop(),
        _ => Some(Arc::new(Joined(all))),
    }
}

struct Joined(Vec<Arc<dyn Observer>>);

/// Passes calls on to each observer, also after one of them has panicked.
macro_rules! to_each {
    ($($method:ident($($name:ident: $kind:ty),+);)+) => {$(
        fn $method(&self, $($name: $kind),+) {
            for observer in &self.0 {
                guarded(|| observer.$method($($name),+));
            }
        }
    )+};
}

#[deny(clippy::missing_trait_methods)]
impl Observer for Joined {
    /// Lets a panic through, which fails the attempt.
    fn started(&self, record: &Record) {
        self.0.iter().for_each(|observer| observer.started(record));
    }

    to_each! {
        done(record: &Record);
        skipped(record: &Record);
        dead(record: &Record);
        failed(record: &Record, error: &str);
        held(partition: &TopicPartition, offset: i64, key: Option<&[u8]>);
        released(partition: &TopicPartition, offset: i64, key: Option<&[u8]>);
        restored(partition: &TopicPartition, committed: Option<i64>);
        assigned(partition: &TopicPartition);
        revoked(partition: &TopicPartition);
        lost(partition: &TopicPartition);
        left(partition: &TopicPartition);
        committed(partition: &TopicPartition, offset: i64, metadata: &str);
        stored(commit: &Stored<'_>);
    }
}
