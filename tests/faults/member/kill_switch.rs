//! Kills the process in the middle of a backlog, with some of its work committed and some not.
//!
//! The kill happens on a worker's thread, at an exact record. A thread that polls the status would come too late on a
//! fast machine, where the whole backlog fits into a few commit intervals.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};

use keyway::{Observer, Record, TopicPartition};
use keyway_tests::wait;

use crate::{MAX_LIFETIME, crash};

/// Kills the process when one of its engines has started a number of records.
pub(crate) struct KillSwitch {
    kill_after: Option<u64>,
    engines_without_commit: AtomicU64,
}

impl KillSwitch {
    pub(crate) fn new(kill_after: Option<u64>) -> Arc<Self> {
        Arc::new(Self {
            kill_after,
            engines_without_commit: AtomicU64::new(0),
        })
    }

    /// Returns the observer for one more engine. Create all of them before any engine starts.
    pub(crate) fn observer(self: &Arc<Self>) -> EngineProgress {
        self.engines_without_commit.fetch_add(1, Ordering::SeqCst);
        EngineProgress {
            switch: Arc::clone(self),
            started: Arc::default(),
            has_completed: Arc::default(),
            has_committed: Arc::default(),
        }
    }
}

#[derive(Clone)]
pub(crate) struct EngineProgress {
    switch: Arc<KillSwitch>,
    started: Arc<AtomicU64>,
    has_completed: Arc<AtomicBool>,
    has_committed: Arc<AtomicBool>,
}

impl Observer for EngineProgress {
    fn started(&self, _: &Record) {
        let Some(kill_after) = self.switch.kill_after else {
            return;
        };
        let started = self.started.fetch_add(1, Ordering::SeqCst) + 1;
        if started > kill_after / 2 {
            wait::until("a commit of each engine", MAX_LIFETIME, || {
                (self.switch.engines_without_commit.load(Ordering::SeqCst) == 0).then_some(())
            });
        }
        if started >= kill_after {
            crash();
        }
    }

    fn done(&self, _: &Record) {
        self.has_completed.store(true, Ordering::SeqCst);
    }

    fn committed(&self, _: &TopicPartition, _: i64, _: &str) {
        if self.has_completed.load(Ordering::SeqCst)
            && !self.has_committed.swap(true, Ordering::SeqCst)
        {
            self.switch
                .engines_without_commit
                .fetch_sub(1, Ordering::SeqCst);
        }
    }
}
