//! Input topics that are missing or lack the Read ACL. The coordinator rejects all offsets of a transaction for one such topic,
//! and does not name it. So its partitions are left out, with their outputs, until a query finds it readable.

use std::collections::{BTreeSet, HashMap};
use std::sync::Arc;
use std::time::{Duration, Instant};

use super::CHECK_INTERVAL;
use crate::base::runbook;
use crate::kafka::{ClientError, DeniedWhat, GroupClient};

/// The topics whose offsets the coordinator rejects.
#[derive(Debug, Default)]
pub(super) struct DeniedTopics {
    errors: HashMap<Arc<str>, ClientError>,
    checked_at: Option<Instant>,
}

impl DeniedTopics {
    pub(super) fn error_of(&self, topic: &str) -> Option<&ClientError> {
        self.errors.get(topic)
    }

    /// Returns the error that keeps each of these topics out of one transaction.
    ///
    /// With `are_dependent`, records may depend on those of other topics, and must not be committed without them. So all wait for
    /// an unreadable topic, whose records will run again.
    pub(super) fn errors_of<'t>(
        &self,
        topics: impl Iterator<Item = &'t Arc<str>>,
        are_dependent: bool,
    ) -> Vec<Option<&ClientError>> {
        let mut errors = Vec::from_iter(topics.map(|topic| self.error_of(topic)));
        let is_unreadable =
            |error: &&ClientError| matches!(error.denied_what(), Some(DeniedWhat::Topic(_)));
        if are_dependent && let Some(error) = errors.iter().flatten().copied().find(is_unreadable) {
            errors.fill(Some(error));
        }
        errors
    }

    /// Checks the denied topics again if that is due, and one of them is among `topics`.
    pub(super) fn recheck<'t>(
        &mut self,
        mut topics: impl Iterator<Item = &'t Arc<str>>,
        group: &GroupClient,
        timeout: Duration,
    ) {
        let is_due = |at: Instant| at.elapsed() >= CHECK_INTERVAL;
        if self.checked_at.is_some_and(is_due) && topics.any(|it| self.errors.contains_key(it)) {
            self.check(std::iter::empty(), group, timeout);
        }
    }

    /// Queries these topics, and those that are denied already.
    pub(super) fn check<'t>(
        &mut self,
        topics: impl Iterator<Item = &'t Arc<str>>,
        group: &GroupClient,
        timeout: Duration,
    ) {
        let known = std::mem::take(&mut self.errors);
        let topics = BTreeSet::from_iter(topics.cloned().chain(known.keys().cloned()));
        let names = Vec::from_iter(topics.iter().map(|topic| &**topic));
        // Without a response, assume that the topics are readable. If not, the coordinator rejects their offsets again.
        for (topic, rights) in group.rights_of_topics(&names, timeout).unwrap_or_default() {
            let error = match rights {
                Some(rights) if rights.read == Some(false) => {
                    ClientError::topic_unauthorized(&topic)
                }
                Some(_) => continue,
                None => ClientError::missing_topic(&topic),
            };
            if !known.contains_key(&*topic) {
                tracing::warn!(
                    topic,
                    %error,
                    runbook = runbook::COMMIT_DENIED,
                    "a topic's offsets are rejected: its records and their outputs are left out of transactions"
                );
            }
            self.errors.insert(topic.into(), error);
        }
        self.checked_at = (!self.errors.is_empty()).then(Instant::now);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn dependent_topics_wait_for_an_unreadable_one() {
        let topics = [Arc::from("open"), Arc::from("closed")];
        let error = ClientError::topic_unauthorized("closed");
        let mut denied = DeniedTopics::default();
        denied.errors.insert("closed".into(), error.clone());
        assert_eq!(denied.errors_of(topics.iter(), false), [None, Some(&error)]);
        assert_eq!(denied.errors_of(topics.iter(), true), [Some(&error); 2]);
        assert_eq!(denied.errors_of(topics[..1].iter(), true), [None]);
    }
}
