//! The topics that the member subscribes to, where some are given by patterns.
//!
//! ```text
//!   what there was is known --> look which topics there are --> subscribe to those that match --> the group shares out
//!                                       ^                                                               |
//!                                       '--- after each interval, and soon after each assignment, <-----'
//!                                            which may be due to a topic that another member has found
//! ```
//!
//! All members of a group look at the same moments by the clock on the wall. Otherwise the first to find a topic would
//! get all of it, and give partitions away for that, until the others know of it too.
//!
//! A topic that appears is a reason to subscribe anew. One that is gone is left out at that time, since librdkafka or
//! the broker lets its partitions go without a subscription, and a second rebalance would be for nothing. The newer
//! protocol has no rebalance for a subscription, but refuses all of one that names a topic which this member may not
//! see: there a missing topic is left out by itself. Under either protocol a topic is gone only after a while, as a
//! broker that has just started may not show all of them.

mod rhythm;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use keyway_core::Timestamp;

pub(crate) use self::rhythm::Rhythm;
use super::Member;
use crate::cluster::Cluster;
use crate::jobs::look::{FoundTopics, Look, Looked};
use crate::kafka::{ClientError, DeniedWhat};
use crate::runbook;
use crate::stop::StopReason;
use crate::subscription::{Match, Subscription};

/// The time from an assignment to the next look. When many members start at once, each makes a few looks, and not one
/// for every member.
const AFTER_ASSIGNMENT: Duration = Duration::from_secs(1);

/// The time from a look without an answer to the next one.
const WITHOUT_ANSWER: Duration = Duration::from_secs(1);

/// The longest time between two looks while no topic matches: somebody waits for one. Each look lists the whole
/// cluster.
const WHILE_NOTHING: Duration = Duration::from_secs(5);

/// The time for which a topic has to be missing to count as gone.
const GONE_AFTER: Duration = Duration::from_secs(10);

/// Most topics that a log line names.
const NAMED: usize = 10;

/// The member's subscription.
#[derive(Debug)]
pub(crate) struct Topics {
    wanted: Arc<Subscription>,
    /// The moments for looks; `None` if the user wants looks only after assignments.
    rhythm: Option<Rhythm>,
    /// The time since which the member may join, because the earlier topics and commits are known.
    may_join: Option<Timestamp>,
    /// The topics subscribed to; none before the member joins.
    subscribed: BTreeSet<Arc<str>>,
    /// Subscribed topics that brokers do not show, and since when.
    missed: BTreeMap<Arc<str>, Timestamp>,
    /// True where a subscription costs the group no rebalance: under the newer protocol.
    is_free: bool,
    /// The topics that each pattern matched at the last look.
    matched: Vec<Match>,
    look_at: Option<Timestamp>,
    /// True while a question for the cluster's topics has no answer.
    is_looking: bool,
}

impl Topics {
    pub(crate) fn new(wanted: Arc<Subscription>, rhythm: Option<Rhythm>, is_free: bool) -> Self {
        Self {
            wanted,
            rhythm,
            may_join: None,
            subscribed: BTreeSet::new(),
            missed: BTreeMap::new(),
            is_free,
            matched: Vec::new(),
            look_at: None,
            is_looking: false,
        }
    }

    pub(super) fn wanted(&self) -> &Arc<Subscription> {
        &self.wanted
    }

    /// Returns the topics that the user gave by name.
    pub(super) fn names(&self) -> &[Arc<str>] {
        self.wanted.names()
    }

    /// Returns true if an error only says that a topic can't be seen which just a pattern matches: nobody has asked for
    /// it.
    pub(super) fn lets_go(&self, error: &ClientError, is_assigned: bool) -> bool {
        let topic = match error {
            ClientError::Denied {
                what: DeniedWhat::MissingTopic(topic),
                ..
            } => topic,
            // An assigned topic exists, and this member may not read it.
            ClientError::Denied {
                what: DeniedWhat::Topic(topic),
                ..
            } if !is_assigned => topic,
            _ => return false,
        };
        !self.wanted.is_named(topic) && self.wanted.reads(topic)
    }

    pub(super) fn is_looking(&self) -> bool {
        self.is_looking
    }

    fn look_within(&mut self, wait: Duration, now: Timestamp) {
        let at = now.after(wait);
        self.look_at = Some(self.look_at.map_or(at, |before| before.min(at)));
    }

    /// Sets the time of the next look.
    fn looked(&mut self, has_answer: bool, now: Timestamp) {
        if !self.wanted.has_patterns() || self.may_join.is_none() {
            return;
        }
        let longest = match (has_answer, self.subscribed.is_empty()) {
            (false, _) => Some(WITHOUT_ANSWER),
            (true, true) => Some(WHILE_NOTHING),
            (true, false) => None,
        };
        let since_epoch = SystemTime::now().duration_since(UNIX_EPOCH);
        let since_epoch = since_epoch.unwrap_or_default();
        let next = self.rhythm.map(|rhythm| rhythm.until_next(since_epoch));
        let waits = next.into_iter().chain(longest);
        if let Some(wait) = waits.min() {
            self.look_within(wait, now);
        }
    }

    /// Looks soon after an assignment: it may be due to a topic that another member has found.
    pub(super) fn assigned(&mut self, now: Timestamp) {
        if self.wanted.has_patterns() {
            self.look_within(AFTER_ASSIGNMENT, now);
        }
    }

    /// Returns the topics to subscribe to, if that has to change.
    fn found(&mut self, matched: &[Match], now: Timestamp) -> Option<&BTreeSet<Arc<str>>> {
        let mut found: BTreeSet<_> = self.names().iter().cloned().collect();
        for matched in matched {
            if let Match::Topics(topics) = matched {
                found.extend(topics.iter().cloned());
            }
        }
        let is_new = !found.is_subset(&self.subscribed);
        self.missed.retain(|topic, _| !found.contains(topic));
        for topic in self.subscribed.difference(&found) {
            self.missed.entry(Arc::clone(topic)).or_insert(now);
        }
        let missed = self.missed.iter();
        let may_come_back = missed.filter(|(_, since)| now.since(**since) < GONE_AFTER);
        found.extend(may_come_back.map(|(topic, _)| Arc::clone(topic)));
        let is_worth_it = is_new || self.is_free && found != self.subscribed;
        if !is_worth_it {
            return None;
        }
        self.missed.retain(|topic, _| found.contains(topic));
        self.subscribed = found;
        Some(&self.subscribed)
    }
}

impl<C: Cluster> Member<C> {
    /// Joins the group, once there is a topic to read.
    pub(super) fn join(&mut self, now: Timestamp) {
        self.topics.may_join = Some(now);
        if self.topics.wanted.has_patterns() {
            // An earlier look may have missed topics that the first look of the restorer has seen.
            self.look_for_topics(now);
        } else {
            self.subscribe_to(&[], now);
        }
    }

    /// Asks for the cluster's topics, if a look is due.
    pub(super) fn look_when_due(&mut self, now: Timestamp) {
        if self.topics.look_at.is_some_and(|at| at <= now) && !self.topics.is_looking {
            self.look_for_topics(now);
        }
    }

    /// Asks for the cluster's topics. The answer serves everybody who wants to know them.
    pub(super) fn look_for_topics(&mut self, now: Timestamp) {
        self.topics.is_looking = true;
        self.topics.look_at = None;
        self.cluster.look(Look::Topics { asked_at: now });
    }

    pub(super) fn take_topics(&mut self, looked: Looked, now: Timestamp) {
        self.topics.is_looking = false;
        let has_answer = looked.found.is_some();
        if let Some(found) = looked.found {
            self.tell_of_matches(&found, now);
            for (pattern, matched) in self.topics.wanted.patterns().zip(&found.matched) {
                if matches!(matched, Match::Topics(_)) {
                    self.state.denials.seen(pattern);
                }
            }
            self.state.denials.answered(&found.topics);
            let may_join = self.topics.may_join;
            if may_join.is_some_and(|known_at| known_at <= looked.asked_at) {
                self.subscribe_to(&found.matched, now);
            }
            self.topics.matched = found.matched;
        }
        self.topics.looked(has_answer, now);
    }

    fn subscribe_to(&mut self, matched: &[Match], now: Timestamp) {
        if self.is_stopping() {
            return;
        }
        if self.state.progress.was_assigned() && !self.state.rebalancing.is_settled() {
            // A rebalance is under way. librdkafka ends the process if a member that was thrown out changes its
            // subscription on its way back (an assertion of `rd_kafka_cgrp_modify_subscription`).
            self.topics.look_within(WHILE_NOTHING, now);
            return;
        }
        let Some(topics) = self.topics.found(matched, now) else {
            if self.topics.is_free && !self.topics.missed.is_empty() {
                self.topics.look_within(GONE_AFTER, now);
            }
            return;
        };
        if let Err(error) = self.cluster.subscribe(topics) {
            self.stop_because(StopReason::Client(error), now);
        }
    }

    /// Logs what has changed in the topics that the patterns match.
    fn tell_of_matches(&mut self, found: &FoundTopics, now: Timestamp) {
        if self.topics.matched == found.matched {
            return;
        }
        let patterns = self.topics.wanted.patterns().zip(&found.matched);
        for (index, (pattern, matched)) in patterns.enumerate() {
            match matched {
                _ if self.topics.matched.get(index) == Some(matched) => {}
                Match::Topics(topics) => {
                    let first = topics.iter().take(NAMED).map(|topic| &**topic);
                    let mut names = first.collect::<Vec<_>>().join(", ");
                    if topics.len() > NAMED {
                        names.push_str(", ..");
                    }
                    tracing::info!(pattern, topics = topics.len(), %names, "a pattern matches these topics");
                    if let Some(advice) = self.topics.wanted.advice_on_rest(index, &found.topics) {
                        tracing::warn!(
                            pattern,
                            runbook = runbook::SETTINGS,
                            "the pattern leaves out some topics: {advice}"
                        );
                    }
                }
                Match::Nothing(advice) => {
                    let error = ClientError::nothing_matches(pattern, advice);
                    if self.state.denials.note(&error, None, now) {
                        tracing::warn!(
                            pattern,
                            runbook = runbook::SETTINGS,
                            "no topic matches the pattern: waiting for one. {advice}"
                        );
                    }
                }
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn topics(wanted: &[&str], is_free: bool) -> Topics {
        let wanted = Subscription::of(wanted.iter().copied()).expect("a subscription");
        Topics::new(Arc::new(wanted), None, is_free)
    }

    fn at(seconds: u64) -> Timestamp {
        Timestamp::from_nanos(seconds * 1_000_000_000)
    }

    fn found(topics: &mut Topics, there: &[&str], now: u64) -> Option<Vec<String>> {
        let there: Vec<_> = there.iter().map(|&topic| topic.to_owned()).collect();
        let matched = topics.wanted.matches(&there);
        let found = topics.found(&matched, at(now))?;
        Some(found.iter().map(|topic| topic.to_string()).collect())
    }

    #[test]
    fn only_a_topic_that_appears_is_subscribed_anew_and_what_is_gone_is_left_out_then() {
        let mut topics = topics(&["^t-.*"], false);
        assert_eq!(found(&mut topics, &["other"], 0), None, "it does not join");
        let first = found(&mut topics, &["t-2", "other", "t-1"], 1).expect("new ones");
        assert_eq!(first, ["t-1", "t-2"]);
        assert_eq!(found(&mut topics, &["t-1", "t-2"], 2), None);
        assert_eq!(found(&mut topics, &["t-1"], 3), None);
        assert_eq!(found(&mut topics, &[], 20), None);
        assert_eq!(found(&mut topics, &["t-2"], 21), None);
        let then = found(&mut topics, &["t-2", "t-3"], 40).expect("a new one");
        assert_eq!(then, ["t-2", "t-3"]);
    }

    /// Fails without the wait: the topic's partitions are then given up, and taken back at the next look.
    #[test]
    fn what_is_missed_for_a_moment_stays_when_something_new_appears() {
        let mut topics = topics(&["^t-.*"], false);
        found(&mut topics, &["t-1"], 0).expect("a new one");
        let then = found(&mut topics, &["t-2"], 1).expect("a new one");
        assert_eq!(then, ["t-1", "t-2"]);
    }

    /// The broker refuses all of a subscription that names a topic which this member may not see.
    #[test]
    fn where_it_costs_no_rebalance_what_is_gone_is_left_out_after_a_while() {
        let mut topics = topics(&["^t-.*"], true);
        found(&mut topics, &["t-1", "t-2"], 0).expect("new ones");
        assert_eq!(found(&mut topics, &["t-1"], 1), None);
        assert_eq!(found(&mut topics, &["t-1"], 10), None);
        let then = found(&mut topics, &["t-1"], 11).expect("it is gone");
        assert_eq!(then, ["t-1"]);
        assert_eq!(found(&mut topics, &["t-1"], 30), None);
    }

    #[test]
    fn a_topic_that_only_a_pattern_matches_may_go() {
        let topics = topics(&["t-1", "^t-.*"], false);
        for (topic, lets_go) in [("t-1", false), ("t-2", true), ("^t-.*", false)] {
            let error = ClientError::missing_topic(topic);
            assert_eq!(topics.lets_go(&error, false), lets_go, "{topic}");
        }
        assert!(!topics.lets_go(&ClientError::Closed, false));
    }
}
