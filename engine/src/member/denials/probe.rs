//! Retries a denied access in the cases where nothing else would show that it has been granted.

use std::time::Duration;

use keyway_core::Timestamp;

use super::Denials;
use super::latched::Subject;
use crate::kafka::TopicPartition;
use crate::subscription::Pattern;

/// The time between two looks for a broker while none is up: as short as a person would look.
const LOOK_FOR_BROKERS: Duration = Duration::from_secs(1);

/// The time between two tries of anything else that was denied. People grant rights by hand, and one of the questions
/// lists the whole cluster.
const TRY_AGAIN: Duration = Duration::from_secs(5);

/// The attempts that show whether something works again.
#[derive(Debug, Default, PartialEq, Eq)]
pub(in crate::member) struct Probe {
    /// Ask any broker which topics there are.
    pub(in crate::member) look: bool,
    /// Fetch these partitions anew, so that they tell their end once more.
    pub(in crate::member) refetch: Vec<TopicPartition>,
    /// Resume these before that.
    pub(in crate::member) resume: Vec<TopicPartition>,
    /// Commit, even if nothing is new.
    pub(in crate::member) commit: bool,
}

impl Denials {
    /// Returns the attempts that are due. `is_own` returns true for partitions that are assigned to this member.
    pub(in crate::member) fn probe(
        &mut self,
        is_own: impl Fn(&TopicPartition) -> bool,
        now: Timestamp,
    ) -> Option<Probe> {
        let latched = |wanted: &Subject| self.latched.iter().any(|known| known.subject == *wanted);
        let of_brokers = latched(&Subject::Brokers);
        let wait = match of_brokers {
            true => LOOK_FOR_BROKERS,
            false => TRY_AGAIN,
        };
        if self.latched.is_empty() || now.since(self.probed_at) < wait {
            return None;
        }
        let mut probe = Probe {
            look: of_brokers,
            ..Probe::default()
        };
        // Without a broker nothing else can be answered.
        if !of_brokers {
            probe.commit = latched(&Subject::Group);
            for known in &self.latched {
                match &known.subject {
                    Subject::Partition(partition) if is_own(partition) => {
                        if known.unreadable().is_some() {
                            probe.resume.push(partition.clone());
                        }
                        probe.refetch.push(partition.clone());
                    }
                    // Looks for patterns have an interval of their own.
                    Subject::Topic(topic) => probe.look |= !Pattern::is_one(topic),
                    _ => {}
                }
            }
        }
        self.probed_at = now;
        Some(probe)
    }
}
