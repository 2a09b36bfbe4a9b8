//! A batch for a child or a server: one JSON array.

use keyway::{BatchOutcome, Outcome, Record};

use super::json;
use super::request::Requests;

/// The records of a batch that could be converted to JSON. Each of the others already has its outcome.
pub(super) struct Batch<'r> {
    pub(super) records: Vec<&'r Record>,
    /// The outcomes of all records in their order; `None` for those that are sent.
    outcomes: Vec<Option<Outcome>>,
}

impl<'r> Batch<'r> {
    /// Returns the batch and its JSON array, or the batch's outcome if nothing is left to send.
    pub(super) async fn of(
        all: &'r [Record],
        requests: &Requests,
    ) -> Result<(Self, Vec<u8>), BatchOutcome> {
        let (mut records, mut array, mut outcomes) = (Vec::new(), Vec::new(), Vec::new());
        for record in all {
            let converted = json::of(record, requests).await.map(|json| {
                array.push(if records.is_empty() { b'[' } else { b',' });
                array.extend(json);
                records.push(record);
            });
            outcomes.push(converted.err());
        }
        array.push(b']');
        if records.is_empty() {
            return Err(BatchOutcome::Each(outcomes.into_iter().flatten().collect()));
        }
        Ok((Self { records, outcomes }, array))
    }

    /// Combines the outcome of the sent records with those of the others.
    pub(super) fn finish(self, sent: BatchOutcome) -> BatchOutcome {
        let mut sent = match sent {
            sent if self.records.len() == self.outcomes.len() => return sent,
            BatchOutcome::Each(outcomes) => outcomes.into_iter(),
            BatchOutcome::All(outcome) => vec![outcome; self.records.len()].into_iter(),
            // The batch is split, and each part is converted again.
            failed => return failed,
        };
        BatchOutcome::Each(
            self.outcomes
                .into_iter()
                .filter_map(|own| own.or_else(|| sent.next()))
                .collect(),
        )
    }
}
