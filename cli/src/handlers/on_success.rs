//! What follows a successful call: nothing, or the output of `--output`.

use std::sync::Arc;

use keyway::{BatchOutcome, Failure, Outcome, Output, Record};

use super::{OutputRetention, Settings};

/// Builds the outcome of a successfully handled record.
#[derive(Clone, Debug)]
pub(super) struct OnSuccess {
    pub(super) output: Option<Arc<str>>,
    retention: Arc<OutputRetention>,
}

impl OnSuccess {
    pub(super) fn new(settings: &Settings<'_>) -> Self {
        Self {
            output: settings.output.map(Arc::from),
            retention: Arc::clone(&settings.output_retention),
        }
    }

    /// Returns done, or the record itself as an output if --output is set.
    pub(super) fn of(&self, record: &Record) -> Outcome {
        let Some(topic) = &self.output else {
            return Outcome::Done;
        };
        if let Err(failure) = self.retention.check(record, topic) {
            return failure.into();
        }
        match Output::copy_of(record, Arc::clone(topic)) {
            Ok(output) => output.into(),
            // The record's headers can't be decoded, and a retry would fail in the same way.
            Err(unreadable) => Outcome::Failed(Failure::give_up(unreadable.to_string())),
        }
    }

    pub(super) fn of_all(&self, records: &[Record]) -> BatchOutcome {
        BatchOutcome::Each(records.iter().map(|record| self.of(record)).collect())
    }
}
