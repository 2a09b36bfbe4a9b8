//! An `exec:` child that keeps responding with errors. The balancer's unit tests cover long runs.

use std::fs::File;

use tempfile::TempDir;

use crate::common::{Run, count_events, keyway, poll_until};
use crate::exec_child;

/// The first child responds with `first`, and all others with `others`, after running `work`. Each logs its start and the end of its input.
fn handler(folder: &TempDir, first: &str, (others, work): (&str, &str)) -> String {
    exec_child::handler(&format!(
        r#"cd {}; echo start >> log; word={others}; mkdir first 2>&- && word={first}
        while read -r line; do
            [ $word = {first} ] || {work}
            respond $word
        done; echo end >> log"#,
        folder.path().display()
    ))
}

fn start(first: &str, others: (&str, &str), options: &str) -> (Run, TempDir) {
    let folder = tempfile::tempdir().unwrap();
    let handler = handler(&folder, first, others);
    let options = format!("--dead-letter dead {options}");
    (Run::with_args(&["--handler", &handler], &options), folder)
}

fn log(folder: &TempDir) -> String {
    std::fs::read_to_string(folder.path().join("log")).unwrap()
}

#[test]
fn broken_child_is_throttled_and_kept() {
    for (concurrency, batch) in [(2, ""), (4, ""), (2, "--batch 2")] {
        // The backlog lasts until the warning.
        let folder = tempfile::tempdir().unwrap();
        let handler = handler(&folder, "retry", ("done", "[ -e warned ] || sleep 0.1"));
        let options = format!(
            "--generate 400,400,1 --records 400 --retry 1ms,1,1ms,1000000 --circuit off --concurrency {concurrency} {batch}"
        );
        let stderr = folder.path().join("stderr");
        let mut command = keyway("");
        command
            .env("RUST_LOG", "warn")
            .stderr(File::create(&stderr).unwrap());
        let run = Run::from_command(&mut command, &["--handler", &handler], &options);
        poll_until("the warning", || {
            let text = std::fs::read_to_string(&stderr).unwrap();
            text.contains("is throttled until it succeeds")
                .then_some(())
        });
        File::create(folder.path().join("warned")).unwrap();
        assert_eq!(count_events(&run.success().1, "done"), 400);
        assert_eq!(log(&folder).matches("start").count(), concurrency);
    }
}

#[test]
fn broken_child_does_not_hold_the_breaker_open() {
    let options = "--generate 40,40,1 --records 40 --concurrency 8 --circuit 50%/20";
    let (run, _folder) = start("retry", ("done", "sleep 0.5"), options);
    let (_, events) = run.success();
    assert_eq!(count_events(&events, "done"), 40);
    assert!(count_events(&events, "failed") > 0);
}

#[test]
fn only_child_is_kept() {
    for traffic in ["--generate 40,40,1 --concurrency 1", "--generate 40,1,1"] {
        let (run, folder) = start(
            "retry",
            ("done", "true"),
            &format!("{traffic} --records 40 --retry 20ms,1,1s,5"),
        );
        assert_eq!(count_events(&run.success().1, "dead"), 40);
        assert_eq!(log(&folder), "start\nend\n");
    }
}

#[test]
fn outage_starts_no_child() {
    let (run, folder) = start(
        "retry",
        ("retry", "true"),
        "--generate 40,40,1 --records 40 --concurrency 2 --retry 20ms,2,1s,5",
    );
    assert_eq!(count_events(&run.success().1, "dead"), 40);
    assert_eq!(log(&folder).matches("start").count(), 2);
}
