//! Everything that the member writes to Kafka: commits, transactions, outputs and dead letters.
//!
//! ```text
//!   core action --> job --> the cluster's threads --> response --> logs, observer, status --> core
//! ```

mod commit_hooks;
mod commits;
mod dead_letters;
mod metadata_loss;
mod ordered_stream;
mod output_errors;
mod outputs;
mod standalone;
mod unchecked;

use std::sync::Arc;

use keyway_core::{Carried, Prefetch as _, RouteId, Staged, Timestamp};

use self::commit_hooks::CommitHooks;
use self::commits::CommitWaiter;
use self::dead_letters::DeadLetterErrors;
use self::metadata_loss::MetadataLoss;
pub(super) use self::ordered_stream::Handover;
use self::ordered_stream::OrderedStream;
use self::output_errors::OutputErrors;
use self::unchecked::UncheckedOutputs;
use super::context::Context;
use super::gate::EngineCore;
use crate::api::dead_letters::Origin;
use crate::api::errors::stop::StopReason;
use crate::api::hooks::SendRequest;
use crate::api::record::Message;
use crate::api::stream::StreamEvent;
use crate::api::trace::OpenSpan;
use crate::base::replies::Replies;
use crate::cluster::Cluster;
use crate::cluster::jobs::writes::{Job, PREFETCH_DISTANCE, WriterReply};
use crate::config::resolved::Settings;
use crate::config::sequencing::Sequencing;
use crate::kafka::{ClientError, TopicPartition};

/// The member's writes in flight, and the errors of recent ones.
pub(crate) struct Writes {
    /// The group id, for the failure metadata of dead letters.
    group_id: Arc<str>,
    is_other_cluster: bool,
    /// Outputs and dead letters that are passed to the cluster as one batch.
    batch: Vec<Job>,
    /// Outputs that the application sends without an input record. They wait here for their causal header.
    standalone: Vec<SendRequest>,
    /// The trace span of the commit in flight.
    commit_span: Option<OpenSpan>,
    commit_hooks: CommitHooks,
    commit_waiters: Vec<CommitWaiter>,
    stream: Option<OrderedStream>,
    unchecked: UncheckedOutputs,
    output_errors: OutputErrors,
    dead_letter_errors: DeadLetterErrors,
    metadata_loss: MetadataLoss,
    /// True if outputs keep their order across partitions: with causal delivery, or a merge by timestamp.
    keeps_staging_order: bool,
}

impl Writes {
    pub(crate) fn new(settings: &Settings, stream_events: Replies<StreamEvent>) -> Self {
        Self {
            group_id: settings
                .client
                .client
                .get("group.id")
                .unwrap_or_default()
                .into(),
            is_other_cluster: settings.output_cluster.is_some(),
            batch: Vec::new(),
            standalone: Vec::new(),
            commit_span: None,
            commit_hooks: CommitHooks::new(settings.hooks.commit_outputs.clone()),
            commit_waiters: Vec::new(),
            stream: OrderedStream::of(settings, stream_events),
            unchecked: UncheckedOutputs::default(),
            output_errors: OutputErrors::default(),
            dead_letter_errors: DeadLetterErrors::default(),
            metadata_loss: MetadataLoss::new(settings),
            keeps_staging_order: settings.causal.is_some()
                || settings
                    .sequencing
                    .as_ref()
                    .is_some_and(Sequencing::has_merge),
        }
    }

    /// Passes the queued outputs and dead letters to the cluster, or to the ordered stream.
    pub(crate) fn flush(&mut self, cluster: &mut impl Cluster) {
        if !self.batch.is_empty() {
            cluster.write(std::mem::take(&mut self.batch));
        }
        if let Some(stream) = &mut self.stream {
            stream.flush();
        }
    }

    pub(crate) fn on_writer_reply(
        &mut self,
        core: &mut EngineCore,
        cx: &Context,
        reply: WriterReply,
        now: Timestamp,
    ) {
        match reply {
            WriterReply::Acknowledged { sent, recovered } => {
                self.output_errors.clear_topics(&recovered);
                for topic in &recovered {
                    cx.shared.acknowledged_topics().insert(topic);
                }
                core.outputs_written(prefetching(sent, |ack| Some(&ack.payload)), now);
            }
            WriterReply::Failed { sending, failure } => {
                self.on_write_failed(core, cx, sending, failure, now);
            }
            WriterReply::NotSent(unsent) => {
                for sending in unsent {
                    core.outputs_not_sent(sending, now);
                }
            }
            WriterReply::Backlogged(records) => core.outputs_backlogged(&records),
            WriterReply::DeadLetterWritten(at) => {
                self.dead_letter_errors
                    .on_written(cx, &at, core.failed_key(&at), now);
                core.dead_letter_written(at, now);
            }
            WriterReply::DeadLetterFailed {
                letter,
                topic,
                error,
            } => {
                let key = letter.payload.logged_key(&cx.shared);
                self.dead_letter_errors.on_write_error(
                    cx,
                    &letter.at,
                    key.as_deref(),
                    &topic,
                    error,
                    now,
                );
                core.dead_letter_failed(letter, now);
            }
        }
    }

    /// Handles the discovery that the broker does not store offset metadata.
    ///
    /// # Errors
    /// If a feature in use depends on the metadata.
    pub(crate) fn on_metadata_not_stored(
        &mut self,
        core: &mut EngineCore,
        cx: &Context,
        partition: TopicPartition,
        now: Timestamp,
    ) -> Result<(), StopReason> {
        if !cx.shared.is_member_at(now) {
            // The process was suspended after its commit, so it may have read back the next owner's commit.
            return Ok(());
        }
        self.metadata_loss.on_detected(core, partition, now)
    }

    /// Returns when the broker was found not to store offset metadata.
    pub(crate) fn metadata_loss_detected_at(&self) -> Option<Timestamp> {
        self.metadata_loss.detected_at()
    }

    /// Returns each topic that has recently rejected outputs of incomplete records, with its latest error and the time of its first error.
    pub(crate) fn output_errors(
        &self,
        now: Timestamp,
    ) -> impl Iterator<Item = (&str, &output_errors::TopicError)> {
        self.output_errors.recent(now)
    }

    /// Returns why the last dead letter could not be written, and since when such writes have been failing.
    pub(crate) fn dead_letter_write_error(&self) -> Option<(&ClientError, Timestamp)> {
        self.dead_letter_errors.write_error()
    }

    /// Returns the handler error of a route's latest dead letter.
    pub(crate) fn last_dead_letter_cause(&self, route: RouteId) -> Option<&Arc<str>> {
        self.dead_letter_errors.last_cause(route)
    }

    /// Returns this member's identity, for the failure metadata of dead letters.
    fn origin(&self, cluster: &impl Cluster) -> Origin {
        Origin {
            group: Arc::clone(&self.group_id),
            member: cluster.member().map(|member| member.id.into()),
            is_other_cluster: self.is_other_cluster,
        }
    }
}

/// Drops the records of a finished transaction.
pub(super) fn drop_staged(staged: Vec<Vec<Staged<Message>>>) {
    for records in staged {
        let records = prefetching(records, |staged| match &staged.carried {
            Carried::Outputs(message) => Some(message),
            Carried::Nothing | Carried::Letter { .. } => None,
        });
        records.for_each(drop);
    }
}

/// Yields records, and prefetches those that follow. They have left the cache, and are about to be dropped.
fn prefetching<T>(
    records: Vec<T>,
    message: impl Fn(&T) -> Option<&Message>,
) -> impl Iterator<Item = T> {
    let mut records = records.into_iter();
    std::iter::from_fn(move || {
        let ahead = |distance: usize| records.as_slice().get(distance).and_then(&message);
        ahead(2 * PREFETCH_DISTANCE).inspect(|message| message.prefetch_shared());
        ahead(PREFETCH_DISTANCE).inspect(|message| message.prefetch());
        records.next()
    })
}
