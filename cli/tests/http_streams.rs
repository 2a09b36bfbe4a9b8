//! `--handler http:URL` with response bodies that are long, truncated or endless.

use std::sync::atomic::Ordering;

use crate::common::{BINARY_VALUES, Run, count_events, failure_reasons};
use crate::http::{CLOSE_AFTER, RAW, Server, certificate, tls_server_with};

const CHUNKED: &str = "transfer-encoding: chunked\r\n\r\n";
const ONE_ATTEMPT: &str = "--generate 1,1,1 --records 1 --retry 1 --dead-letter dead";

fn chunk(bytes: usize) -> String {
    format!("{bytes:x}\r\n{}\r\n", ".".repeat(bytes))
}

/// Returns the error of a run's only record, or `None` if it is done.
fn error_of(run: Run) -> Option<String> {
    let (_, events) = run.success();
    let error = failure_reasons(&events).pop_first();
    assert_eq!(count_events(&events, "done"), usize::from(error.is_none()));
    error
}

fn run(response: String, options: &str) -> Run {
    Server::start(move |_| response.clone()).run(&format!("{ONE_ATTEMPT} {options}"))
}

#[test]
fn truncated_body_fails() {
    let runs = [
        ("content-length: 5\r\n\r\nfour".to_owned(), ""),
        ("transfer-encoding: gzip, Chunked\r\n\r\n".to_owned(), ""),
        (format!("{CHUNKED}{}", chunk(5)), "--batch 2"),
        (
            format!("{CHUNKED}{}", chunk(2_000_000)),
            "--done-status 200",
        ),
    ];
    for run in
        runs.map(|(rest, options)| run(format!("{CLOSE_AFTER}HTTP/1.1 200 OK\r\n{rest}"), options))
    {
        let error = error_of(run).unwrap();
        assert!(
            error.contains("truncated") && error.contains("--allow-incomplete-body"),
            "{error}"
        );
    }
}

#[test]
fn endless_body_times_out() {
    let runs = [CHUNKED, "content-length: 5\r\n\r\n", "\r\n"];
    for run in runs.map(|rest| {
        run(
            format!("{RAW}HTTP/1.1 200 OK\r\n{rest}"),
            "--handler-timeout 3s",
        )
    }) {
        let error = error_of(run).unwrap();
        assert!(
            error.contains("did not end within 3s") && error.contains("--allow-incomplete-body"),
            "{error}"
        );
    }
}

#[test]
fn long_body_is_read_to_its_end() {
    let body = chunk(100_000).repeat(20);
    let server = Server::start(move |_| {
        format!("{RAW}HTTP/1.1 200 OK\r\n{CHUNKED}{body}0\r\na: trailer\r\n\r\n")
    });
    let (summary, _) = server.run("--generate 5,1,1 --records 5").success();
    assert_eq!(summary["failed"], 0);
    // An aborted body would cost its connection.
    assert!(server.connections.load(Ordering::Relaxed) < 5);
}

#[test]
fn close_ends_only_an_unframed_body() {
    for (rest, is_done) in [("\r\nbody", true), (CHUNKED, false)] {
        let response = format!("{CLOSE_AFTER}HTTP/1.1 200 OK\r\n{rest}");
        let server = tls_server_with(response.clone());
        let url = server
            .address
            .replace("http://127.0.0.1", "https://localhost");
        let ca = certificate("localhost.pem");
        let with_tls = Run::with_args(
            &[BINARY_VALUES, "--handler", &url, "--handler-ca", &ca],
            ONE_ATTEMPT,
        );
        for run in [with_tls, run(response, "")] {
            assert_eq!(error_of(run).is_none(), is_done, "{rest}");
        }
    }
}

#[test]
fn options_let_the_status_decide() {
    let runs = [
        (CLOSE_AFTER, 409, 5, "--done-status 409"),
        (CLOSE_AFTER, 200, 5, "--allow-incomplete-body"),
        (
            RAW,
            200,
            70_000,
            "--allow-incomplete-body --handler-timeout 1h",
        ),
    ];
    let runs = runs.map(|(end, status, bytes, options)| {
        run(
            format!("{end}HTTP/1.1 {status} S\r\n{CHUNKED}{}", chunk(bytes)),
            options,
        )
    });
    assert_eq!(runs.map(error_of), [None, None, None]);
}
