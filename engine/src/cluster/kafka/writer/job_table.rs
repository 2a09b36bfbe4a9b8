//! The writer's jobs, by a small key.
//!
//! Thousands are in flight, so they leave the cache. A `Slab` can't prefetch them, since it reads an entry to find its address.

use std::ops::{Index, IndexMut};

use super::job::ActiveJob;
use crate::cluster::jobs::writes::PREFETCH_DISTANCE;
use crate::kafka::prefetch_value;

#[derive(Default)]
pub(super) struct JobTable {
    slots: Vec<Option<ActiveJob>>,
    /// The keys of the empty slots.
    free: Vec<u32>,
}

impl JobTable {
    pub(super) fn len(&self) -> usize {
        self.slots.len() - self.free.len()
    }

    pub(super) fn is_empty(&self) -> bool {
        self.len() == 0
    }

    pub(super) fn iter(&self) -> impl Iterator<Item = &ActiveJob> {
        self.slots.iter().flatten()
    }

    #[inline]
    pub(super) fn prefetch(&self, key: u32) {
        self.slots.get(key as usize).map(prefetch_value);
    }

    #[inline]
    pub(super) fn insert(&mut self, job: ActiveJob) -> usize {
        let Some(key) = self.free.pop() else {
            self.slots.push(Some(job));
            return self.slots.len() - 1;
        };
        if let Some(ahead) = self.free.len().checked_sub(2 * PREFETCH_DISTANCE) {
            self.prefetch(self.free[ahead]);
        }
        self.slots[key as usize] = Some(job);
        key as usize
    }

    #[inline]
    pub(super) fn remove(&mut self, key: usize) -> Option<ActiveJob> {
        let job = self.slots[key].take()?;
        self.free.push(key as u32);
        Some(job)
    }
}

impl Index<usize> for JobTable {
    type Output = ActiveJob;

    #[inline]
    fn index(&self, key: usize) -> &ActiveJob {
        self.slots[key].as_ref().expect("a job outlives its key")
    }
}

impl IndexMut<usize> for JobTable {
    #[inline]
    fn index_mut(&mut self, key: usize) -> &mut ActiveJob {
        self.slots[key].as_mut().expect("a job outlives its key")
    }
}
