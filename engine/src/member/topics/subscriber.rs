//! Maintains the subscription, including topics that are matched by patterns.
//!
//! ```text
//!   initial metadata --> list topics --> subscribe to the matches --> the group assigns partitions
//!                             ^                                                  |
//!                             '--- periodically, and soon after each assignment, <'
//!                                  which a topic found by another member may have caused
//! ```
//!
//! All members of a group refresh the topic list at the same wall-clock times. Otherwise the first member to find a
//! topic would get all its partitions, and give up others in exchange, until the other members find it too.
//!
//! A new topic triggers a resubscription. Under the classic protocol, so does any change of a partition count, in place
//! of librdkafka's periodic refresh: that would rejoin the group even during a revoke, whereas a resubscription waits
//! for the rebalance in progress. The first counts are read before the member joins, so no change goes unnoticed.
//!
//! Named topics need no schedule of their own. Their counts come with the topic ids, and a change triggers a refresh.
//!
//! A deleted topic leaves a classic subscription at once. The cooperative assignor returns unknown partitions to their
//! owner, so only unsubscribing revokes them, and only if librdkafka has not dropped the topic from its own list before.
//!
//! Under the consumer protocol the broker watches the counts, and a missing topic triggers a resubscription. That
//! protocol needs no rebalance for it, and rejects the whole subscription if it names a topic that this member is not
//! authorized to see. A topic leaves that subscription only after a grace period, because a broker that has just started
//! may not list all topics.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use keyway_core::Timestamp;

use super::topic_ids;
use crate::api::subscription::{Match, Subscription};
use crate::base::runbook;
use crate::cluster::Cluster;
use crate::cluster::jobs::topics::{FoundTopics, TopicIdsFetched, TopicQuery};
use crate::kafka::{ClientError, DeniedWhat};

/// The delay from an assignment to the next refresh. When many members start at once, each refreshes a few times,
/// instead of once per joining member.
const REFRESH_AFTER_ASSIGNMENT: Duration = Duration::from_secs(1);

/// The delay before a failed refresh is retried.
const RETRY_DELAY: Duration = Duration::from_secs(1);

/// The max interval between refreshes while no topic matches, since the user is waiting for one. Each refresh lists all
/// topics of the cluster.
const NO_MATCH_REFRESH_INTERVAL: Duration = Duration::from_secs(5);

/// How long a topic must be missing to count as deleted.
const MISSING_TOPIC_GRACE: Duration = Duration::from_secs(10);

/// The max number of topics that a log line lists.
const MAX_LOGGED_TOPICS: usize = 10;

/// The schedule for refreshing the topic list. It is the same for all members of a group, and offset between groups, so
/// that they don't all query the brokers at once.
#[derive(Clone, Copy, Debug)]
pub(crate) struct RefreshSchedule {
    interval: Duration,
    phase: Duration,
}

impl RefreshSchedule {
    pub(crate) fn new(group: &str, interval: Duration) -> Self {
        // FNV-1a gives the same hash in every process, regardless of the build.
        let hash = group.bytes().fold(0x811c_9dc5_u32, |hash, byte| {
            (hash ^ u32::from(byte)).wrapping_mul(0x0100_0193)
        });
        let phase = interval.mul_f64(f64::from(hash) / f64::from(u32::MAX));
        Self { interval, phase }
    }

    /// Returns the time from now until the next refresh.
    fn wait(self) -> Duration {
        self.until_next(
            SystemTime::now()
                .duration_since(UNIX_EPOCH)
                .unwrap_or_default(),
        )
    }

    /// Returns the time until the next refresh. `since_epoch` is the current Unix time.
    fn until_next(self, since_epoch: Duration) -> Duration {
        let interval = self.interval.as_nanos().max(1);
        let elapsed = (since_epoch + self.phase).as_nanos() % interval;
        Duration::from_nanos(u64::try_from(interval - elapsed).unwrap_or(u64::MAX))
    }
}

/// The member's subscription, and the state of its topic refreshes.
#[derive(Debug)]
pub(crate) struct Subscriber {
    subscription: Arc<Subscription>,
    /// The refresh schedule; `None` to refresh only after assignments.
    schedule: Option<RefreshSchedule>,
    /// Since when the member may join the group, because the initial metadata is known.
    joinable_since: Option<Timestamp>,
    /// The subscribed topics. Empty before the member joins.
    subscribed: BTreeSet<Arc<str>>,
    /// Subscribed topics that are missing from the topic list, and since when.
    missing_since: BTreeMap<Arc<str>, Timestamp>,
    /// The partition counts at the last subscription.
    partition_counts: BTreeMap<String, usize>,
    /// The partition counts as of the latest responses; `None` before the first.
    observed_counts: Option<BTreeMap<String, usize>>,
    /// The topics that had a partition count at an earlier subscription, and now have none. Only under the classic protocol.
    deleted: BTreeSet<String>,
    has_consumer_protocol: bool,
    /// True if the next refresh resubscribes even if nothing has changed.
    is_resubscription_forced: bool,
    /// The topics that each pattern matched at the last refresh.
    matched: Vec<Match>,
    next_refresh_at: Option<Timestamp>,
    /// True while a request for the topic list is in flight.
    is_refreshing: bool,
}

impl Subscriber {
    pub(super) fn new(
        subscription: Arc<Subscription>,
        schedule: Option<RefreshSchedule>,
        has_consumer_protocol: bool,
    ) -> Self {
        Self {
            subscription,
            schedule,
            joinable_since: None,
            subscribed: BTreeSet::new(),
            missing_since: BTreeMap::new(),
            partition_counts: BTreeMap::new(),
            observed_counts: None,
            deleted: BTreeSet::new(),
            has_consumer_protocol,
            is_resubscription_forced: false,
            matched: Vec::new(),
            next_refresh_at: None,
            is_refreshing: false,
        }
    }

    pub(crate) fn subscription(&self) -> &Arc<Subscription> {
        &self.subscription
    }

    /// Returns the topics that the user subscribed to by name.
    pub(super) fn names(&self) -> &[Arc<str>] {
        self.subscription.names()
    }

    pub(crate) fn subscribed(&self) -> &BTreeSet<Arc<str>> {
        &self.subscribed
    }

    /// Makes the next refresh resubscribe, which starts a rebalance with fresh metadata.
    pub(super) fn force_resubscription(&mut self) {
        self.is_resubscription_forced = true;
    }

    /// Returns true if the error only means that a topic is no longer visible, and the user did not subscribe to it by
    /// name.
    pub(crate) fn is_pattern_topic_gone(&self, error: &ClientError, is_assigned: bool) -> bool {
        let topic = match error {
            ClientError::Denied {
                what: DeniedWhat::MissingTopic(topic),
                ..
            } => topic,
            // If the topic is assigned, it exists, and this is a real authorization error.
            ClientError::Denied {
                what: DeniedWhat::Topic(topic),
                ..
            } if !is_assigned => topic,
            _ => return false,
        };
        !self.subscription.is_named(topic) && self.subscription.reads(topic)
    }

    /// Returns true if the member has to watch the topics itself.
    pub(super) fn needs_refreshes(&self) -> bool {
        self.subscription.has_patterns() || !self.has_consumer_protocol
    }

    pub(super) fn is_refreshing(&self) -> bool {
        self.is_refreshing
    }

    fn refresh_within(&mut self, wait: Duration, now: Timestamp) {
        let at = now.after(wait);
        self.next_refresh_at = Some(
            self.next_refresh_at
                .map_or(at, |scheduled| scheduled.min(at)),
        );
    }

    /// Records that the initial metadata is known, so that the member may join the group.
    pub(super) fn allow_join(&mut self, now: Timestamp) {
        self.joinable_since = Some(now);
    }

    /// Returns true if the member was already allowed to join at this time.
    pub(super) fn could_join_at(&self, time: Timestamp) -> bool {
        self.joinable_since.is_some_and(|since| since <= time)
    }

    pub(super) fn is_refresh_due(&self, now: Timestamp) -> bool {
        self.next_refresh_at.is_some_and(|at| at <= now)
    }

    /// Requests the cluster's topic list. The response updates the subscription, and also shows whether persistent
    /// errors have cleared.
    pub(super) fn request_list(&mut self, cluster: &mut impl Cluster, now: Timestamp) {
        self.is_refreshing = true;
        self.next_refresh_at = None;
        cluster.topic_query(TopicQuery::Topics {
            subscribed: self.subscribed.iter().cloned().collect(),
            requested_at: now,
        });
    }

    /// Subscribes to the named and the matched topics, if the subscription has to change.
    pub(super) fn subscribe(
        &mut self,
        cluster: &mut impl Cluster,
        found: &FoundTopics,
        now: Timestamp,
    ) -> Result<(), ClientError> {
        if let Some(topics) = self.changed_subscription(found, now) {
            return cluster.subscribe(self.set_subscribed(topics, found));
        }
        if self.has_consumer_protocol && !self.missing_since.is_empty() {
            self.refresh_within(MISSING_TOPIC_GRACE, now);
        }
        Ok(())
    }

    /// Logs changes in the topics that the patterns match. `latch` records the error for a pattern without a match, and
    /// returns true if that error is new.
    pub(crate) fn log_matches(
        &self,
        found: &FoundTopics,
        mut latch: impl FnMut(&ClientError) -> bool,
    ) {
        if self.matched == found.matched {
            return;
        }
        let patterns = self.subscription.patterns().zip(&found.matched);
        for (index, (pattern, matched)) in patterns.enumerate() {
            match matched {
                _ if self.matched.get(index) == Some(matched) => {}
                Match::Topics(topics) => {
                    let first = topics.iter().take(MAX_LOGGED_TOPICS).map(|topic| &**topic);
                    let mut names = first.collect::<Vec<_>>().join(", ");
                    if topics.len() > MAX_LOGGED_TOPICS {
                        names.push_str(", ..");
                    }
                    tracing::info!(pattern, topics = topics.len(), %names, "a pattern matches these topics");
                    if let Some(advice) = self.subscription.partial_match_hint(index, &found.topics)
                    {
                        tracing::warn!(
                            pattern,
                            runbook = runbook::SETTINGS,
                            "the pattern excludes some topics: {advice}"
                        );
                    }
                }
                Match::Nothing(advice) => {
                    let error = ClientError::nothing_matches(pattern, advice);
                    if latch(&error) {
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

    /// Records the result of a refresh, which is `None` if it failed, and schedules the next one.
    pub(super) fn finish_refresh(&mut self, matched: Option<Vec<Match>>, now: Timestamp) {
        self.is_refreshing = false;
        let succeeded = matched.is_some();
        if let Some(matched) = matched {
            self.matched = matched;
        }
        if !self.needs_refreshes() || self.joinable_since.is_none() {
            return;
        }
        let max_wait = match (succeeded, self.subscribed.is_empty()) {
            (false, _) => Some(RETRY_DELAY),
            (true, true) => Some(NO_MATCH_REFRESH_INTERVAL),
            (true, false) => None,
        };
        let is_needed = |schedule: &RefreshSchedule| {
            self.subscription.has_patterns() || schedule.interval < topic_ids::REQUEST_INTERVAL
        };
        let next = self.schedule.filter(is_needed).map(RefreshSchedule::wait);
        let waits = next.into_iter().chain(max_wait);
        if let Some(wait) = waits.min() {
            self.refresh_within(wait, now);
        }
    }

    /// Records the partition counts of all topics. Returns true if they have changed.
    pub(super) fn observe_counts(&mut self, counts: BTreeMap<String, usize>) -> bool {
        let previous = self.observed_counts.replace(counts);
        previous.is_some() && previous != self.observed_counts
    }

    /// Records the partition counts that came with topic ids. If one has changed, schedules a refresh and returns true.
    pub(super) fn on_topic_ids(&mut self, response: &TopicIdsFetched, now: Timestamp) -> bool {
        let Some(ids) = &response.ids else {
            return false;
        };
        let mut counts = self.observed_counts.clone().unwrap_or_default();
        for (topic, _) in ids {
            counts.remove(topic);
        }
        counts.extend(response.partition_counts.clone());
        let has_changed = self.observe_counts(counts);
        if has_changed && !self.has_consumer_protocol {
            // Members notice the change at different times. Resubscribing together saves a rebalance for each.
            let together = RefreshSchedule {
                interval: topic_ids::REQUEST_INTERVAL,
                phase: Duration::ZERO,
            };
            self.refresh_within(together.wait(), now);
        }
        has_changed
    }

    /// Schedules a refresh soon after an assignment, which a new topic found by another member may have caused.
    pub(super) fn on_assigned(&mut self, now: Timestamp) {
        if self.subscription.has_patterns() {
            self.refresh_within(REFRESH_AFTER_ASSIGNMENT, now);
        }
    }

    /// Returns the topics to subscribe to, if the subscription has to change.
    fn changed_subscription(
        &mut self,
        found: &FoundTopics,
        now: Timestamp,
    ) -> Option<BTreeSet<Arc<str>>> {
        let mut topics: BTreeSet<_> = self.names().iter().cloned().collect();
        for matched in &found.matched {
            if let Match::Topics(matched) = matched {
                topics.extend(matched.iter().cloned());
            }
        }
        self.missing_since
            .retain(|topic, _| !topics.contains(topic));
        for topic in self.subscribed.difference(&topics) {
            self.missing_since.entry(Arc::clone(topic)).or_insert(now);
        }
        let missing_since = self.missing_since.iter();
        let within_grace =
            missing_since.filter(|(_, since)| now.since(**since) < MISSING_TOPIC_GRACE);
        topics.extend(within_grace.map(|(topic, _)| Arc::clone(topic)));
        if !self.has_consumer_protocol {
            self.remove_deleted(&mut topics, found, now);
        }
        let is_new = !topics.is_subset(&self.subscribed);
        let is_forced = std::mem::take(&mut self.is_resubscription_forced);
        let has_changed = if self.has_consumer_protocol {
            topics != self.subscribed
        } else {
            // librdkafka rejects an empty subscription.
            !topics.is_empty() && (is_forced || found.partition_counts != self.partition_counts)
        };
        (is_new || has_changed).then_some(topics)
    }

    /// Removes the deleted topics, unless no other would remain. librdkafka then reports their partitions as lost by itself.
    fn remove_deleted(
        &mut self,
        topics: &mut BTreeSet<Arc<str>>,
        found: &FoundTopics,
        now: Timestamp,
    ) {
        let is_missing = |topic: &String| !found.partition_counts.contains_key(topic);
        let newly_deleted = Vec::from_iter(
            self.partition_counts
                .keys()
                .filter(|topic| is_missing(topic))
                .cloned(),
        );
        if !newly_deleted.is_empty() {
            // A broker that has just started may not know them yet.
            self.refresh_within(MISSING_TOPIC_GRACE, now);
        }
        self.deleted.extend(newly_deleted);
        self.deleted
            .retain(|topic| is_missing(topic) && topics.contains(&**topic));
        if self.deleted.len() < topics.len() {
            topics.retain(|topic| !self.deleted.contains(&**topic));
        }
    }

    fn set_subscribed(
        &mut self,
        topics: BTreeSet<Arc<str>>,
        found: &FoundTopics,
    ) -> &BTreeSet<Arc<str>> {
        self.missing_since.retain(|topic, _| topics.contains(topic));
        self.partition_counts.clone_from(&found.partition_counts);
        self.subscribed = topics;
        &self.subscribed
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn topics(subscription: &[&str], has_consumer_protocol: bool) -> Subscriber {
        let subscription =
            Subscription::of(subscription.iter().copied()).expect("a valid subscription");
        Subscriber::new(Arc::new(subscription), None, has_consumer_protocol)
    }

    fn at(seconds: u64) -> Timestamp {
        Timestamp::from_nanos(seconds * 1_000_000_000)
    }

    fn refresh_subscription(
        topics: &mut Subscriber,
        existing: &[&str],
        now: u64,
    ) -> Option<Vec<String>> {
        let existing: Vec<_> = existing.iter().map(|&topic| topic.to_owned()).collect();
        let matched = topics.subscription.matches(&existing);
        let found = FoundTopics {
            matched,
            ..FoundTopics::default()
        };
        let changed = topics.changed_subscription(&found, at(now))?;
        let subscribed = topics.set_subscribed(changed, &found);
        Some(subscribed.iter().map(|topic| topic.to_string()).collect())
    }

    #[test]
    fn group_members_share_a_refresh_schedule() {
        let seconds = Duration::from_secs;
        let schedule = RefreshSchedule::new("g", seconds(300));
        let next = |now: u64| seconds(now) + schedule.until_next(seconds(now));
        let first = next(1_000_000);
        assert!(first > seconds(1_000_000) && first <= seconds(1_000_300));
        for now in [1_000_000, first.as_secs()] {
            assert_eq!(next(now), first);
        }
        assert_eq!(next(first.as_secs() + 1), first + seconds(300));
        let other = RefreshSchedule::new("h", seconds(300));
        assert_ne!(other.phase, schedule.phase);
    }

    #[test]
    fn only_new_topics_trigger_resubscribe() {
        let mut topics = topics(&["^t-.*"], false);
        assert_eq!(
            refresh_subscription(&mut topics, &["other"], 0),
            None,
            "the member must not join without a matching topic"
        );
        let first = refresh_subscription(&mut topics, &["t-2", "other", "t-1"], 1)
            .expect("new topics change the subscription");
        assert_eq!(first, ["t-1", "t-2"]);
        assert_eq!(refresh_subscription(&mut topics, &["t-1", "t-2"], 2), None);
        assert_eq!(refresh_subscription(&mut topics, &["t-1"], 3), None);
        assert_eq!(refresh_subscription(&mut topics, &[], 20), None);
        assert_eq!(refresh_subscription(&mut topics, &["t-2"], 21), None);
        let subscribed = refresh_subscription(&mut topics, &["t-2", "t-3"], 40)
            .expect("a new topic changes the subscription");
        assert_eq!(subscribed, ["t-2", "t-3"]);
    }

    #[test]
    fn classic_member_resubscribes_on_new_counts() {
        for is_classic in [true, false] {
            let mut topics = topics(&["t"], !is_classic);
            let resubscribes = |count: Option<usize>| {
                let found = FoundTopics {
                    partition_counts: BTreeMap::from_iter(
                        count.map(|count| ("t".to_owned(), count)),
                    ),
                    ..FoundTopics::default()
                };
                let changed = topics.changed_subscription(&found, at(0));
                changed
                    .map(|changed| topics.set_subscribed(changed, &found))
                    .is_some()
            };
            assert_eq!(
                [Some(2), Some(2), Some(3), None, None, Some(3)].map(resubscribes),
                [true, false, is_classic, is_classic, false, is_classic]
            );
        }
    }

    #[test]
    fn changed_count_triggers_a_refresh_without_topic_ids() {
        let mut topics = topics(&["t"], false);
        for (count, is_change) in [
            (Some(2), false),
            (Some(2), false),
            (Some(3), true),
            (None, true),
            (None, false),
            (Some(3), true),
        ] {
            let id = count
                .map(|_| None)
                .ok_or_else(|| ClientError::missing_topic("t"));
            let response = TopicIdsFetched {
                requested_at: at(0),
                ids: Some(vec![("t".to_owned(), id)]),
                partition_counts: BTreeMap::from_iter(count.map(|count| ("t".to_owned(), count))),
            };
            assert_eq!(topics.on_topic_ids(&response, at(0)), is_change);
            assert_eq!(
                topics
                    .next_refresh_at
                    .take()
                    .is_some_and(|due| due <= at(10)),
                is_change
            );
        }
    }

    #[test]
    fn deleted_topic_leaves_a_classic_subscription() {
        let mut topics = topics(&["a", "b", "never"], false);
        let mut refresh = |counts: &[(&str, usize)]| {
            let counts = counts
                .iter()
                .map(|(topic, count)| ((*topic).to_owned(), *count));
            let found = FoundTopics {
                partition_counts: counts.collect(),
                ..FoundTopics::default()
            };
            let changed = topics.changed_subscription(&found, at(0))?;
            Some(
                Vec::from_iter(
                    topics
                        .set_subscribed(changed, &found)
                        .iter()
                        .map(|topic| &**topic),
                )
                .join(" "),
            )
        };
        let steps: [(&[_], _); 5] = [
            (&[("a", 1), ("b", 1)], Some("a b never")),
            (&[("a", 1)], Some("a never")),
            (&[("a", 1)], None),
            (&[("a", 2)], Some("a never")),
            (&[("a", 2), ("b", 3)], Some("a b never")),
        ];
        for (counts, expected) in steps {
            assert_eq!(refresh(counts).as_deref(), expected, "{counts:?}");
        }
    }

    /// Without the grace period, the topic's partitions would be released, and reassigned at the next refresh.
    #[test]
    fn briefly_missing_topic_stays_subscribed() {
        let mut topics = topics(&["^t-.*"], false);
        refresh_subscription(&mut topics, &["t-1"], 0)
            .expect("a new topic changes the subscription");
        let subscribed = refresh_subscription(&mut topics, &["t-2"], 1)
            .expect("a new topic changes the subscription");
        assert_eq!(subscribed, ["t-1", "t-2"]);
    }

    /// The broker rejects the whole subscription if it names a topic that this member is not authorized to see.
    #[test]
    fn consumer_protocol_drops_missing_topic() {
        let mut topics = topics(&["^t-.*"], true);
        refresh_subscription(&mut topics, &["t-1", "t-2"], 0)
            .expect("new topics change the subscription");
        assert_eq!(refresh_subscription(&mut topics, &["t-1"], 1), None);
        assert_eq!(refresh_subscription(&mut topics, &["t-1"], 10), None);
        let subscribed =
            refresh_subscription(&mut topics, &["t-1"], 11).expect("the grace period has expired");
        assert_eq!(subscribed, ["t-1"]);
        assert_eq!(refresh_subscription(&mut topics, &["t-1"], 30), None);
    }

    #[test]
    fn only_pattern_topics_may_disappear() {
        let topics = topics(&["t-1", "^t-.*"], false);
        for (topic, is_gone) in [("t-1", false), ("t-2", true), ("^t-.*", false)] {
            let error = ClientError::missing_topic(topic);
            assert_eq!(
                topics.is_pattern_topic_gone(&error, false),
                is_gone,
                "{topic}"
            );
        }
        assert!(!topics.is_pattern_topic_gone(&ClientError::Closed, false));
    }
}
