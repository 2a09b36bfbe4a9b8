//! Detects a child process that responds twice for one record, with different outcomes.
//!
//! The usual cause is a child that prints its input as a log line. An echo is a valid response, so the record is
//! committed before the real response arrives. Replacing the child would commit the next record in the same way, and
//! so the whole topic. The run has to stop.
//!
//! ```text
//!   record 7 --> {"offset":7,"key":..}             accepted: done
//!   record 8 --> {"offset":7,"outcome":"retry"}    contradicts it
//! ```

use std::fmt;

use keyway::Outcome;

use super::line::{ParsedResponse, RequestId, split_batch};

/// A response's outcome, reduced to what matters for comparing two responses.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum OutcomeClass {
    Done,
    Outputs,
    Skip,
    Retry,
    DeadLetter,
    Stop,
}

impl OutcomeClass {
    /// Returns true if ignoring `second` would lose an outcome or outputs.
    fn is_contradicted_by(self, second: Self) -> bool {
        match (self, second) {
            (_, Self::Outputs) => true,
            (Self::Outputs, Self::Done) => false,
            (first, second) => first != second,
        }
    }
}

impl From<&Outcome> for OutcomeClass {
    fn from(outcome: &Outcome) -> Self {
        match outcome {
            Outcome::Done => Self::Done,
            Outcome::Send(_) => Self::Outputs,
            Outcome::Skip => Self::Skip,
            Outcome::DeadLetter(_) => Self::DeadLetter,
            Outcome::Stop(_) => Self::Stop,
            _ => Self::Retry,
        }
    }
}

impl fmt::Display for OutcomeClass {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Done => "done",
            Self::Outputs => "done with outputs",
            Self::Skip => "skip",
            Self::Retry => "retry",
            Self::DeadLetter => "dead-letter",
            Self::Stop => "stop",
        })
    }
}

/// The last accepted responses of one child, one for each record of a batch, against which its extra lines are checked.
#[derive(Debug, Default)]
pub(super) struct Audits(Vec<Audit>);

impl Audits {
    pub(super) fn accept(&mut self, responses: impl Iterator<Item = (RequestId, OutcomeClass)>) {
        self.0.clear();
        for (record, class) in responses {
            let mut audit = Audit::default();
            audit.accept(record, class);
            self.0.push(audit);
        }
    }

    /// Records that the child was sent these records, and gave an invalid response.
    pub(super) fn reject(&mut self, records: Vec<RequestId>) {
        self.0
            .iter_mut()
            .zip(records)
            .for_each(|(audit, record)| audit.reject(record));
    }

    /// Returns true if there is an accepted response that a later line could contradict.
    pub(super) fn has_accepted(&self) -> bool {
        self.0.iter().any(Audit::has_accepted)
    }

    /// Checks a line that was not accepted as a response.
    pub(super) fn check(&mut self, line: &[u8]) -> Result<(), String> {
        let responses = split_batch(line).unwrap_or_else(|| vec![line]);
        self.0
            .iter_mut()
            .zip(responses)
            .try_for_each(|(audit, response)| audit.check(response))
    }
}

/// The audit of one record.
#[derive(Debug, Default)]
struct Audit {
    accepted: Option<(RequestId, OutcomeClass)>,
    /// The next record sent to the child, if its response was rejected.
    next: Option<RequestId>,
    /// The outcome of a contradicting line that has no offset, and so may refer to the accepted record or to the next.
    ambiguous: Option<OutcomeClass>,
}

impl Audit {
    fn accept(&mut self, record: RequestId, class: OutcomeClass) {
        self.accepted = Some((record, class));
    }

    /// Records that the child was sent `record` and gave an invalid response.
    fn reject(&mut self, record: RequestId) {
        self.next = Some(record);
    }

    /// Returns true if there is an accepted response that a later line could contradict.
    fn has_accepted(&self) -> bool {
        self.accepted.is_some()
    }

    /// Checks a line that was not accepted as a response. The error names the record and the probable cause.
    fn check(&mut self, line: &[u8]) -> Result<(), String> {
        let (Some((record, first)), Some(line)) = (&self.accepted, ParsedResponse::of(line)) else {
            return Ok(());
        };
        let differing = Some(line.class).filter(|second| first.is_contradicted_by(*second));
        let second = match &self.next {
            Some(_) if !line.has_offset() => {
                self.ambiguous = self.ambiguous.or(differing);
                None
            }
            // The child has only now reached the next record, so its earlier lines were about the previously accepted
            // record.
            Some(next) if line.refers_to(next) => {
                let second = self.ambiguous;
                if second.is_none() {
                    self.accepted = None;
                    return Ok(());
                }
                second
            }
            _ => differing.filter(|_| line.refers_to(record)),
        };
        let Some(second) = second else { return Ok(()) };
        let error = format!(
            "exec: the child responded twice about {record}: first \"{first}\", which has taken effect and may be \
             committed, then \"{second}\". Each line on its stdout is a response, and an echo of the record means \
             \"done\": write logs to stderr, then check whether this record has to be processed again"
        );
        self.accepted = None;
        Err(error)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns true if `lines` contradict outcome `first` for record 7. With `next`, the child was also sent record 8.
    fn contradicts(first: OutcomeClass, next: bool, lines: &[&str]) -> bool {
        let mut audit = Audit::default();
        audit.accept(RequestId::at(7), first);
        if next {
            audit.reject(RequestId::at(8));
        }
        lines
            .iter()
            .any(|line| audit.check(line.as_bytes()).is_err())
    }

    #[test]
    fn different_outcome_contradicts() {
        for line in ["retry", "skip", r#"{"error":"x"}"#, r#"{"outputs":[{}]}"#] {
            assert!(
                contradicts(OutcomeClass::Done, false, &["a log line", line]),
                "{line}"
            );
        }
        assert!(contradicts(OutcomeClass::Retry, false, &["ok"]));
        assert!(contradicts(
            OutcomeClass::Done,
            true,
            &[r#"{"offset":7,"ok":false}"#]
        ));
    }

    #[test]
    fn repeated_outcome_is_harmless() {
        assert!(!contradicts(
            OutcomeClass::Done,
            false,
            &["ok", r#"{"offset":7}"#]
        ));
        assert!(!contradicts(OutcomeClass::Outputs, false, &["ok"]));
        assert!(!contradicts(
            OutcomeClass::Retry,
            false,
            &[r#"{"error":"x"}"#]
        ));
        assert!(!contradicts(
            OutcomeClass::Done,
            false,
            &[r#"{"offset":6,"ok":false}"#]
        ));
    }

    #[test]
    fn bare_line_is_attributed_by_next_line() {
        assert!(contradicts(
            OutcomeClass::Done,
            true,
            &["retry", r#"{"offset":8}"#]
        ));
        assert!(!contradicts(OutcomeClass::Done, true, &["retry"]));
        let about_next = [r#"{"offset":8}"#, "retry", r#"{"offset":8}"#];
        assert!(!contradicts(OutcomeClass::Done, true, &about_next));
    }
}
