//! An `exec:` child that keeps responding with errors. The balancer's unit tests cover long runs.

use tempfile::TempDir;

use crate::common::{Run, count_events};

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
fn outage_starts_no_child() {
    let (run, folder) = start(
        "retry",
        "retry",
        "--generate 40,40,1 --concurrency 2 --retry 20ms,2,1s,5",
    );
    assert_eq!(count_events(&run.success().1, "dead"), 40);
    assert_eq!(log(&folder).matches("start").count(), 2);
}
