//! The topics that are known to accept outputs. Only behind outputs to these does a key run ahead, so that a missing
//! topic or ACL repeats few calls.
//!
//! Workers check each output, so each thread caches the topics that it has found.

use std::cell::RefCell;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, PoisonError, RwLock};

use foldhash::HashSet;

/// The max number of topics in a thread's cache, which is searched linearly.
const MAX_CACHED_TOPICS: usize = 16;

thread_local! {
    /// A version, and some of its topics.
    static CACHE: RefCell<(u64, Vec<Arc<str>>)> = const { RefCell::new((0, Vec::new())) };
}

/// The topics that have acknowledged an output, and have not rejected one as a whole since.
#[derive(Debug)]
pub(crate) struct AcknowledgedTopics {
    /// Changes with each removal. It is unique in the process, since a thread may serve several engines.
    version: AtomicU64,
    topics: RwLock<HashSet<Arc<str>>>,
}

fn next_version() -> u64 {
    static NEXT: AtomicU64 = AtomicU64::new(1);
    NEXT.fetch_add(1, Ordering::Relaxed)
}

impl Default for AcknowledgedTopics {
    fn default() -> Self {
        Self {
            version: next_version().into(),
            topics: RwLock::default(),
        }
    }
}

impl AcknowledgedTopics {
    #[inline]
    pub(crate) fn contains(&self, topic: &str) -> bool {
        // Acquire: a thread that reads a version does not find the topic whose removal has made it.
        let version = self.version.load(Ordering::Acquire);
        let through_cache = |cache: &RefCell<(u64, Vec<Arc<str>>)>| {
            let (cached_version, cached) = &mut *cache.borrow_mut();
            if std::mem::replace(cached_version, version) != version {
                cached.clear();
            }
            if cached.iter().any(|known| **known == *topic) {
                return true;
            }
            let found = self.find(topic);
            let is_found = found.is_some();
            cached.extend(found.filter(|_| cached.len() < MAX_CACHED_TOPICS));
            is_found
        };
        CACHE.try_with(through_cache).unwrap_or(false)
    }

    fn find(&self, topic: &str) -> Option<Arc<str>> {
        let topics = self.topics.read().unwrap_or_else(PoisonError::into_inner);
        topics.get(topic).cloned()
    }

    pub(crate) fn insert(&self, topic: &str) {
        let mut topics = self.topics.write().unwrap_or_else(PoisonError::into_inner);
        topics.insert(topic.into());
    }

    pub(crate) fn remove(&self, topic: &str) {
        let mut topics = self.topics.write().unwrap_or_else(PoisonError::into_inner);
        if topics.remove(topic) {
            self.version.store(next_version(), Ordering::Release);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn cache_follows_removals_and_engines() {
        let (topics, other) = (AcknowledgedTopics::default(), AcknowledgedTopics::default());
        let names = Vec::from_iter((0..2 * MAX_CACHED_TOPICS).map(|number| number.to_string()));
        for name in &names {
            assert!(!topics.contains(name));
            topics.insert(name);
            assert!(topics.contains(name));
        }
        assert!(!other.contains("0") && topics.contains("0"));
        topics.remove("0");
        assert!(!topics.contains("0"));
        assert!(names[1..].iter().all(|name| topics.contains(name)));
    }
}
