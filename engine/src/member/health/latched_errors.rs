//! Errors that persist until an operator fixes something. Each is latched until the failed operation succeeds again.
//!
//! librdkafka reports such an error once, and never reports recovery. So each error is stored with its scope, and
//! cleared by a success in that scope:
//!
//! | scope of the error | cleared when |
//! |---|---|
//! | reading a partition | a record or the end of that partition is read |
//! | a subscribed topic | one of its partitions is assigned or read, or the cluster lists the topic |
//! | the group, the cluster | an assignment arrives, or a commit is stored |
//! | all brokers: they are down, or reject this client's authentication | any broker responds |
//!
//! A partition whose next records can't be decoded ([`unreadable`](crate::status::health::unreadable)) is treated like
//! one with a read authorization error, and clears in the same way.
//!
//! Where no such success would occur by itself, for example because an idle partition reports its end only once, the
//! member sends a [`Probe`]. An error for a partition that is no longer assigned is kept but not shown: librdkafka does
//! not report it again when the partition is reassigned.

mod probe;
mod scope;

use keyway_core::Timestamp;

pub(super) use self::probe::Probe;
use self::scope::{LatchedError, Scope};
use crate::api::subscription::nearest_topic;
use crate::kafka::{ClientError, TopicPartition};
use crate::status::health::NotReady;

/// The errors that are currently latched.
#[derive(Debug, Default)]
pub(super) struct LatchedErrors {
    errors: Vec<LatchedError>,
    probed_at: Timestamp,
}

impl LatchedErrors {
    pub(super) fn is_empty(&self) -> bool {
        self.errors.is_empty()
    }

    /// Latches a persistent error. Returns true if it is new, and false if it is already latched or is transient.
    pub(super) fn latch(
        &mut self,
        error: &ClientError,
        partition: Option<&TopicPartition>,
        now: Timestamp,
    ) -> bool {
        let Some(scope) = Scope::of(error, partition) else {
            return false;
        };
        if let Some(known) = self.errors.iter_mut().find(|known| known.scope == scope) {
            // An authentication failure is followed by "all brokers down", which is less informative.
            if !(known.error.is_denied() && error.is_all_brokers_down()) {
                known.error = error.clone();
            }
            return false;
        }
        if self.errors.is_empty() {
            // Delay the first probe: right now it would fail in the same way.
            self.probed_at = now;
        }
        self.errors.push(LatchedError {
            scope,
            error: error.clone(),
            since: now,
            similar_topic: None,
        });
        true
    }

    fn clear(&mut self, is_resolved: impl Fn(&Scope) -> bool) {
        self.errors.retain(|latched| {
            let resolved = is_resolved(&latched.scope);
            if resolved {
                tracing::info!(error = %latched.error, "an earlier Kafka client error has cleared");
            }
            !resolved
        });
    }

    /// Records that a record or the end of the partition was read.
    pub(super) fn on_read(&mut self, partition: &TopicPartition) {
        self.clear(|scope| match scope {
            Scope::Partition(denied) => denied == partition,
            Scope::Topic(topic) => **topic == *partition.topic,
            Scope::Group | Scope::Brokers => false,
        });
    }

    /// Records that a partition was unassigned. An authorization error moves to its topic, until the topic is visible.
    /// An error about unreadable records is dropped: the next owner shows it, and librdkafka reports it again if the
    /// partition is reassigned.
    pub(super) fn on_unassigned(&mut self, partition: &TopicPartition) {
        self.errors.retain(|known| {
            let unreadable = known.unreadable();
            unreadable.is_none_or(|(known, _)| known != partition)
        });
        let scope = Scope::Partition(partition.clone());
        let topic_scope = Scope::Topic(partition.topic.to_string());
        let find_error = |scope: &Scope| {
            let found = |known: &&LatchedError| known.scope == *scope;
            self.errors.iter().find(found)
        };
        if let (Some(denied), None) = (find_error(&scope), find_error(&topic_scope)) {
            self.errors.push(LatchedError {
                scope: topic_scope,
                error: denied.error.clone(),
                since: denied.since,
                similar_topic: None,
            });
        }
    }

    /// Records an assignment, which may be empty.
    pub(super) fn on_assignment(&mut self, partitions: &[TopicPartition]) {
        let is_assigned = |topic: &str| partitions.iter().any(|given| &*given.topic == topic);
        self.clear(|scope| match scope {
            Scope::Topic(topic) => is_assigned(topic),
            Scope::Group => true,
            Scope::Partition(_) | Scope::Brokers => false,
        });
    }

    /// Records that the coordinator has stored a commit.
    pub(super) fn on_commit_stored(&mut self) {
        self.clear(|scope| *scope == Scope::Group);
    }

    /// Records that the topic exists and is visible to this client.
    pub(super) fn on_topic_visible(&mut self, topic: &str) {
        if !self.is_empty() {
            self.clear(|scope| matches!(scope, Scope::Topic(denied) if denied == topic));
        }
    }

    /// Records that a broker has responded with this list of topics.
    pub(super) fn on_topic_list(&mut self, topics: &[String]) {
        self.clear(|scope| match scope {
            Scope::Topic(topic) => topics.contains(topic),
            Scope::Brokers => true,
            Scope::Partition(_) | Scope::Group => false,
        });
        for latched in &mut self.errors {
            if let Scope::Topic(missing) = &latched.scope {
                latched.similar_topic = nearest_topic(missing, topics).map(str::to_owned);
            }
        }
    }

    /// Returns the reasons for not being ready. `position` returns the next offset to be delivered of a partition, if
    /// it is assigned to this member.
    pub(super) fn reasons(
        &self,
        position: impl Fn(&TopicPartition) -> Option<i64>,
        now: Timestamp,
    ) -> Vec<NotReady> {
        let reason = |latched: &LatchedError| {
            let offset = match &latched.scope {
                Scope::Partition(partition) => position(partition)?,
                Scope::Topic(_) | Scope::Group | Scope::Brokers => 0,
            };
            let (mut error, lasting) = (latched.error.clone(), now.since(latched.since));
            if let Some(similar_topic) = &latched.similar_topic {
                error = error.with_suggested_topic(similar_topic);
            }
            Some(match latched.unreadable() {
                Some((partition, remedy)) => NotReady::Unreadable {
                    partition: partition.clone(),
                    offset,
                    error,
                    remedy,
                    lasting,
                },
                None if error.is_all_brokers_down() => NotReady::BrokersDown { lasting },
                None => NotReady::Denied { error, lasting },
            })
        };
        // An authorization error without a topic's name adds nothing to one that has it.
        let is_topic_named = self.errors.iter().any(|latched| {
            matches!(latched.scope, Scope::Topic(_)) && latched.error.unauthorized_topic().is_some()
        });
        self.errors
            .iter()
            .filter(|latched| !is_topic_named || latched.error.unauthorized_topic() != Some(""))
            .filter_map(reason)
            .collect()
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;
    use crate::kafka::{DeniedWhat, ErrorCode};

    fn code() -> ErrorCode {
        ErrorCode {
            number: 29,
            name: "TOPIC_AUTHORIZATION_FAILED".to_owned(),
        }
    }

    fn denied(what: DeniedWhat) -> ClientError {
        ClientError::Denied {
            what,
            code: code(),
            text: String::new(),
        }
    }

    fn topic(name: &str) -> ClientError {
        denied(DeniedWhat::Topic(name.to_owned()))
    }

    fn all_down() -> ClientError {
        ClientError::Transient {
            code: ErrorCode {
                number: -187,
                name: "_ALL_BROKERS_DOWN".to_owned(),
            },
            text: String::new(),
        }
    }

    fn at(seconds: u64) -> Timestamp {
        Timestamp::from_nanos(seconds * 1_000_000_000)
    }

    fn tp(topic: &str, partition: i32) -> TopicPartition {
        TopicPartition::new(topic, partition)
    }

    fn reasons(errors: &LatchedErrors) -> usize {
        errors.reasons(|_| Some(0), at(100)).len()
    }

    /// Unrelated events must not clear a partition's error: the number of not-ready reasons stays unchanged.
    #[test]
    fn partition_error_clears_only_on_read() {
        let mut errors = LatchedErrors::default();
        assert!(errors.latch(&topic("a"), Some(&tp("a", 0)), at(1)));
        assert!(errors.latch(&topic("a"), Some(&tp("a", 1)), at(1)));
        assert!(
            !errors.latch(&topic("a"), Some(&tp("a", 1)), at(2)),
            "already latched"
        );
        errors.on_read(&tp("b", 0));
        errors.on_commit_stored();
        errors.on_assignment(&[tp("a", 0), tp("a", 1)]);
        errors.on_topic_list(&["a".to_owned()]);
        assert_eq!(reasons(&errors), 2);
        errors.on_read(&tp("a", 1));
        assert_eq!(reasons(&errors), 1);
        errors.on_read(&tp("a", 0));
        assert!(errors.is_empty());
    }

    #[test]
    fn topic_error_clears_when_topic_is_visible() {
        let missing = |name: &str| denied(DeniedWhat::MissingTopic(name.to_owned()));
        let mut errors = LatchedErrors::default();
        for name in ["a", "b", "c"] {
            errors.latch(&missing(name), None, at(1));
        }
        errors.on_commit_stored();
        errors.on_topic_list(&["other".to_owned(), "a".to_owned()]);
        assert_eq!(reasons(&errors), 2);
        errors.on_assignment(&[tp("b", 3)]);
        assert_eq!(reasons(&errors), 1);
        errors.on_read(&tp("c", 0));
        assert!(errors.is_empty());
    }

    #[test]
    fn named_topic_replaces_unnamed() {
        let mut errors = LatchedErrors::default();
        for (name, expected) in [("", "to one of the topics:"), ("a", "to topic a:")] {
            errors.latch(&topic(name), None, at(1));
            let reasons = errors.reasons(|_| None, at(2));
            assert!(
                matches!(&reasons[..], [only] if only.to_string().contains(expected)),
                "{reasons:?}"
            );
        }
    }

    #[test]
    fn missing_topic_suggests_similar_name() {
        let mut errors = LatchedErrors::default();
        errors.latch(&ClientError::missing_topic("order"), None, at(1));
        errors.on_topic_list(&["payments".to_owned(), "orders".to_owned()]);
        let message = |errors: &LatchedErrors| errors.reasons(|_| None, at(2))[0].to_string();
        assert!(
            message(&errors).contains("is `orders` meant?"),
            "{}",
            message(&errors)
        );
        errors.on_topic_list(&["payments".to_owned()]);
        assert!(!message(&errors).contains("meant"), "{}", message(&errors));
    }

    #[test]
    fn group_error_clears_on_assignment_or_commit() {
        for clear in [
            LatchedErrors::on_commit_stored as fn(&mut LatchedErrors),
            |errors: &mut LatchedErrors| errors.on_assignment(&[]),
        ] {
            let mut errors = LatchedErrors::default();
            errors.latch(&denied(DeniedWhat::Group), None, at(1));
            errors.on_read(&tp("a", 0));
            errors.on_topic_list(&["a".to_owned()]);
            assert_eq!(reasons(&errors), 1);
            clear(&mut errors);
            assert!(errors.is_empty());
        }
    }

    #[test]
    fn broker_error_clears_only_on_metadata_response() {
        for error in [all_down(), denied(DeniedWhat::Authentication)] {
            let mut errors = LatchedErrors::default();
            errors.latch(&error, None, at(1));
            errors.on_read(&tp("a", 0));
            errors.on_commit_stored();
            assert_eq!(reasons(&errors), 1);
            errors.on_topic_list(&[]);
            assert!(errors.is_empty());
        }
    }

    #[test]
    fn probes_are_periodic() {
        let mut errors = LatchedErrors::default();
        assert_eq!(errors.probe(|_| true, at(9)), None);
        errors.latch(&topic("a"), Some(&tp("a", 0)), at(10));
        errors.latch(&topic("a"), Some(&tp("a", 1)), at(10));
        errors.latch(&denied(DeniedWhat::Group), None, at(10));
        assert_eq!(errors.probe(|_| true, at(11)), None);
        let is_assigned = |partition: &TopicPartition| partition.partition == 1;
        let probe = errors.probe(is_assigned, at(15)).expect("a probe is due");
        assert_eq!((probe.list_topics, probe.commit), (false, true));
        assert_eq!(probe.refetch, [tp("a", 1)]);
        assert_eq!(errors.probe(is_assigned, at(16)), None);
        errors.latch(&all_down(), None, at(16));
        let probe = errors
            .probe(is_assigned, at(17))
            .expect("broker probes are due sooner");
        assert_eq!(
            probe,
            Probe {
                list_topics: true,
                ..Probe::default()
            }
        );
    }

    #[test]
    fn unassigned_partition_error_moves_to_topic() {
        let mut errors = LatchedErrors::default();
        errors.latch(&topic("a"), Some(&tp("a", 0)), at(1));
        errors.on_unassigned(&tp("a", 0));
        errors.on_unassigned(&tp("a", 1));
        let elsewhere = |errors: &LatchedErrors| errors.reasons(|_| None, at(2)).len();
        assert_eq!(elsewhere(&errors), 1);
        errors.on_topic_visible("a");
        assert_eq!((elsewhere(&errors), reasons(&errors)), (0, 1));
        errors.on_read(&tp("a", 0));
        assert!(errors.is_empty());
    }

    /// Brokers that reject a password also count as down. The authentication error is shown, because that is what the
    /// operator has to fix.
    #[test]
    fn auth_error_outranks_all_brokers_down() {
        for sequence in [
            [denied(DeniedWhat::Authentication), all_down()],
            [all_down(), denied(DeniedWhat::Authentication)],
        ] {
            let mut errors = LatchedErrors::default();
            for error in &sequence {
                errors.latch(error, None, at(1));
            }
            let reasons = errors.reasons(|_| None, at(2));
            assert!(
                matches!(&reasons[..], [NotReady::Denied { .. }]),
                "{reasons:?}"
            );
        }
    }

    #[test]
    fn unreadable_error_clears_on_read_or_unassign() {
        let damaged = ClientError::Transient {
            code: ErrorCode {
                number: -198,
                name: "_BAD_COMPRESSION".to_owned(),
            },
            text: String::new(),
        };
        for clear in [
            LatchedErrors::on_read as fn(&mut LatchedErrors, &TopicPartition),
            LatchedErrors::on_unassigned,
        ] {
            let mut errors = LatchedErrors::default();
            assert!(errors.latch(&damaged, Some(&tp("a", 0)), at(1)));
            assert!(
                !errors.latch(&damaged, Some(&tp("a", 0)), at(2)),
                "already latched"
            );
            let probe = errors.probe(|_| true, at(6)).expect("a probe is due");
            assert_eq!(
                (probe.resume, probe.refetch),
                (vec![tp("a", 0)], vec![tp("a", 0)])
            );
            let reasons = |errors: &LatchedErrors| errors.reasons(|_| Some(7), at(3));
            assert!(
                matches!(&reasons(&errors)[..], [NotReady::Unreadable { partition, offset: 7, lasting, .. }]
                    if *partition == tp("a", 0) && *lasting == Duration::from_secs(2)),
                "{:?}",
                reasons(&errors)
            );
            clear(&mut errors, &tp("a", 0));
            assert!(errors.is_empty());
        }
        // Without a partition, the error concerns something else, such as a commit.
        assert!(!LatchedErrors::default().latch(&damaged, None, at(1)));
    }
}
