//! One attempt at a batch: which records are admitted, and how the batch's outcome maps to each of them.

use std::collections::BTreeMap;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::Arc;

use keyway_core::{Task, TaskRef, TaskResult, Verdict};

use super::RouteContext;
use super::attempt::{RetainedRecord, notify_started};
use super::attempt_result::AttemptResult;
use super::run_ahead::Behind;
use crate::api::context::Shared;
use crate::api::failure::Failure;
use crate::api::handler::BatchFn;
use crate::api::outcome::Reason;
use crate::api::outcome::{BatchOutcome, Outcome};
use crate::api::record::{Message, Record};

/// Returns the records that may start, and passes the others to `reject`. `admit` returns the fencing token of a record
/// that may start.
pub(super) fn admit_batch(
    tasks: impl ExactSizeIterator<Item = Task<Message>>,
    shared: &Shared,
    admit: impl Fn(&TaskRef) -> Option<u64>,
    mut reject: impl FnMut(Task<Message>),
) -> Vec<RetainedRecord> {
    let mut retained = Vec::with_capacity(tasks.len());
    // Checked once per batch: a lease renewal in between would let a record overtake an earlier one with the same key.
    let is_member = shared.is_member_at(shared.clock().now());
    for task in tasks {
        match admit(&task.at).filter(|_| is_member) {
            Some(fence) => retained.push(RetainedRecord::new(task, fence)),
            None => reject(task),
        }
    }
    retained
}

/// The results of a batch.
#[derive(Debug)]
pub(super) struct BatchResult {
    pub(super) finished: Vec<TaskResult<Message>>,
    /// True if the batch failed as a whole, so that the core splits it.
    pub(super) failed: bool,
}

/// Converts a batch's outcome, or its panic message, into one result per record.
pub(super) fn batch_results(
    outcome: Result<BatchOutcome, Reason>,
    retained: Vec<RetainedRecord>,
    route: &RouteContext,
) -> BatchResult {
    let shared = &route.shared;
    let count = retained.len();
    let mut failed = false;
    let mut fail_batch = |failure: Failure| -> Vec<AttemptResult> {
        // Also for one record, so that it is retried in a batch of its own.
        failed = true;
        let outcome = Outcome::Failed(match count {
            1 => failure,
            _ => failure.into_batch_retry(),
        });
        (0..count).map(|_| outcome.clone().into()).collect()
    };
    let results: Vec<AttemptResult> = match outcome {
        Ok(BatchOutcome::Each(outcomes)) if outcomes.len() == count => {
            outcomes.into_iter().map(AttemptResult::from).collect()
        }
        Ok(BatchOutcome::Each(outcomes)) => {
            let outcomes = outcomes.len();
            let error =
                format!("the handler returned {outcomes} outcomes for a batch of {count} records");
            fail_batch(error.into())
        }
        Ok(BatchOutcome::All(outcome)) => (0..count)
            .map(|_| AttemptResult::from(outcome.clone()))
            .collect(),
        Ok(BatchOutcome::Failed(failure)) => fail_batch(failure),
        Err(error) => fail_batch(error.into()),
    };
    // A handler abandons its whole batch for one cancelled record, also the records of partitions that stay.
    let is_over = |it: &RetainedRecord| shared.is_assignment_over(it.at.slot, it.at.epoch);
    let is_cancelled =
        results.iter().any(AttemptResult::is_plain_failure) && retained.iter().any(is_over);
    // A batch that fails as a whole is not split then, so none of its records may be charged.
    let has_seen_it = |it: &RetainedRecord| shared.has_seen_cancellation(&it.at);
    let is_free = is_cancelled && ((failed && count > 1) || retained.iter().any(has_seen_it));
    let mut shared = Arc::clone(shared);
    let mut finished = Vec::with_capacity(count);
    let mut closed_lanes = BTreeMap::new();
    for (retained, attempt) in retained.into_iter().zip(results) {
        let behind: Behind = closed_lanes
            .get(&retained.at.lane)
            .copied()
            .unwrap_or_default();
        let cause = (is_cancelled && attempt.is_plain_failure())
            .then(|| attempt.cause_when_cancelled(is_free));
        let mut result;
        (result, shared) = retained.finish(attempt, route, behind, shared);
        if let Some(cancelled) = cause {
            failed = false;
            if let Verdict::Failed { cause, .. } = &mut result.verdict {
                *cause = cancelled;
            }
        }
        if result.verdict.closes_lane() {
            let own = match result.verdict {
                Verdict::Outputs { .. } => Behind::Outputs,
                _ => Behind::Failure,
            };
            closed_lanes.insert(result.at.lane, behind.max(own));
        }
        finished.push(result);
    }
    BatchResult { finished, failed }
}

/// Runs a batch of admitted records.
pub(super) fn run_batch(
    handler: &BatchFn,
    route: &RouteContext,
    retained: Vec<RetainedRecord>,
) -> BatchResult {
    let records: Vec<Record> = retained
        .iter()
        .map(|retained| retained.record(&route.shared))
        .collect();
    let outcome = catch_unwind(AssertUnwindSafe(|| {
        notify_started(route.observer.as_deref(), &records);
        handler(records)
    }));
    batch_results(outcome.map_err(Reason::panicked), retained, route)
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;
    use crate::workers::testing::{Fixture, describe_result};

    fn results_for_outcome(
        fixture: &Fixture,
        outcome: Result<BatchOutcome, Reason>,
    ) -> (Vec<String>, bool) {
        let retained = fixture
            .tasks(&[(1, 0), (2, 0), (3, 1)])
            .into_iter()
            .map(|task| RetainedRecord::new(task, 0));
        let result = batch_results(outcome, retained.collect(), &fixture.context());
        (
            result.finished.iter().map(describe_result).collect(),
            result.failed,
        )
    }

    #[test]
    fn per_record_outcomes_are_applied() {
        let fixture = Fixture::new();
        let each = vec![Outcome::Done, Outcome::Failed("late".into()), Outcome::Skip];
        let (results, failed) = results_for_outcome(&fixture, Ok(each.into()));
        assert_eq!(results, ["1 done", "2 failed", "3 skipped"]);
        assert!(!failed);
        assert_eq!(
            fixture.journal.log_lines(),
            ["done 1", "failed 2: late", "done 3"]
        );
        assert_eq!(
            fixture.live_messages(),
            0,
            "the results must be dropped too"
        );
    }

    #[test]
    fn single_outcome_applies_to_all() {
        let fixture = Fixture::new();
        assert_eq!(
            results_for_outcome(&fixture, Ok(().into())),
            (to_strings(["1 done", "2 done", "3 done"]), false)
        );
        let wait = BatchOutcome::All(Failure::retry_after(Duration::from_secs(2), "busy").into());
        let waits = [
            "1 failed, after 2s",
            "2 failed, after 2s",
            "3 failed, after 2s",
        ];
        assert_eq!(
            results_for_outcome(&fixture, Ok(wait)),
            (to_strings(waits), false)
        );
    }

    #[test]
    fn error_panic_or_wrong_count_fails_batch() {
        let fixture = Fixture::new();
        let failed = (to_strings(["1 failed", "2 failed", "3 failed"]), true);
        assert_eq!(
            results_for_outcome(&fixture, Ok(Err::<(), _>("bad").into())),
            failed
        );
        assert_eq!(
            results_for_outcome(&fixture, Err("panicked: bad".into())),
            failed
        );
        assert_eq!(
            results_for_outcome(&fixture, Ok(vec![Outcome::Done].into())),
            failed
        );
        let last = fixture.journal.log_lines().pop();
        let expected = "failed 3: the handler returned 1 outcomes for a batch of 3 records";
        assert_eq!(last.as_deref(), Some(expected));
    }

    fn to_strings(words: [&str; 3]) -> Vec<String> {
        words.map(str::to_owned).to_vec()
    }
}
