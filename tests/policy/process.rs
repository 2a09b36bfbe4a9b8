//! Runs scenarios in processes of the runner.

use std::io::{BufRead, BufReader, Write};
use std::ops::Range;
use std::path::Path;
use std::process::{Command, Stdio};
use std::sync::atomic::{AtomicUsize, Ordering};
use std::thread;

use crate::scenario::{Results, Scenario};

/// Returns the seeds that `KEYWAY_SCENARIOS` selects, but no more than the default has.
pub(crate) fn seeds(default: Range<u64>) -> Range<u64> {
    let Ok(text) = std::env::var("KEYWAY_SCENARIOS") else {
        return default;
    };
    let bounds = text.split_once("..");
    let seeds = bounds.and_then(|(from, to)| Some(from.parse().ok()?..to.parse().ok()?));
    let seeds: Range<u64> = seeds.expect("KEYWAY_SCENARIOS has the form 0..5000");
    seeds.start..seeds.end.min(seeds.start + default.end - default.start)
}

/// Runs the scenarios with this workspace's engine.
pub(crate) fn run(scenarios: &[Scenario]) -> Vec<Results> {
    run_with(Path::new(env!("CARGO_BIN_EXE_policy-runner")), scenarios)
}

/// Runs the scenarios with one process for each core.
///
/// # Panics
/// If the engine panics or stops, breaks a key's order, or repeats a write in a transaction.
pub(crate) fn run_with(runner: &Path, scenarios: &[Scenario]) -> Vec<Results> {
    let next = AtomicUsize::new(0);
    let cores = thread::available_parallelism().map_or(1, usize::from);
    let mut results = thread::scope(|scope| {
        let work = || run_remaining(runner, scenarios, &next);
        let threads = Vec::from_iter((0..cores).map(|_| scope.spawn(work)));
        let results = threads.into_iter().map(|it| it.join().expect("results"));
        Vec::from_iter(results.flatten())
    });
    results.sort_by_key(|(index, _)| *index);
    results.into_iter().map(|(_, results)| results).collect()
}

fn run_remaining(
    runner: &Path,
    scenarios: &[Scenario],
    next: &AtomicUsize,
) -> Vec<(usize, Results)> {
    let mut command = Command::new(runner);
    let child = command.stdin(Stdio::piped()).stdout(Stdio::piped()).spawn();
    let mut child = child.expect("the runner is built");
    let mut input = child.stdin.take().expect("a pipe");
    let mut output = BufReader::new(child.stdout.take().expect("a pipe")).lines();
    let indices = std::iter::repeat_with(|| next.fetch_add(1, Ordering::Relaxed));
    let run = |index: usize| {
        let scenario = serde_json::json!(scenarios.get(index)?);
        writeln!(input, "{scenario}").expect("the runner reads");
        let line = output.next().and_then(Result::ok);
        let line = line.unwrap_or_else(|| panic!("{} failed in {scenario}", runner.display()));
        let results: Results = serde_json::from_str(&line).expect("results");
        assert_eq!(results.violations, 0, "{} in {scenario}", runner.display());
        Some((index, results))
    };
    let results = indices.map_while(run).collect();
    drop(input);
    assert!(child.wait().expect("the runner ends").success());
    results
}
