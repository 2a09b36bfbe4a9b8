//! An `exec:` child that keeps responding with errors. The balancer's unit tests cover long runs.

use std::fs::File;
use std::time::Instant;

use tempfile::TempDir;

use crate::common::{Run, count_events, keyway};

/// Runs 40 records. The first child responds with `first`, and all others with `others`. Each logs its start and the end of its input.
fn start(first: &str, others: &str, options: &str) -> (Run, TempDir) {
    let folder = tempfile::tempdir().unwrap();
    let handler = format!(
        r#"exec:cd {}; echo start >> log; word={others}; mkdir first 2>&- && word={first}
        while read -r line; do
            case "$line" in
                '['*) printf '%s\n' "$line" | sed "s/{{[^}}]*}}/\"$word\"/g";;
                *) echo $word;;
            esac
        done; echo end >> log"#,
        folder.path().display()
    );
    let options = format!("--records 40 --dead-letter dead {options}");
    (Run::with_args(&["--handler", &handler], &options), folder)
}

fn log(folder: &TempDir) -> String {
    std::fs::read_to_string(folder.path().join("log")).unwrap()
}

#[test]
fn broken_child_costs_no_record() {
    let runs = [
        "--generate 40,40,1 --concurrency 4",
        "--generate 40,40,1 --concurrency 2",
        "--generate 40,40,1 --concurrency 2 --batch 4",
        "--generate 40,40,1 --concurrency 2 --circuit 50%/20",
    ];
    for (run, _folder) in runs.map(|traffic| start("retry", "ok", traffic)) {
        let (_, events) = run.success();
        assert_eq!(count_events(&events, "done"), 40);
        assert!(count_events(&events, "failed") > 0);
    }
}

#[test]
fn only_child_is_kept() {
    for traffic in ["--generate 40,40,1 --concurrency 1", "--generate 40,1,1"] {
        let (run, folder) = start("retry", "ok", &format!("{traffic} --retry 20ms,1,1s,5"));
        assert_eq!(count_events(&run.success().1, "dead"), 40);
        assert_eq!(log(&folder), "start\nend\n");
    }
}

#[test]
fn outage_starts_few_children() {
    let started = Instant::now();
    let (run, folder) = start(
        "retry",
        "retry",
        "--generate 40,40,1 --concurrency 2 --retry 20ms,2,1s,5",
    );
    assert_eq!(count_events(&run.success().1, "dead"), 40);
    let starts = log(&folder).matches("start").count() as u64;
    assert!(starts <= 3 + started.elapsed().as_secs() / 60, "{starts}");
}

#[test]
fn failed_spare_costs_no_attempt() {
    let spares = [
        "exit 1",
        "read -r line; echo retry; cat; exit",
        "exec sleep 3600",
    ];
    let runs = spares.map(|spare| {
        let folder = tempfile::tempdir().unwrap();
        // Two children fail until the command logs a third. That one may be killed before it does anything.
        let handler = format!(
            "exec:cd {}; mkdir a 2>&- || mkdir b 2>&- || {{ {spare}; }}
            until [ -d b ]; do sleep 0.01; done
            while read -r line; do
                if grep -q 'spare child [g]ets' stderr; then echo ok; else echo failed >> log; echo retry; fi
            done",
            folder.path().display()
        );
        let options = "--generate 2,2,1 --records 2 --retry 100ms,1,1s,1000 --circuit off";
        let mut command = keyway("");
        let stderr = File::create(folder.path().join("stderr")).unwrap();
        command.env("RUST_LOG", "info").stderr(stderr);
        let args = ["--handler", &handler, "--handler-timeout", "1h"];
        (Run::from_command(&mut command, &args, options), folder)
    });
    for (run, folder) in runs {
        let (summary, events) = run.success();
        assert_eq!(count_events(&events, "done"), 2);
        assert_eq!(summary["failed"], log(&folder).lines().count());
    }
}
