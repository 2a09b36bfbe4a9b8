//! Fans calls out to several observers.

use std::sync::Arc;

use super::Stored;
use crate::api::observer::Observer;
use crate::api::record::Record;
use crate::base::panics::guarded;
use crate::kafka::TopicPartition;

/// Returns one observer that calls all `observers` in order; `None` if there are none.
pub(crate) fn combine_observers(
    observers: impl IntoIterator<Item = Arc<dyn Observer>>,
) -> Option<Arc<dyn Observer>> {
    let mut all: Vec<_> = observers.into_iter().collect();
    match all.len() {
        0 | 1 => all.pop(),
        _ => Some(Arc::new(FanOut(all))),
    }
}

struct FanOut(Vec<Arc<dyn Observer>>);

/// Passes calls on to each observer, also after one of them has panicked.
macro_rules! forward_to_all {
    ($($method:ident($($name:ident: $kind:ty),+);)+) => {$(
        fn $method(&self, $($name: $kind),+) {
            for observer in &self.0 {
                guarded(|| observer.$method($($name),+));
            }
        }
    )+};
}

#[deny(clippy::missing_trait_methods)]
impl Observer for FanOut {
    /// Propagates a panic, which fails the attempt.
    fn started(&self, record: &Record) {
        self.0.iter().for_each(|observer| observer.started(record));
    }

    forward_to_all! {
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
