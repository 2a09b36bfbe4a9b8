//! Settings of causal delivery.
//!
//! A record starts only when all records that caused it are done, and every output lists its causes. The rules are in
//! [`keyway_causal`].
//!
//! ```text
//!   settings: Causal --> gate: CausalGate in the core <-- member
//!                                                         |   ^
//!                        other members' commits, topic ids    responses
//!                                                         v   |
//!                                                        reader --> brokers
//! ```

use keyway_causal::{CausalConfig, TopicId};
use rdkafka::ClientConfig;

use crate::kafka::{AdminClient, ClientError, TokenRequester};

/// Causal delivery: [`Builder::causal`](crate::Builder::causal).
///
/// ```
/// use keyway::Causal;
///
/// let causal = Causal::default().causes_budget(64 << 10);
/// # let _ = causal;
/// ```
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Causal {
    pub(crate) config: CausalConfig,
    pub(crate) output_causes: OutputCauses,
    /// The topics of `require_stamps`, once it was called.
    pub(crate) stamped_topics: Option<Vec<String>>,
    pub(crate) dead_letters_settle: bool,
    pub(crate) rebuild_lost_frontier: bool,
    pub(crate) skip_joined: bool,
    pub(crate) forgotten_topics: Vec<TopicId>,
}

/// What a causal member's outputs depend on.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum OutputCauses {
    /// Anything that the member has read.
    #[default]
    Member,
    /// Their input, and the earlier records of its key.
    Key,
    /// Their input alone.
    Input,
}

impl Causal {
    /// Makes a record wait only for causes in partitions with its own number. Choose it when a cause and its effects have
    /// the same key. Those partitions are on one member, so no record waits for another member's commit, and a stuck
    /// cause blocks one partition number only. Default: a record waits for its causes in all partitions of the group.
    ///
    /// Outputs still list all their causes. The topics need equal partition counts and the same partitioner. The member
    /// uses the `range` assignor, and rejects any other.
    #[must_use]
    #[doc(alias = "scope")]
    pub fn copartitioned(mut self) -> Self {
        self.config.scope.is_copartitioned = true;
        self
    }

    /// Makes readers of an output wait only for its input record and that record's ancestors, which the header
    /// `keyway.lineage` names. Default: they wait for everything that this member had seen.
    ///
    /// This is a promise that an output depends only on its input record, or on the records of its batch. If the handler
    /// itself needs no order, [`stamp_outputs`](crate::Builder::stamp_outputs) does the same without waiting. Outputs with a
    /// rider update, outputs of commit hooks and standalone sends get no lineage. It replaces [`Causal::per_key`].
    #[must_use]
    #[doc(alias = "ancestry")]
    pub fn write_lineage(mut self) -> Self {
        self.output_causes = OutputCauses::Input;
        self
    }

    /// Like [`Causal::write_lineage`], which it replaces, for a handler that keeps state for each key. Readers of an output
    /// also wait for the earlier records of its input's key, and for their ancestors.
    ///
    /// The key is what orders the route: the record's key in any of the member's topics, the value of `order_by` or `lane_by`,
    /// or the partition number. The key's records on other members don't count. The member remembers the keys of its last
    /// 2,048 to 4,096 records. Outputs depend on all older records, and on all those before its last assignment.
    #[must_use]
    #[doc(alias = "key_history")]
    pub fn per_key(mut self) -> Self {
        self.output_causes = OutputCauses::Key;
        self
    }

    /// Puts a record of these topics on hold if it has no stamp, unless it is a replayed dead letter. So a sender that stops
    /// stamping can't go unnoticed. Set it once the unstamped backlog is done. Default: such a record waits for no cause.
    ///
    /// An empty list says that no stamps are expected, so the status does not report their lack.
    #[must_use]
    pub fn require_stamps<T: Into<String>>(mut self, topics: impl IntoIterator<Item = T>) -> Self {
        let stamped = self.stamped_topics.get_or_insert_default();
        stamped.extend(topics.into_iter().map(Into::into));
        self
    }

    /// Sets the maximum size of the header `parsley.causes`, read or written. The default is 256 KiB, a quarter of the
    /// brokers' default record size limit. The engine stops with a specific reason before a producer would fail.
    #[must_use]
    pub fn causes_budget(mut self, bytes: usize) -> Self {
        self.config.causes_budget = bytes;
        self
    }

    /// Allows sending although the group's commits store no part of the causal frontier. The group may then have lost
    /// its frontier for topics that it does not consume, so outputs may omit causes. Set it once, when you know that
    /// nothing is lost, as for a group that starts to use causal delivery. After that every commit stores its part of
    /// the frontier.
    #[must_use]
    pub fn accept_lost_frontier(mut self) -> Self {
        self.config.accept_lost_frontier = true;
        self
    }

    /// Rebuilds the causal frontier when the commits do not store it, by re-reading everything that the group has
    /// consumed before any partition starts, however long that takes. It needs all of those records: if a log no longer
    /// starts at 0, or the group has since dropped a topic, the frontier stays lost.
    #[must_use]
    pub fn rebuild_lost_frontier(mut self) -> Self {
        self.rebuild_lost_frontier = true;
        self
    }

    /// Runs this record as if it had no causes, although its header is undecodable. Sends are rejected from then on,
    /// since the record's causes are unknown, unless [`Causal::accept_lost_frontier`] is set too.
    #[must_use]
    pub fn accept_undecodable(mut self, topic: &str, partition: i32, offset: i64) -> Self {
        if let Ok(partition) = u32::try_from(partition) {
            let record = (topic.to_owned(), partition, offset);
            self.config.undecodable_accepted.insert(record);
        }
        self
    }

    /// When the group starts to consume a new topic, skips the records whose effects it has already processed. They are
    /// never delivered, which is logged. Without this the engine stops with
    /// [`CausalStop::ChannelJoined`](crate::causality::CausalStop::ChannelJoined).
    #[must_use]
    pub fn skip_joined(mut self) -> Self {
        self.skip_joined = true;
        self
    }

    /// Leaves a deleted topic out of the group's commits and of the headers that it sends. Kafka's clients can't look a
    /// topic up by id, so the deletion of one that the group does not consume goes unnoticed. Keep the setting while
    /// received headers name the topic. It has no effect on a consumed topic.
    ///
    /// If the topic still exists, its consumers may process this group's outputs before their causes.
    #[must_use]
    pub fn forget_topic(mut self, id: TopicId) -> Self {
        self.forgotten_topics.push(id);
        self
    }

    /// Counts a dead-lettered record as complete for causal delivery too, so that its effects can start. Without this a
    /// route with dead letters is rejected: records would start although their cause was never processed.
    #[must_use]
    pub fn dead_letters_settle(mut self) -> Self {
        self.dead_letters_settle = true;
        self
    }
}

/// Validated settings of causal delivery. It has no `Debug`, which would show the client's passwords.
#[derive(Clone)]
pub(crate) struct CausalSettings {
    pub(crate) causal: Causal,
    /// The user's client configuration, for an admin client.
    pub(crate) client: ClientConfig,
    /// True unless the user has set the commit mode or interval.
    pub(crate) allows_early_commits: bool,
}

impl CausalSettings {
    /// Opens an admin client that returns committed offsets without waiting for open transactions. It is never polled,
    /// so it can't use a token provider.
    pub(crate) fn open_admin_client(&self) -> Result<AdminClient, ClientError> {
        // The configuration is valid, since the member's own client was created from it.
        AdminClient::open(&self.client, false).map_err(|_| ClientError::Closed)?
    }

    /// Opens a client that reads records with the member's isolation level.
    pub(crate) fn open_record_reader(
        &self,
        request_token: Option<TokenRequester>,
    ) -> Result<AdminClient, ClientError> {
        AdminClient::with_tokens(&self.client, true, request_token)
            .map_err(|_| ClientError::Closed)?
    }
}
