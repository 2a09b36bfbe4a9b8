//! The connections of `--handler http:URL`: stale ones, resends, bad replicas, and TLS.

use std::cell::{Cell, OnceCell};
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Barrier};
use std::time::Instant;

use crate::common::server::ServerProcess;
use crate::common::{
    BINARY_VALUES, Run, count_events, failure_reasons, keyway, poll_until, run_stderr,
    unresponsive_port,
};
use crate::http::{CLOSE_AFTER, OK, RAW, Request, Server, certificate, tls_server};

thread_local! {
    /// The requests on this connection. The server has a thread for each.
    static REQUESTS: Cell<usize> = const { Cell::new(0) };
    /// The replica that a load balancer has picked for this connection.
    static REPLICA: OnceCell<usize> = const { OnceCell::new() };
}

fn is_reused() -> bool {
    REQUESTS.replace(REQUESTS.get() + 1) > 0
}

/// Starts a server that responds to the record at offset 1 as `respond` says, until its fourth attempt.
fn failing_second_record(respond: impl Fn() -> String + Send + Sync + 'static) -> Server {
    Server::start(
        move |request| match (request.header("keyway-offset"), request.attempt()) {
            ("1", ..4) => respond(),
            _ => OK.to_owned(),
        },
    )
}

/// Runs three records of one key, and returns the attempt of each request for the second.
fn attempts(server: &Server, options: &str) -> Vec<u32> {
    let options =
        format!("--generate 3,1,1 --records 3 --retry 1ms,1,1ms,0 --circuit off {options}");
    server.run(&options).success();
    let requests = server.requests();
    requests
        .iter()
        .filter(|request| request.header("keyway-offset") == "1")
        .map(Request::attempt)
        .collect()
}

#[test]
fn stale_connections_cost_no_attempt() {
    for (connections, batch) in [(1, ""), (8, ""), (32, ""), (4, "--batch 1")] {
        let (opened, all_open) = (AtomicUsize::new(0), Barrier::new(connections));
        // Every connection is dead after its first request. The first ones fill the pool.
        let server = Server::start(move |_| {
            if is_reused() {
                return CLOSE_AFTER.to_owned();
            }
            if opened.fetch_add(1, Ordering::Relaxed) < connections {
                all_open.wait();
            }
            OK.to_owned()
        });
        let run = server.run(&format!(
            "--concurrency {connections} {batch} --generate 200,100,1 --records 200 --retry 1"
        ));
        let (summary, events) = run.success();
        assert_eq!(summary["failed"], 0, "{:?}", failure_reasons(&events));
        assert!(server.requests().len() > 200);
    }
}

#[test]
fn record_that_gets_no_response_is_resent_only_once() {
    assert_eq!(
        attempts(&failing_second_record(|| CLOSE_AFTER.to_owned()), ""),
        [1, 1, 2, 3, 4]
    );
}

#[test]
fn no_resend_after_a_partial_response() {
    let server = failing_second_record(|| format!("{CLOSE_AFTER}HTTP/1.1 2"));
    assert_eq!(attempts(&server, ""), [1, 2, 3, 4]);
}

#[test]
fn no_resend_after_a_timeout() {
    let first_attempts = Arc::new(AtomicUsize::new(0));
    let count = Arc::clone(&first_attempts);
    let server = Server::start(move |request| {
        if (request.header("keyway-offset"), request.attempt()) == ("1", 1) {
            count.fetch_add(1, Ordering::Relaxed);
            loop {
                std::thread::park();
            }
        }
        OK.to_owned()
    });
    attempts(&server, "--handler-timeout 3s");
    assert_eq!(first_attempts.load(Ordering::Relaxed), 1);
}

#[test]
fn only_an_unanswered_retry_uses_a_new_connection() {
    for (status, connections) in [("502 Bad Gateway", 4), ("500 Internal Server Error", 1)] {
        let server = failing_second_record(move || status.to_owned());
        assert_eq!(attempts(&server, ""), [1, 2, 3, 4]);
        assert_eq!(server.connections.load(Ordering::Relaxed), connections);
    }
}

/// Each connection reaches another replica, which fails a few times and then reconnects to its database.
#[test]
fn stale_replicas_cost_no_record() {
    let runs = [(2, 1), (3, 2), (5, 1), (5, 4), (9, 8)].map(|(attempts, failures)| {
        let server = Server::start(move |_| {
            let is_stale = REQUESTS.replace(REQUESTS.get() + 1) < failures;
            if is_stale {
                "500 Internal Server Error"
            } else {
                OK
            }
            .to_owned()
        });
        let options =
            format!("--generate 3,1,1 --records 3 --retry 1ms,1,1ms,{attempts} --dead-letter dead");
        (server.run(&options), failures)
    });
    for (run, failures) in runs {
        let (_, events) = run.success();
        assert_eq!(count_events(&events, "done"), 3);
        assert_eq!(count_events(&events, "start"), 3 + failures);
    }
}

#[test]
fn overload_and_rejection_keep_the_connection() {
    let calls = AtomicUsize::new(0);
    let server = Server::start(move |_| match calls.fetch_add(1, Ordering::Relaxed) {
        0 => "429 Too Many Requests".to_owned(),
        _ => "422 Unprocessable Entity".to_owned(),
    });
    server
        .run("--generate 3,1,1 --records 3 --dead-letter dead")
        .success();
    assert_eq!(server.connections.load(Ordering::Relaxed), 1);
}

#[test]
fn bad_replica_is_left() {
    let (connections, both_open) = (AtomicUsize::new(0), Barrier::new(2));
    let server = Server::start(move |_| {
        let replica =
            REPLICA.with(|it| *it.get_or_init(|| connections.fetch_add(1, Ordering::Relaxed)));
        if replica < 2 && !is_reused() {
            both_open.wait();
        }
        if replica > 0 {
            return OK.to_owned();
        }
        "500 Internal Server Error".to_owned()
    });
    let run = server.run(
        "--generate 400,400,1 --concurrency 2 --records 400 --retry 1ms,1,1ms,0 --circuit off",
    );
    assert_eq!(count_events(&run.success().1, "done"), 400);
    // The backlog keeps two connections busy, so a third has replaced the bad one.
    assert!(server.connections.load(Ordering::Relaxed) > 2);
}

/// More replicas respond 502 than failures may close connections.
#[test]
fn each_unanswered_retry_reaches_another_replica() {
    let connections = AtomicUsize::new(0);
    let server = Server::start(move |_| {
        let replica =
            REPLICA.with(|it| *it.get_or_init(|| connections.fetch_add(1, Ordering::Relaxed)));
        if replica < 100 { "502 Bad Gateway" } else { OK }.to_owned()
    });
    let run = server
        .run("--generate 1,1,1 --records 1 --retry 1ms,1,1ms,101 --circuit off --dead-letter dead");
    assert_eq!(count_events(&run.success().1, "start"), 101);
    assert_eq!(server.connections.load(Ordering::Relaxed), 101);
}

#[test]
fn outage_opens_few_connections() {
    let server = Server::start(|_| {
        format!("{RAW}HTTP/1.1 500 Internal Server Error\r\ncontent-length: 0\r\n\r\n")
    });
    let started = Instant::now();
    let options =
        "--concurrency 4 --generate 50,50,1 --records 50 --retry 1ms,1,1ms,10 --dead-letter dead";
    server.run(options).success();
    assert_eq!(server.requests().len(), 500);
    let periods = 1.0 + started.elapsed().as_secs_f64() / 30.0;
    let connections = server.connections.load(Ordering::Relaxed);
    assert!(
        connections as f64 <= (30.0 + 4.0) * periods,
        "{connections}"
    );
}

#[test]
fn redirect_names_its_target_without_secrets() {
    let server = Server::start(|_| {
        "308 Permanent Redirect\r\nlocation: https://u:hunter2@h/v2/?key=hunter2".to_owned()
    });
    let (_, _, events) = server
        .run("--generate 1,1,1 --retry 1 --until-idle 1s")
        .wait_for_exit();
    let reasons = format!("{:?}", failure_reasons(&events));
    assert!(
        reasons.contains("h/v2/") && !reasons.contains("hunter2"),
        "{reasons}"
    );
}

#[test]
fn handler_ca_is_trusted() {
    let server = tls_server();
    let url = server
        .address
        .replace("http://127.0.0.1", "https://localhost");
    let ca = certificate("localhost.pem");
    let run = Run::with_args(
        &[BINARY_VALUES, "--handler", &url, "--handler-ca", &ca],
        "--generate 3,1,1 --records 3 --retry 1",
    );
    assert_eq!(run.success().0["failed"], 0);
}

#[test]
fn handler_ca_follows_its_file() {
    let server = tls_server();
    let url = server
        .address
        .replace("http://127.0.0.1", "https://localhost");
    let ca = tempfile::NamedTempFile::new().unwrap();
    std::fs::copy(certificate("other.pem"), &ca).unwrap();
    let run = ServerProcess::start(
        keyway("run --generate 1,1,1")
            .args([BINARY_VALUES, "--handler", &url, "--handler-ca"])
            .arg(ca.path()),
    );
    run.wait_for_log("invalid peer certificate");
    std::fs::copy(certificate("localhost.pem"), &ca).unwrap();
    poll_until("a successful attempt", || {
        let (_, metrics) = run.send_request("GET /metrics", &[], "");
        metrics.contains(r#"outcome="done"} 1"#).then_some(())
    });
}

#[test]
fn tls_errors_name_the_option() {
    let pem = certificate("localhost.pem");
    for (handler, options, expected) in [
        (
            "http://h/",
            ["--handler-ca", &pem],
            "need a --handler with an https:// URL",
        ),
        (
            "noop",
            ["--handler-cert", &pem],
            "need a --handler with an https:// URL",
        ),
        (
            "https://h/",
            ["--handler-ca", "/missing"],
            "--handler-ca can't be read",
        ),
        (
            "https://h/",
            ["--handler-key", &pem],
            "--handler-cert is missing",
        ),
        (
            "https://h/",
            ["--handler-cert", &pem],
            "--handler-key must name a PEM file with an unencrypted private key",
        ),
    ] {
        let ca = if options[0] == "--handler-ca" {
            vec![]
        } else {
            vec!["--handler-ca", &pem]
        };
        let (code, stderr) = run_stderr(
            &format!("run --brokers mock --handler {handler}"),
            &[&options[..], &ca].concat(),
        );
        assert!(code == Some(2) && stderr.contains(expected), "{stderr}");
    }
}

#[test]
fn timeouts_are_counted_as_such() {
    let (_listener, address) = unresponsive_port();
    for handler in [
        format!("http://{address}/"),
        "exec:cat >/dev/null".to_owned(),
    ] {
        let run = ServerProcess::start(
            keyway("run --generate 1,1,1 --handler-timeout 100ms --retry 1").args([
                BINARY_VALUES,
                "--handler",
                &handler,
            ]),
        );
        poll_until("a timed-out attempt", || {
            run.send_request("GET /metrics", &[], "")
                .1
                .contains(r#"outcome="timed_out"} 1"#)
                .then_some(())
        });
    }
}
