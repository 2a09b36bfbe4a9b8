//! Runs the examples against the mock broker, as a user would.
//!
//! Needs the wall clock: the examples are real processes.

use keyway_tests::command;

/// The example runs its group members as separate processes, and kills the first member.
#[test]
fn running_total_stays_exact() {
    let output = command::example("running_total", &[]);
    assert!(output.contains("Every payment counted once."), "{output}");
}
