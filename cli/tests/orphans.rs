//! `keyway run` reaps the orphans that it inherits, as PID 1 of a container must.

#![cfg(target_os = "linux")]

use std::fs;
use std::path::Path;
use std::process::Command;

use crate::common::{Run, count_events, failure_reasons, poll_until, temp_file};

/// The shell leaves a child to the main thread, which is also where Linux reparents a container's orphans. Unlike a PID
/// namespace, this needs no privileges.
#[test]
fn orphans_are_reaped_and_children_are_not() {
    let pid = temp_file("");
    let mut shell = Command::new("sh");
    let script = r#"(while [ "$(cat /proc/$$/comm)" = sh ]; do sleep 0.05; done) & echo $! > "$0"; exec "$@""#;
    shell.args(["-c", script]).arg(pid.path());
    shell
        .arg(env!("CARGO_BIN_EXE_keyway"))
        .env("RUST_LOG", "error");
    // The child exits while its pipes stay open, so it is a zombie for a while before its exit code is needed.
    let handler = "exec:read -r line; sleep 0.3 & exit 3";
    let mut run = Run::from_command(
        &mut shell,
        &["--handler", handler],
        "--generate 1,1,1 --retry 1h,1,1h,0",
    );
    run.wait_until("an attempt", |events| count_events(events, "failed") == 1);
    let orphan = Path::new("/proc").join(fs::read_to_string(pid.path()).unwrap().trim());
    poll_until("the orphan is reaped", || (!orphan.exists()).then_some(()));
    run.signal("TERM");
    let (_, events) = run.success();
    let expected = "exec: the child exited before it responded, with exit code 3";
    assert_eq!(failure_reasons(&events), [expected.to_owned()].into());
}
