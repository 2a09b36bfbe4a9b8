//! Causal delivery between its gate and the cluster. The commits of the whole group are read at each assignment, and
//! those of other members' partitions while records wait for them.
//!
//! ```text
//!   assigned --> Group question --> topics, shards of the whole group --> gate, then the restores go on
//!   a record waits for another member's partition --> Committed question --> gate --> the record goes on
//! ```
//!
//! Nothing of an assignment runs before the first answer: a record that starts before the group's shards are known
//! could be answered with a stamp that names too few causes.

mod status;

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use keyway_causal::{Channel, Reading};
use keyway_core::{PartitionSlot, Restored, Timestamp};
use keyway_offsets::Offset;

use super::Member;
use super::assignments::names;
use crate::causal::{CausalAnswer, Facts, Question, Stamp};
use crate::cluster::Cluster;
use crate::jobs::look::Identified;
use crate::jobs::restore::RestoreAnswer;
use crate::kafka::{ClientError, DeniedWhat, TopicPartition};
use crate::panics::guarded;
use crate::runbook;
use crate::stop::StopReason;

/// The time between two questions for other members' commits while records wait for them. It begins with the first
/// figure, since some members commit twenty times a second, and doubles up to the second one while nothing changes.
///
/// Any change resets it, even one that frees no record yet. Otherwise a chain through several members would cost a
/// second for each link.
const ASK_EVERY: (Duration, Duration) = (Duration::from_millis(50), Duration::from_secs(1));

/// The time from a question without an answer to the next one.
const ASK_AGAIN: Duration = Duration::from_millis(500);

/// Treat a topic as deleted after two "unknown topic" answers, ten seconds apart; a single one may come from a stale
/// broker.
const ANSWERS_THAT_IT_IS_GONE: u32 = 2;

/// The time after which a committed offset that went down is read again. By then no earlier request is under way.
const REQUESTS_OVER: Duration = Duration::from_secs(60);

/// Questions to the cluster, and what is kept of their answers.
#[derive(Default)]
pub(super) struct CausalState {
    /// The latest restore with the group's commits read for it.
    read_for: u64,
    /// The latest restore for which they have to be read.
    wanted_for: u64,
    /// The time to ask again for the group's commits, after an answer that could not be used.
    group_at: Option<Timestamp>,
    /// Answers of the restorer that wait for the group's commits.
    withheld: Vec<RestoreAnswer>,
    /// True while a question for other members' commits has no answer.
    is_asking: bool,
    committed_at: Timestamp,
    pace: Duration,
    /// True if other members have committed something since the last question.
    has_moved: bool,
    suspected_at: Option<Timestamp>,
    /// The number of times that the remaining partitions were restored anew.
    pub(super) demotions: u64,
    /// The number of answers in a row that said that a topic does not exist.
    missing: HashMap<String, u32>,
    warned_at: Option<Timestamp>,
    /// The number of records that were read again so far, to gather lost causes.
    scanned: Option<u64>,
    /// The time since which each waiting record has been seen to wait.
    since: HashMap<(PartitionSlot, Offset), Timestamp>,
    /// The reason why the latest question had no answer.
    pub(super) failure: Option<ClientError>,
}

impl<C: Cluster> Member<C> {
    /// Returns true if records are delivered after their causes.
    fn is_causal(&self) -> bool {
        self.core.gate().as_causal().is_some()
    }

    /// Asks for the group's commits, before this restore may go on.
    pub(super) fn want_group(&mut self, restore: u64) {
        if self.is_causal() {
            self.state.causal.wanted_for = restore;
            self.ask_for_group();
        }
    }

    fn ask_for_group(&mut self) {
        self.state.causal.group_at = None;
        self.cluster.ask(Question::Group {
            id: self.state.causal.wanted_for,
            topics: self.topics.names().to_vec(),
        });
    }

    /// Keeps an answer of the restorer until the group's commits are known. Returns it if they are.
    pub(super) fn withhold(&mut self, answer: RestoreAnswer) -> Option<RestoreAnswer> {
        if !self.is_causal() || answer.id <= self.state.causal.read_for {
            return Some(answer);
        }
        self.state.causal.withheld.push(answer);
        None
    }

    pub(super) fn take_causal(&mut self, answer: CausalAnswer, now: Timestamp) {
        match answer {
            CausalAnswer::Group {
                id,
                facts: Ok(facts),
            } => {
                if let Some(error) = self.lacks_topic(&facts) {
                    tracing::warn!(
                        %error,
                        runbook = runbook::CAUSAL_DELIVERY,
                        "a subscribed topic does not exist: no partition starts before it does"
                    );
                    self.state.causal.failure = Some(error);
                    self.state.causal.group_at = Some(now.after(ASK_AGAIN));
                    return;
                }
                self.state.causal.failure = None;
                self.state.causal.scanned = None;
                self.take_facts(&facts);
                self.state.causal.read_for = id;
                let withheld = std::mem::take(&mut self.state.causal.withheld);
                self.heed_causal(now);
                if self.state.ending.has_reason() {
                    // The engine refuses to start, and will again next time. Not even a first position may be
                    // committed.
                    return;
                }
                for answer in withheld {
                    self.take_restored(answer, now);
                }
            }
            CausalAnswer::Group {
                facts: Err(error), ..
            } => {
                tracing::warn!(
                    %error,
                    runbook = runbook::RESTORING,
                    "the commits of the group could not be read: trying again"
                );
                self.state.causal.failure = Some(error);
                self.state.causal.group_at = Some(now.after(ASK_AGAIN));
            }
            CausalAnswer::Scanned(records) => self.state.causal.scanned = Some(records),
            CausalAnswer::Committed {
                offsets,
                reading,
                failure,
            } => {
                self.state.causal.is_asking = false;
                if let Some(gate) = self.core.gate_mut().as_causal_mut() {
                    let causal = &mut self.state.causal;
                    for (channel, committed) in offsets {
                        causal.has_moved |= gate.foreign_committed(channel, committed, reading);
                    }
                }
                self.state.causal.failure = failure;
                self.core.pass_gate(now);
            }
        }
        self.heed_causal(now);
    }

    /// Returns an error for a subscribed topic that has not existed while this member ran. A record that names it could
    /// not be told from one that names a topic which the group does not consume.
    fn lacks_topic(&self, facts: &Facts) -> Option<ClientError> {
        let gate = self.core.gate().as_causal()?;
        let is_known = |topic: &Arc<str>| {
            gate.topic_id(topic).is_some() || facts.topics.iter().any(|(name, ..)| name == topic)
        };
        let missing = self.topics.names().iter().find(|topic| !is_known(topic))?;
        Some(ClientError::missing_topic(missing))
    }

    fn take_facts(&mut self, facts: &Facts) {
        let Some(gate) = self.core.gate_mut().as_causal_mut() else {
            return;
        };
        for (name, id, partitions) in &facts.topics {
            gate.add_topic(name, *id, *partitions);
        }
        gate.read_group(&facts.partitions);
        if let Some(causes) = &facts.rebuilt {
            gate.rebuilt(causes);
        }
        // By all that the gate knows: a broker that has just started may leave out topics of its answer.
        for (slot, channel) in self.slots.channels(|topic| gate.topic_id(topic)) {
            gate.bind(slot, channel);
        }
    }

    /// Returns the moments at which a question is due.
    pub(super) fn causal_deadlines(&self) -> impl Iterator<Item = Timestamp> + use<C> {
        let causal = &self.state.causal;
        let gate = self.core.gate().as_causal();
        let waits = gate.is_some_and(|gate| {
            gate.suspects().next().is_some() || !gate.foreign_waited_for().is_empty()
        });
        let committed_at = waits.then_some(causal.committed_at);
        causal.group_at.into_iter().chain(committed_at)
    }

    /// Asks the questions that are due.
    pub(super) fn progress_causal(&mut self, now: Timestamp) {
        if self.state.causal.group_at.is_some_and(|at| now >= at) {
            self.ask_for_group();
        }
        let Some(gate) = self.core.gate().as_causal() else {
            return;
        };
        if self.state.causal.is_asking || now < self.state.causal.committed_at {
            return;
        }
        self.state.causal.committed_at = now.after(ASK_EVERY.0);
        let suspects: Vec<Channel> = gate.suspects().collect();
        let waited_for = gate.foreign_waited_for();
        let moves = std::mem::take(&mut self.state.causal.has_moved);
        let since = match suspects.is_empty() {
            true => None,
            false => Some(self.state.causal.suspected_at.unwrap_or(now)),
        };
        self.state.causal.suspected_at = since;
        if since.is_some_and(|since| now.since(since) >= REQUESTS_OVER) {
            self.state.causal.suspected_at = None;
            return self.ask_for_commits(suspects, Reading::Again, now);
        }
        if waited_for.is_empty() {
            self.state.causal.pace = ASK_EVERY.0;
            return;
        }
        let pace = self.state.causal.pace;
        self.state.causal.pace = match moves {
            true => ASK_EVERY.0,
            false => (pace * 2).clamp(ASK_EVERY.0, ASK_EVERY.1),
        };
        self.ask_for_commits(waited_for, Reading::First, now);
    }

    fn ask_for_commits(&mut self, channels: Vec<Channel>, reading: Reading, now: Timestamp) {
        let Some(gate) = self.core.gate().as_causal() else {
            return;
        };
        let named = channels.into_iter().filter_map(|channel| {
            let topic: Arc<str> = gate.topic_name(channel.topic())?.into();
            let partition = i32::try_from(channel.partition()).ok()?;
            Some((channel, TopicPartition { topic, partition }))
        });
        let channels: Vec<_> = named.collect();
        if channels.is_empty() {
            return;
        }
        self.state.causal.is_asking = true;
        self.state.causal.committed_at = now.after(self.state.causal.pace.max(ASK_EVERY.0));
        self.cluster.ask(Question::Committed { channels, reading });
    }

    /// Tells the observer which records wait for their causes and which no longer do, before these start.
    pub(super) fn tell_of_waiting(&mut self) {
        let notes = self.core.gate_mut().take_notes();
        let Some(observer) = &self.observer else {
            return;
        };
        for note in notes {
            let partition = self.slots.partition(note.slot);
            let (offset, key) = (note.offset.get(), note.key.as_deref());
            guarded(|| match note.is_released {
                true => observer.released(partition, offset, key),
                false => observer.held(partition, offset, key),
            });
        }
    }

    /// Stops the engine if the gate demands it.
    pub(super) fn heed_causal(&mut self, now: Timestamp) {
        let stop = self.core.gate_mut().as_causal_mut();
        if let Some(stop) = stop.and_then(|gate| gate.take_stop()) {
            self.stop_because(StopReason::Causal(stop), now);
        }
    }

    /// Returns the stamp of a record that is sent now; `Some(None)` without causal delivery. If nothing may be sent,
    /// the engine stops and the result is `None`.
    pub(super) fn stamp(&mut self, now: Timestamp) -> Option<Stamp> {
        let Some(gate) = self.core.gate_mut().as_causal_mut() else {
            return Some(None);
        };
        match gate.stamp() {
            Ok(stamp) => Some(Some(stamp)),
            Err(refused) => {
                self.stop_because(StopReason::SendingRefused(refused), now);
                None
            }
        }
    }

    /// Begins the remaining partitions again from their commits, after one has left or begins anew with something
    /// complete and not committed: its effects may have been sent, or be in these partitions.
    pub(super) fn demote_rest(&mut self, now: Timestamp) {
        if !self.is_causal() || self.is_stopping() {
            return;
        }
        let stay = names(&self.assigned());
        if stay.is_empty() {
            return;
        }
        tracing::warn!(
            partitions = ?stay,
            runbook = runbook::CAUSAL_DELIVERY,
            "another partition has left or begins anew without its last commit: restarting these from their committed offsets"
        );
        self.state.causal.demotions += 1;
        self.restore_anew(&stay, false, now);
    }

    /// Treats topics as deleted that two answers in a row say do not exist: nothing waits for them any longer. A
    /// missing right or a missing answer says nothing about that.
    pub(super) fn heed_missing(&mut self, answer: &Identified, now: Timestamp) {
        let Some(gate) = self.core.gate_mut().as_causal_mut() else {
            return;
        };
        for (topic, id) in answer.ids.iter().flatten() {
            let missing = matches!(
                id,
                Err(ClientError::Denied {
                    what: DeniedWhat::MissingTopic(_),
                    ..
                })
            );
            if !missing {
                self.state.causal.missing.remove(topic);
                continue;
            }
            let times = self.state.causal.missing.entry(topic.clone()).or_default();
            *times += 1;
            if let (ANSWERS_THAT_IT_IS_GONE, Some(id)) = (*times, gate.topic_id(topic)) {
                tracing::warn!(
                    topic,
                    %id,
                    runbook = runbook::CAUSAL_DELIVERY,
                    "the topic was deleted: records that wait for it go on"
                );
                gate.topic_deleted(id);
            }
        }
        self.core.pass_gate(now);
    }

    /// Stops the engine if records were deleted that the group had not read: they may have caused records that are
    /// still to come.
    pub(super) fn refuse_discarded(
        &mut self,
        partition: &TopicPartition,
        restored: &Restored,
        now: Timestamp,
    ) {
        let Some(committed) = restored.committed.filter(|_| self.is_causal()) else {
            return;
        };
        if committed < restored.start {
            let reason = StopReason::PositionsDiscardedUnread {
                partition: partition.clone(),
                committed: committed.get(),
                log_start: restored.start.get(),
            };
            self.stop_because(reason, now);
        }
    }
}
