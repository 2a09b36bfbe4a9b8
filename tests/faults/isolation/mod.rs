//! Network partitions between brokers: one of three is isolated from the others, while clients still reach it.
//!
//! An isolated coordinator goes on answering offset fetches, with old commits and no error. A member's own client moves to
//! the successor because its commits fail. A client that only reads has no such reason.

mod case;
mod causal;
mod group;
mod merge;
mod random;
mod restore;

use std::thread;

/// Runs each task on a thread with its name, so that one failure hides no other. Returns their results.
///
/// # Panics
/// After all have ended, with the names of those that have panicked.
fn run_all<T: Send>(
    tasks: impl IntoIterator<Item = (String, impl FnOnce() -> T + Send)>,
) -> Vec<T> {
    let (mut results, mut failed) = (Vec::new(), Vec::new());
    thread::scope(|scope| {
        let threads = Vec::from_iter(tasks.into_iter().map(|(name, task)| {
            let thread = thread::Builder::new().name(name.clone());
            (name, thread.spawn_scoped(scope, task).expect("a thread"))
        }));
        for (name, thread) in threads {
            match thread.join() {
                Ok(result) => results.push(result),
                Err(_) => failed.push(name),
            }
        }
    });
    assert!(failed.is_empty(), "failed: {failed:?}");
    results
}
