//! Checks that the scripts behind `./check` can fail.

use std::fs;
use std::path::Path;
use std::process::Command;

fn script(name: &str) -> Command {
    Command::new(Path::new(env!("CARGO_MANIFEST_DIR")).join(name))
}

/// Returns the exit code and stderr, once no process holds the pipes open.
fn run(command: &mut Command) -> (Option<i32>, String) {
    let output = command.output().expect("the script starts");
    let stderr = String::from_utf8_lossy(&output.stderr).into_owned();
    (output.status.code(), stderr)
}

#[test]
fn deadline_keeps_the_exit_code() {
    for code in [0, 101] {
        let result = run(script("deadline").args(["sh", "-c", &format!("exit {code}")]));
        assert_eq!(result, (Some(code), String::new()));
    }
}

#[test]
fn deadline_names_running_tests() {
    let output = "test slow has been running for over 60 seconds\n\
                  test hung has been running for over 60 seconds\n\
                  test slow ... ok\n\
                  test serial ... ";
    // The deadline passes once the script has stored this output in its temporary folder.
    let clock = r#"sleep() { until grep -qrs serial "$TMPDIR"; do command sleep 0.05; done; }
                   export -f sleep; exec "$@""#;
    let folder = tempfile::tempdir().expect("a temporary folder");
    let (code, report) = run(Command::new("bash")
        .env("TMPDIR", folder.path())
        .args(["-c", clock, "bash"])
        .arg(script("deadline").get_program())
        .args(["sh", "-c", "printf %s \"$0\"; tail -f /dev/null", output]));
    assert_eq!(code, Some(124), "{report}");
    let running = report
        .lines()
        .filter_map(|line| line.strip_prefix("still running: test "));
    assert_eq!(Vec::from_iter(running), ["hung", "serial"], "{report}");
}

#[test]
fn unselected_test_and_empty_selection_fail() {
    let folder = tempfile::tempdir().expect("a temporary folder");
    let write = |name, text: &str| fs::write(folder.path().join(name), text).expect("a file");
    let tiers = |arguments: &str| {
        run(script("tiers")
            .current_dir(&folder)
            .args(arguments.split(' ')))
    };
    let selected = "broker\tdefault\t,\tcommits\n";
    write("selected", selected);
    write("all", &format!("{selected}broker\tslow\t,\tforgotten\n"));

    assert_eq!(tiers("unselected selected selected").0, Some(0));
    let (code, report) = tiers("unselected all selected");
    assert_eq!(code, Some(1));
    assert!(report.starts_with("no part selects forgotten "), "{report}");

    assert_eq!(tiers("select all broker slow").0, Some(0));
    assert_eq!(tiers("select all broker|mock slow").0, Some(1));
}

#[test]
fn workflow_has_a_job_for_each_part() {
    let list = |text: &'static str, start, end| {
        let (_, rest) = text.split_once(start).expect("the list of parts");
        let (parts, _) = rest.split_once(end).expect("the end of the list");
        parts.replace(',', "")
    };
    let workflow = include_str!("../../.github/workflows/check.yml");
    let parts = list(include_str!("../../check"), "all_parts=(", ')');
    assert_eq!(list(workflow, "part: [", ']'), parts);
}
