//! Measures the CPU time of an idle engine. Runs in a separate process, since the threads of other tests have the same
//! names.
//!
//! Needs the wall clock: it measures real CPU time.

#![cfg(target_os = "linux")]

use std::process::Command;
use std::time::{Duration, Instant};

use keyway::{Failure, Outcome, Record};
use keyway_tests::listeners;

use crate::world::World;

/// The environment variable that marks the subprocess which takes the measurement.
const SUBPROCESS_ENV_VAR: &str = "KEYWAY_MEASURES_IDLE";

/// The time over which CPU time is counted.
const MEASUREMENT_WINDOW: Duration = Duration::from_secs(3);

/// Runs one test of this binary in a process of its own.
fn run_in_subprocess(test: &str) {
    let mut command = Command::new(std::env::current_exe().expect("this binary"));
    command
        .args([
            "--ignored",
            "--exact",
            test,
            "--nocapture",
            "--test-threads",
            "1",
        ])
        .env(SUBPROCESS_ENV_VAR, "1");
    let output = listeners::output(&mut command).expect("the test binary can be started");
    let text = String::from_utf8_lossy(&output.stdout);
    assert!(
        output.status.success() && text.contains("1 passed"),
        "{text}{}",
        String::from_utf8_lossy(&output.stderr)
    );
}

fn is_measuring() -> bool {
    std::env::var_os(SUBPROCESS_ENV_VAR).is_some()
}

/// Returns the CPU time of the engine's own threads so far, by thread name, in ticks of 10 ms.
fn cpu_ticks_by_thread() -> Vec<(String, u64)> {
    let mut ticks = Vec::new();
    for task in std::fs::read_dir("/proc/self/task").expect("Linux with /proc") {
        let path = task.expect("a thread").path();
        // The thread may have exited since the directory was listed.
        let Ok(stat) = std::fs::read_to_string(path.join("stat")) else {
            continue;
        };
        let (name, rest) = stat
            .split_once('(')
            .and_then(|(_, rest)| rest.rsplit_once(") "))
            .expect("a stat line");
        if !name.starts_with("keyway") {
            continue;
        }
        let fields: Vec<_> = rest.split(' ').collect();
        let number = |index: usize| fields[index].parse::<u64>().expect("a number");
        ticks.push((name.to_owned(), number(11) + number(12)));
    }
    assert!(
        ticks.iter().any(|(name, _)| name == "keyway-poll"),
        "{ticks:?}"
    );
    ticks
}

/// Returns the CPU usage of the engine's threads, in percent of one core.
fn cpu_percent() -> f64 {
    let total = |ticks: &[(String, u64)]| ticks.iter().map(|(_, ticks)| ticks).sum::<u64>();
    let (before, began) = (cpu_ticks_by_thread(), Instant::now());
    std::thread::sleep(MEASUREMENT_WINDOW);
    let (after, took) = (cpu_ticks_by_thread(), began.elapsed());
    let busy = Duration::from_millis(10 * total(&after).saturating_sub(total(&before)));
    100.0 * busy.as_secs_f64() / took.as_secs_f64()
}

/// Regression test: the member loop must block in its poll instead of busy-waiting.
#[test]
#[ignore = "costs"]
fn idle_engine_uses_under_one_percent_cpu() {
    if !is_measuring() {
        return run_in_subprocess("idle::idle_engine_uses_under_one_percent_cpu");
    }
    let world = World::filled(100);
    let run = world.start(|builder| builder.handler(|_: &Record| ()));
    run.until_done(100);
    world.until_committed(100);
    let cpu_percent = cpu_percent();
    assert!(cpu_percent < 1.0, "{cpu_percent} %");
    run.stop();
}

/// Regression test: the member loop must not busy-wait during a drain either.
#[test]
#[ignore = "costs"]
fn waiting_drain_does_not_spin() {
    if !is_measuring() {
        return run_in_subprocess("idle::waiting_drain_does_not_spin");
    }
    let world = World::filled(3);
    let run = world.start(|builder| {
        builder.handler(
            |record: &Record| match (record.offset(), record.attempt()) {
                (0, _) => {
                    std::thread::sleep(MEASUREMENT_WINDOW * 2);
                    Outcome::Done
                }
                (1, 1) => Outcome::Failed(Failure::retry_after(MEASUREMENT_WINDOW * 2, "again")),
                _ => Outcome::Done,
            },
        )
    });
    run.until_done(1);
    run.engine.drain(MEASUREMENT_WINDOW * 10);
    run.until_status("the drain", |status| status.stopping);
    let cpu_percent = cpu_percent();
    assert!(cpu_percent < 5.0, "{cpu_percent} %");
    let report = run.end().expect("a graceful shutdown");
    assert_eq!(report.left_open, 0);
}
