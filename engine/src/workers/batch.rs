//! One attempt at a batch: which records are in it, and what its outcome means for each of them.

use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::Arc;
use std::time::Duration;

use keyway_core::{Finished, Task, TaskRef};

use super::attempt::{Kept, announce_start};
use super::ended::Ended;
use crate::context::Shared;
use crate::handler::BatchFn;
use crate::observer::Observer;
use crate::outcome::{BatchOutcome, Outcome};
use crate::panics::panic_text;
use crate::record::{Message, Record};

/// Returns the records that may start, and passes the others to `give_back`. `admit` returns the fence of one that may.
pub(super) fn admitted(
    tasks: impl ExactSizeIterator<Item = Task<Message>>,
    admit: impl Fn(&TaskRef) -> Option<u64>,
    mut give_back: impl FnMut(Task<Message>),
) -> Vec<Kept> {
    let mut kept = Vec::with_capacity(tasks.len());
    for task in tasks {
        match admit(&task.at) {
            Some(fence) => kept.push(Kept::new(task, fence)),
            None => give_back(task),
        }
    }
    kept
}

/// The results of a batch.
#[derive(Debug)]
pub(super) struct BatchResult {
    pub(super) finished: Vec<Finished<Message>>,
    /// True if the batch failed as a whole, so that the core splits it.
    pub(super) failed: bool,
}

/// Turns the outcome of a batch, or the text of its panic, into a result for each record.
pub(super) fn settle_batch(
    outcome: Result<BatchOutcome, String>,
    kept: Vec<Kept>,
    observer: Option<&dyn Observer>,
    shared: &Arc<Shared>,
) -> BatchResult {
    let number = kept.len();
    let mut failed = false;
    let mut whole = |error: String, after: Option<Duration>| -> Vec<Ended> {
        failed = true;
        let each = |_| Ended::Failed {
            after,
            error: error.clone(),
        };
        (0..number).map(each).collect()
    };
    let ended: Vec<Ended> = match outcome {
        Ok(BatchOutcome::Each(outcomes)) if outcomes.len() == number => {
            outcomes.into_iter().map(Ended::from).collect()
        }
        Ok(BatchOutcome::Each(outcomes)) => {
            let outcomes = outcomes.len();
            let error =
                format!("the handler returned {outcomes} outcomes for a batch of {number} records");
            whole(error, None)
        }
        Ok(BatchOutcome::All(outcome)) => {
            (0..number).map(|_| Ended::from(outcome.clone())).collect()
        }
        Ok(BatchOutcome::Failed(reason)) => whole(reason.into(), None),
        Ok(BatchOutcome::OneFailed(failure)) if number == 1 => {
            // A failure of the whole: the next attempt is made with this record alone too.
            failed = true;
            vec![Outcome::from(failure).into()]
        }
        Ok(BatchOutcome::OneFailed(failure)) => {
            let (delay, reason) = failure.of_several();
            whole(reason.into(), delay)
        }
        Err(error) => {
            failed = true;
            (0..number).map(|_| Ended::failed(error.clone())).collect()
        }
    };
    let mut shared = Arc::clone(shared);
    let mut finished = Vec::with_capacity(number);
    for (kept, ended) in kept.into_iter().zip(ended) {
        let result;
        (result, shared) = kept.finish(ended, observer, shared);
        finished.push(result);
    }
    BatchResult { finished, failed }
}

/// Runs a batch of admitted records.
pub(super) fn run_batch(
    handler: &BatchFn,
    observer: Option<&dyn Observer>,
    kept: Vec<Kept>,
    shared: &Arc<Shared>,
) -> BatchResult {
    let records: Vec<Record> = kept.iter().map(|kept| kept.record(shared)).collect();
    let outcome = catch_unwind(AssertUnwindSafe(|| {
        announce_start(observer, &records);
        handler(records)
    }));
    settle_batch(outcome.map_err(panic_text), kept, observer, shared)
}

#[cfg(test)]
mod tests {
    use super::super::testing::{World, in_words};
    use super::*;

    fn settle(world: &World, outcome: Result<BatchOutcome, String>) -> (Vec<String>, bool) {
        let kept = world
            .tasks(&[(1, 0), (2, 0), (3, 1)])
            .into_iter()
            .map(|task| Kept::new(task, 0));
        let result = settle_batch(
            outcome,
            kept.collect(),
            Some(&*world.journal),
            &world.shared,
        );
        (
            result.finished.iter().map(in_words).collect(),
            result.failed,
        )
    }

    #[test]
    fn what_is_said_of_each_record_of_a_batch_is_believed() {
        let world = World::new();
        let each = vec![Outcome::Done, Outcome::Failed("late".into()), Outcome::Skip];
        let (results, failed) = settle(&world, Ok(each.into()));
        assert_eq!(results, ["1 done", "2 failed", "3 skipped"]);
        assert!(!failed);
        assert_eq!(
            world.journal.lines(),
            ["done 1", "failed 2: late", "done 3"]
        );
        assert_eq!(world.live_messages(), 0, "the results are gone too");
    }

    #[test]
    fn one_outcome_goes_for_all() {
        let world = World::new();
        assert_eq!(
            settle(&world, Ok(().into())),
            (vec_of(["1 done", "2 done", "3 done"]), false)
        );
        let wait = Outcome::Retry {
            after: Some(Duration::from_secs(2)),
        };
        let waits = [
            "1 failed, after 2s",
            "2 failed, after 2s",
            "3 failed, after 2s",
        ];
        assert_eq!(settle(&world, Ok(wait.into())), (vec_of(waits), false));
    }

    #[test]
    fn an_error_a_panic_or_a_wrong_number_fails_the_whole() {
        let world = World::new();
        let failed = (vec_of(["1 failed", "2 failed", "3 failed"]), true);
        assert_eq!(settle(&world, Ok(Err::<(), _>("bad").into())), failed);
        assert_eq!(settle(&world, Err("panicked: bad".to_owned())), failed);
        assert_eq!(settle(&world, Ok(vec![Outcome::Done].into())), failed);
        let last = world.journal.lines().pop();
        let expected = "failed 3: the handler returned 1 outcomes for a batch of 3 records";
        assert_eq!(last.as_deref(), Some(expected));
    }

    fn vec_of(words: [&str; 3]) -> Vec<String> {
        words.map(str::to_owned).to_vec()
    }
}
