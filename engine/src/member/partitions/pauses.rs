//! The partitions that the user has paused: all or specific ones, including partitions that are not assigned yet.

use std::collections::HashSet;

use crate::kafka::TopicPartition;

/// The partitions that a pause or resume call applies to.
#[derive(Clone, Debug)]
pub(crate) enum PauseTarget {
    All,
    Some(Vec<TopicPartition>),
}

/// The set of paused partitions, stored as "all" or "none" with exceptions.
#[derive(Debug, Default)]
pub(super) struct Pauses {
    is_all_paused: bool,
    exceptions: HashSet<TopicPartition>,
}

impl Pauses {
    pub(super) fn set(&mut self, target: &PauseTarget, paused: bool) {
        match target {
            PauseTarget::All => {
                *self = Self {
                    is_all_paused: paused,
                    exceptions: HashSet::new(),
                }
            }
            PauseTarget::Some(partitions) => {
                for partition in partitions {
                    if paused == self.is_all_paused {
                        self.exceptions.remove(partition);
                    } else {
                        self.exceptions.insert(partition.clone());
                    }
                }
            }
        }
    }

    pub(super) fn contains(&self, partition: &TopicPartition) -> bool {
        self.is_all_paused != self.exceptions.contains(partition)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn latest_pause_or_resume_wins() {
        let [a, b] = [0, 1].map(|partition| TopicPartition::new("t", partition));
        let mut pauses = Pauses::default();
        let some = |partition: &TopicPartition| PauseTarget::Some(vec![partition.clone()]);
        pauses.set(&some(&a), true);
        pauses.set(&some(&a), true);
        assert!(pauses.contains(&a) && !pauses.contains(&b));
        pauses.set(&some(&a), false);
        assert!(!pauses.contains(&a));
        pauses.set(&PauseTarget::All, true);
        pauses.set(&some(&a), false);
        assert!(!pauses.contains(&a) && pauses.contains(&b));
        pauses.set(&some(&a), true);
        assert!(pauses.contains(&a));
        pauses.set(&some(&b), false);
        pauses.set(&PauseTarget::All, false);
        assert!(!pauses.contains(&a) && !pauses.contains(&b));
    }
}
