//! How `--handler http:URL` maps response status codes to outcomes.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};

use crate::common::server::ServerProcess;
use crate::common::{BINARY_VALUES, count_events, keyway, temp_file};
use crate::http::{OK, Server};

/// Starts a server that responds to the first attempt of key `key-N` with the Nth status, and to later attempts with
/// 200.
fn failing_once(statuses: &'static [u16]) -> Server {
    Server::start(|request| {
        let index: usize = request.header("keyway-key")["key-".len()..]
            .parse()
            .unwrap();
        match request.attempt() {
            1 => format!("{} Status", statuses[index]),
            _ => OK.to_owned(),
        }
    })
}

const OPTIONS: &str = "--retry 1ms,1,1ms,5 --dead-letter dead";

#[test]
fn transient_statuses_are_retried() {
    let server = failing_once(&[302, 401, 403, 404, 405, 408, 409, 425]);
    let (_, events) = server
        .run(&format!("{OPTIONS} --generate 8,8,1 --records 8"))
        .success();
    let counts = ["failed", "done", "dead"].map(|kind| count_events(&events, kind));
    assert_eq!(counts, [8, 8, 0]);
}

#[test]
fn options_move_statuses_between_classes() {
    let server = failing_once(&[409, 422, 404, 302]);
    let config = temp_file("[handler]\nreject-status = [404, '3xx']");
    let moved = format!(
        "--done-status 409 --retry-status 400,422 --file {}",
        config.path().display()
    );
    let (_, events) = server
        .run(&format!("{OPTIONS} {moved} --generate 4,4,1 --records 4"))
        .success();
    assert_eq!(
        (count_events(&events, "done"), count_events(&events, "dead")),
        (2, 2)
    );
    assert_eq!(server.requests().len(), 5, "only 422 is retried");
}

#[test]
fn outage_with_404_opens_circuit_breaker() {
    let is_up = Arc::new(AtomicBool::new(false));
    let server = Server::start({
        let is_up = Arc::clone(&is_up);
        move |_| {
            if is_up.load(Ordering::Relaxed) {
                OK.to_owned()
            } else {
                "404 Not Found".to_owned()
            }
        }
    });
    let mut command = keyway("run --generate 200,200,1 --dead-letter dead --handler");
    let run = ServerProcess::start(command.args([&server.address, BINARY_VALUES]));
    run.wait_for_status("/not_ready/0/reason", "circuit_open");
    is_up.store(true, Ordering::Relaxed);
    let status = run.wait_for_status("/totals/done", 200);
    assert_eq!(status["totals"]["dead_letters"], 0);
}

#[test]
fn retry_after_may_be_a_date() {
    const BUSY: &str = "503 Down\r\ndate: Wed, 21 Oct 2026 07:28:00 GMT\r\nretry-after: Wed, 21 Oct 2026 07:28:02 GMT";
    let is_first = AtomicBool::new(true);
    let server = Server::start(move |_| {
        if is_first.swap(false, Ordering::Relaxed) {
            BUSY.to_owned()
        } else {
            OK.to_owned()
        }
    });
    let (_, events) = server
        .run(&format!("{OPTIONS} --generate 1,1,1 --records 1"))
        .success();
    let starts = events.iter().filter(|event| event.is("start"));
    let nanos: Vec<u64> = starts.map(|it| it.0["ns"].as_u64().unwrap()).collect();
    assert!(nanos[1] - nanos[0] >= 1_900_000_000, "{nanos:?}");
}

#[test]
fn load_shedding_uses_no_attempt() {
    for (status, option) in [(503, ""), (529, "--overloaded-status 529")] {
        let calls = AtomicUsize::new(0);
        let server = Server::start(move |_| match calls.fetch_add(1, Ordering::Relaxed) {
            1 | 3 => format!("{status} Busy"),
            _ => OK.to_owned(),
        });
        let options = "--retry 1 --dead-letter dead --concurrency 1 --generate 4,4,1 --records 4";
        let (_, events) = server.run(&format!("{options} {option}")).success();
        let counts = ["done", "dead"].map(|kind| count_events(&events, kind));
        assert_eq!(counts, [4, 0], "{status}");
    }
}

#[test]
fn lone_503_is_a_failure() {
    let (_, events) = failing_once(&[503])
        .run("--retry 1 --dead-letter dead --generate 1,1,1 --records 1")
        .success();
    assert_eq!(count_events(&events, "dead"), 1);
}

#[test]
fn multi_status_rejects_only_a_batch() {
    let server = Server::start(|_| "207 Multi-Status".to_owned());
    for (options, done_and_dead) in [
        ("--batch 2", [0, 6]),
        ("--batch 2 --done-status 207", [6, 0]),
        ("", [6, 0]),
    ] {
        let run = server.run(&format!("--generate 6,6,1 --records 6 {OPTIONS} {options}"));
        let (_, events) = run.success();
        let counts = ["done", "dead"].map(|kind| count_events(&events, kind));
        assert_eq!(counts, done_and_dead, "{options}");
    }
}
