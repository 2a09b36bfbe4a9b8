//! How `--handler http:URL` reports a service that is down to the failure policy. The core's model measures the policy.

use std::sync::Mutex;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::{Duration, Instant};

use crate::common::{BINARY_VALUES, Run, closed_port, count_events};
use crate::count;
use crate::http::{CLOSE_AFTER, OK, Server};

#[test]
fn refused_connections_use_attempts_only_without_a_breaker() {
    let (_port, address) = closed_port();
    let options = format!(
        "--handler http:http://{address}/ {BINARY_VALUES} --retry 1ms,1,1ms,2 --dead-letter dead --generate 1,1,1 --records 1"
    );
    let mut run = Run::start(&format!("{options} --circuit 50%/20"));
    run.wait_until("five calls", |events| {
        count::at_least(count_events(events, "start"), 5)
    });
    let events = run.events();
    let mut starts = events.iter().filter(|event| event.is("start"));
    assert!(starts.all(|event| event.attempt() == 1));

    let (_, events) = Run::start(&options).success();
    let counts = ["start", "dead"].map(|kind| count_events(&events, kind));
    assert_eq!(counts, [2, 1]);
}

/// The breaker opens at the second failure, so the others are those of probes.
#[test]
fn strict_attempts_are_calls() {
    for response in ["500 Internal Server Error", "503 Service Unavailable"] {
        let server = Server::start(move |_| response.to_owned());
        let options = "--circuit 50%/2 --retry 1ms,1,1ms,3 --retry-strict --dead-letter dead";
        let (_, events) = server
            .run(&format!("{options} --generate 4,4,1 --records 4"))
            .success();
        let counts = ["start", "dead"].map(|kind| count_events(&events, kind));
        assert_eq!(counts, [12, 4], "{response}");
    }
}

#[test]
fn crashing_record_is_the_only_dead_letter() {
    for response in [CLOSE_AFTER, "502 Bad Gateway", "503 Service Unavailable"] {
        let down_until = Mutex::new(Instant::now());
        let server = Server::start(move |request| {
            let mut down_until = down_until.lock().unwrap();
            if *down_until <= Instant::now() && request.header("keyway-key") == "key-3" {
                *down_until = Instant::now() + Duration::from_millis(1_500);
            }
            if Instant::now() < *down_until {
                response.to_owned()
            } else {
                OK.to_owned()
            }
        });
        // One call at a time, so that no other is in flight at a crash.
        let options =
            "--concurrency 1 --circuit 50%/1000 --retry 200ms,1,200ms,3 --dead-letter dead";
        let (_, events) = server
            .run(&format!("{options} --generate 8,8,1 --records 8"))
            .success();
        let dead = events.iter().filter(|event| event.is("dead"));
        let dead = Vec::from_iter(dead.filter_map(|event| event.key()));
        assert_eq!(dead, [hex::encode("key-3")], "{response}");
    }
}

#[test]
fn finite_run_ends_although_a_tenant_is_down() {
    let server = Server::start(|_| "500 Internal Server Error".to_owned());
    let options = "--tenant prefix:- --retry 1ms,1,1ms,3 --dead-letter dead";
    let (_, events) = server
        .run(&format!("{options} --generate 60,60,10 --records 60"))
        .success();
    assert_eq!(count_events(&events, "dead"), 60);
}

#[test]
fn rejection_under_an_open_breaker_does_not_end_the_run() {
    let calls = AtomicUsize::new(0);
    let server = Server::start(move |_| {
        match calls.fetch_add(1, Ordering::Relaxed) {
            call @ 30..60 if call % 3 == 0 => "429 Too Many Requests",
            ..60 => "500 Internal Server Error",
            _ => OK,
        }
        .to_owned()
    });
    let (_, events) = server
        .run("--concurrency 4 --circuit 50%/20 --generate 100,100,1 --until-idle 1s")
        .success();
    assert_eq!(count_events(&events, "done"), 100);
}
