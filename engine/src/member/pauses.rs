//! Partitions that the user has paused: all or some, also partitions that are not assigned yet.

use std::collections::HashSet;

use keyway_core::Timestamp;

use super::Member;
use crate::cluster::Cluster;
use crate::kafka::TopicPartition;

/// The partitions that a call names.
#[derive(Clone, Debug)]
pub(crate) enum Which {
    All,
    Some(Vec<TopicPartition>),
}

/// Partitions that are paused: none except some, or all except some.
#[derive(Debug, Default)]
pub(crate) struct Pauses {
    all: bool,
    except: HashSet<TopicPartition>,
}

impl Pauses {
    pub(super) fn pause(&mut self, which: &Which) {
        self.set(which, true);
    }

    pub(super) fn resume(&mut self, which: &Which) {
        self.set(which, false);
    }

    fn set(&mut self, which: &Which, paused: bool) {
        match which {
            Which::All => {
                *self = Self {
                    all: paused,
                    except: HashSet::new(),
                }
            }
            Which::Some(partitions) => {
                for partition in partitions {
                    match paused == self.all {
                        true => drop(self.except.remove(partition)),
                        false => drop(self.except.insert(partition.clone())),
                    }
                }
            }
        }
    }

    pub(super) fn contains(&self, partition: &TopicPartition) -> bool {
        self.all != self.except.contains(partition)
    }
}

impl<C: Cluster> Member<C> {
    /// Pauses and resumes assigned partitions as the user wants it. Those that are being prepared stay paused.
    pub(super) fn apply_pauses(&mut self, now: Timestamp) {
        let assigned: Vec<_> = self
            .slots
            .assigned()
            .filter(|(slot, _)| !self.state.preparations.contains_key(slot))
            .map(|(slot, name)| (slot, self.state.pauses.contains(name)))
            .collect();
        for (slot, is_paused) in assigned {
            match is_paused {
                true => self.core.pause_by_user(slot),
                false => self.core.resume_by_user(slot, now),
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_last_word_counts() {
        let [a, b] = [0, 1].map(|partition| TopicPartition::new("t", partition));
        let mut pauses = Pauses::default();
        let some = |partition: &TopicPartition| Which::Some(vec![partition.clone()]);
        pauses.pause(&some(&a));
        pauses.pause(&some(&a));
        assert!(pauses.contains(&a) && !pauses.contains(&b));
        pauses.resume(&some(&a));
        assert!(!pauses.contains(&a));
        pauses.pause(&Which::All);
        pauses.resume(&some(&a));
        assert!(!pauses.contains(&a) && pauses.contains(&b));
        pauses.pause(&some(&a));
        assert!(pauses.contains(&a));
        pauses.resume(&some(&b));
        pauses.resume(&Which::All);
        assert!(!pauses.contains(&a) && !pauses.contains(&b));
    }
}
