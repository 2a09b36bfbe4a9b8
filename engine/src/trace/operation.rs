//! An attempt, a send or a commit, from the start of its span to its end.

use std::sync::{Arc, OnceLock};
use std::time::{Duration, Instant};

use keyway_core::{CommitAnswer, CommitFinished};
use tracing::Span;

use super::Tracer;
use crate::panics::guarded;
use crate::record::shown_error;

/// The kind of an [`Operation`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum OperationKind {
    /// An attempt at a record or a batch.
    Process,
    /// An output, from the handler's return until the broker has all outputs of its record.
    Send,
    /// A commit or a transaction.
    Commit,
}

/// An operation that has ended, for [`Bridge::ended`](super::Bridge::ended).
#[derive(Clone, Copy, Debug)]
#[non_exhaustive]
pub struct Operation<'o> {
    /// The kind.
    pub kind: OperationKind,
    /// The consumer group.
    pub group: &'o str,
    /// The topic; `None` for a commit, and for a batch with records of several topics.
    pub topic: Option<&'o str>,
    /// The number of records for which this was the first attempt; 1 for a send, 0 for a commit.
    pub records: u64,
    /// The time from its start to its end.
    pub took: Duration,
    /// The `error.type` of an operation that failed.
    pub error: Option<&'static str>,
}

/// The span of an operation that is under way. Dropping it ends the operation.
pub(crate) struct OpenSpan {
    pub(super) span: Span,
    pub(super) tracer: Arc<Tracer>,
    kind: OperationKind,
    topic: Option<Arc<str>>,
    records: u64,
    started: Instant,
    error: OnceLock<&'static str>,
    /// True until the broker has answered a send or a commit.
    awaits_answer: bool,
}

impl OpenSpan {
    pub(super) fn new(
        tracer: &Arc<Tracer>,
        span: Span,
        kind: OperationKind,
        topic: Option<Arc<str>>,
        records: u64,
    ) -> Self {
        Self {
            span,
            tracer: Arc::clone(tracer),
            kind,
            topic,
            records,
            started: Instant::now(),
            error: OnceLock::new(),
            awaits_answer: kind != OperationKind::Process,
        }
    }

    pub(crate) fn span(&self) -> &Span {
        &self.span
    }

    /// Marks the operation as failed. Only the first failure counts.
    pub(crate) fn fail(&self, kind: &'static str, error: &str) {
        if self.error.set(kind).is_ok() {
            guarded(|| {
                self.span.record("error.type", kind);
                // This also sets the status to "error".
                self.span
                    .record("otel.status_description", shown_error(error));
            });
        }
    }

    /// Ends a send, with its error if it has failed.
    pub(crate) fn end_send(mut self, error: Option<&str>) {
        self.awaits_answer = false;
        if let Some(error) = error {
            self.fail("not_sent", error);
        }
    }

    /// Ends a commit.
    pub(crate) fn end_commit(mut self, finished: &CommitFinished) {
        self.awaits_answer = false;
        for part in &finished.partitions {
            let kind = match part.answer {
                CommitAnswer::Stored | CommitAnswer::Unchanged => continue,
                CommitAnswer::Repeat => "repeat",
                CommitAnswer::Superseded => "superseded",
                CommitAnswer::MemberLost => "member_lost",
                CommitAnswer::TooLarge => "too_large",
                CommitAnswer::Denied => "denied",
                CommitAnswer::Unknown => "no_answer",
            };
            self.fail(
                kind,
                "the broker has not confirmed the commit of a partition",
            );
        }
    }
}

impl Drop for OpenSpan {
    fn drop(&mut self) {
        if self.awaits_answer {
            self.fail("abandoned", "given up before the broker confirmed it");
        }
        let span = std::mem::replace(&mut self.span, Span::none());
        guarded(|| drop(span));
        if let Some(bridge) = self.tracer.bridge() {
            let operation = Operation {
                kind: self.kind,
                group: &self.tracer.group,
                topic: self.topic.as_deref(),
                records: self.records,
                took: self.started.elapsed(),
                error: self.error.get().copied(),
            };
            guarded(|| bridge.ended(&operation));
        }
    }
}
