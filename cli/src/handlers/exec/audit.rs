//! Detects a child process that responds twice for one record, with different outcomes.
//!
//! The first response has taken effect by then. Replacing the child would commit the next record in the same way, and
//! so the whole topic. The run has to stop.
//!
//! ```text
//!   record 7 --> {"offset":7,"outcome":"done"}     accepted
//!   record 8 --> {"offset":7,"outcome":"retry"}    contradicts it
//! ```

use super::line::{Effect, RequestId, effect_on, split_batch};

/// The last accepted responses of one child, one for each record of a batch, against which its extra lines are checked.
#[derive(Debug, Default)]
pub(super) struct Audit(Vec<(RequestId, Effect)>);

impl Audit {
    pub(super) fn accept(&mut self, responses: impl Iterator<Item = (RequestId, Effect)>) {
        self.0.clear();
        self.0.extend(responses);
    }

    /// Records that the child gave an invalid response for these records. If one has an accepted offset, as a retry
    /// does, a later line may be its real response, and proves nothing.
    pub(super) fn reject(&mut self, records: &[RequestId]) {
        let is_repeated = |new: &RequestId| self.0.iter().any(|(old, _)| old.offset == new.offset);
        if records.iter().any(is_repeated) {
            self.0.clear();
        }
    }

    /// Returns true if there is an accepted response that a later line could contradict.
    pub(super) fn has_accepted(&self) -> bool {
        !self.0.is_empty()
    }

    /// Checks a line that was not accepted as a response. The error names the record.
    pub(super) fn check(&mut self, line: &[u8]) -> Result<(), String> {
        let responses = split_batch(line).unwrap_or_else(|| vec![line]);
        let mut pairs = self.0.iter().zip(responses);
        let error = pairs.find_map(|((record, first), response)| {
            let second = effect_on(record, response)?;
            is_contradiction(*first, second).then(|| {
                format!(
                    "exec: the child responded twice about {record}: first \"{first}\", which has taken effect and may \
                     be committed, then \"{second}\". Make it respond once, after its work, then check whether this \
                     record has to be processed again"
                )
            })
        });
        error.inspect(|_| self.0.clear()).map_or(Ok(()), Err)
    }
}

/// Returns true if ignoring `second` would lose an outcome or outputs.
fn is_contradiction(first: Effect, second: Effect) -> bool {
    match (first, second) {
        (_, Effect::Outputs) => true,
        (Effect::Outputs, Effect::Done) => false,
        _ => first != second,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const DONE: &str = r#"{"offset":7,"outcome":"done"}"#;
    const RETRY: &str = r#"{"offset":7,"outcome":"retry"}"#;

    /// Returns true if `line` contradicts the response `first` for record 7, after an invalid response for `next`.
    fn contradicts(first: Effect, next: i64, line: &str) -> bool {
        let mut audit = Audit::default();
        audit.accept([(RequestId::at(7), first)].into_iter());
        audit.reject(&[RequestId::at(next)]);
        audit.check(line.as_bytes()).is_err()
    }

    #[test]
    fn different_outcome_contradicts() {
        let outputs = r#"{"offset":7,"outcome":"done","outputs":[{}]}"#;
        for line in [RETRY, outputs, &format!("[{RETRY}]")] {
            assert!(contradicts(Effect::Done, 8, line), "{line}");
        }
        assert!(contradicts(Effect::Retry, 8, DONE));
    }

    #[test]
    fn other_lines_are_harmless() {
        for line in [DONE, "retry", r#"{"offset":8,"outcome":"retry"}"#] {
            assert!(!contradicts(Effect::Done, 8, line), "{line}");
        }
        assert!(!contradicts(Effect::Outputs, 8, DONE));
    }

    #[test]
    fn response_to_a_retry_contradicts_nothing() {
        assert!(!contradicts(Effect::Retry, 7, DONE));
    }
}
