//! With default settings, the command commits no record that its handler has not taken.

use std::fs;

use keyway_tests::command::Running;
use keyway_tests::http_service;
use keyway_tests::world::{WAIT_TIMEOUT, World};

const RECORDS: usize = 20;

/// Runs the command over a new topic until it is idle. Returns its exit code, its output and the committed offset.
fn run(options: &[&str]) -> (Option<i32>, String, i64) {
    let world = World::new(1);
    world.fill(RECORDS, RECORDS);
    let member = [
        "run",
        "-b",
        world.cluster.bootstrap(),
        "-G",
        &world.group,
        "-t",
        &world.topic,
    ];
    let log = tempfile::NamedTempFile::new().expect("a temporary file");
    let arguments = [&member, options, &["--until-idle", "500ms"]].concat();
    let process = Running::logged(&arguments, log.reopen().expect("the path exists"));
    let code = process.join(WAIT_TIMEOUT).code();
    let committed = world.committed().pop().map_or(0, |it| it.offset.max(0));
    (code, fs::read_to_string(&log).expect("the log"), committed)
}

#[test]
fn stray_line_completes_nothing() {
    for (line, batch) in [
        ("\"$line\"", &[][..]),
        ("\"$line\"", &["--batch=4"]),
        ("{}", &[]),
        ("ok", &[]),
    ] {
        let child = format!("--handler=exec:read -r line; echo {line}; exit 1");
        let (code, log, committed) = run(&[&[child.as_str()], batch].concat());
        assert_eq!((code, committed), (Some(1), 0), "{line}: {log}");
        assert!(log.contains(r#""outcome":"done""#), "{log}");
    }
}

#[test]
fn run_without_a_handler_commits_nothing() {
    let (code, log, committed) = run(&[]);
    assert_eq!((code, committed), (Some(2), 0), "{log}");
    assert!(log.contains("--handler is missing"), "{log}");
    let (code, log, committed) = run(&["--handler", "noop"]);
    assert_eq!((code, committed), (Some(0), RECORDS as i64), "{log}");
}

/// Like Express, the service responds 200 whether or not it can read the body.
#[test]
fn run_without_a_content_type_commits_nothing() {
    let url = http_service::start(|_| "200 OK");
    let (code, log, committed) = run(&["--handler", &url]);
    assert_eq!((code, committed), (Some(2), 0), "{log}");
    assert!(log.contains("--content-type is missing"), "{log}");
}

#[test]
fn multi_status_leaves_the_failed_record_incomplete() {
    let url = http_service::start(|request| {
        if request.body.contains(r#""offset":7,"#) {
            "207 Multi-Status"
        } else {
            "200 OK"
        }
    });
    let (code, log, committed) = run(&["--handler", &url, "--batch=10"]);
    assert_eq!((code, committed), (Some(1), 7), "{log}");
    assert!(
        log.contains(&format!(r#""records":{},"#, RECORDS - 1)),
        "{log}"
    );
}
