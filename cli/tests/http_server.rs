//! The server of `keyway run --http`: its endpoints, authorization and limits.

use std::io::Read;
use std::process::Command;

use serde_json::{Value, json};

use crate::common::server::ServerProcess;
use crate::common::{keyway, output, run_stderr, temp_file, unresponsive_port};
use crate::exec_child;

const TOKEN: &str = "0123456789abcdef";
const BEARER: &str = "Authorization: Bearer 0123456789abcdef";

/// Options for one record that fails and then waits for its retry.
const STUCK_RUN: &str = "run --generate 1,1,1 --handler fail:1 --retry 1h,1,1h,9";

const ADMIN_REQUESTS: [&str; 8] = [
    "POST /give-up/generated/0/0",
    "POST /retry/generated/0/0",
    "POST /retry",
    "POST /probe",
    "POST /pause",
    "POST /resume",
    "POST /limits?rate=1",
    "POST /stop",
];

fn with_token(arguments: &str) -> ServerProcess {
    command_with_token(&mut keyway(arguments))
}

fn command_with_token(command: &mut Command) -> ServerProcess {
    let token = temp_file(format!("{TOKEN}\r\n"));
    ServerProcess::start(command.arg("--http-admin").arg(token.path()))
}

#[test]
fn read_only_without_token_file() {
    let run = ServerProcess::start(&mut keyway(STUCK_RUN));
    assert!(run.address.starts_with("127.0.0.1:"));
    for (request, expected) in [
        ("GET /", "text/html"),
        ("GET /metrics", "\nkeyway_"),
        ("HEAD /live", "nosniff"),
    ] {
        let (status, response) = run.send_request(request, &[], "");
        assert!(status == 200 && response.contains(expected), "{response}");
    }
    let status = run.wait_for_status("/troubles/0/kind", "key_fails");
    assert_eq!(status["troubles"][0]["key"], Value::Null);
    assert_eq!(
        status["member"],
        rustix::system::uname().nodename().to_str().unwrap()
    );
    for request_line in ADMIN_REQUESTS {
        assert_eq!(
            run.send_request(request_line, &[BEARER], "").0,
            403,
            "{request_line}"
        );
    }
    assert_eq!(
        run.send_request("GET /status", &["Host: other.example"], "")
            .0,
        403
    );
}

#[test]
fn admin_requests_need_token_and_same_origin() {
    let run = with_token(&format!("{STUCK_RUN} --http-host billing.example"));
    run.wait_for_status("/troubles/0/attempt", 1);
    let (short, long) = (&BEARER[..BEARER.len() - 1], &format!("{BEARER}0"));
    for request_line in ADMIN_REQUESTS {
        for (headers, status) in [
            (&[][..], 401),
            (&["Authorization: Bearer "], 401),
            (&[short], 401),
            (&[long], 401),
            (&[BEARER, "Origin: https://other.example"], 403),
            (&[BEARER, "Origin: http://127.0.0.1:1"], 403),
            (&[BEARER, "Origin: null"], 403),
            (
                &[
                    BEARER,
                    "Host: other.example",
                    "Origin: http://other.example",
                ],
                403,
            ),
        ] {
            assert_eq!(
                run.send_request(request_line, headers, "").0,
                status,
                "{request_line} {headers:?}"
            );
        }
        for method in ["GET", "PUT", "OPTIONS"] {
            let (status, response) =
                run.send_request(&request_line.replace("POST", method), &[BEARER], "");
            assert!(
                matches!(status, 404 | 405) && !response.contains("access-control"),
                "{response}"
            );
        }
    }
    // The engine applies admin requests in order, so once the status shows this request's effect, it would also show
    // that of any earlier request.
    let same_origin = [
        BEARER,
        "Host: Billing.example:80",
        "Origin: http://billing.example:80",
    ];
    assert_eq!(run.send_request(ADMIN_REQUESTS[1], &same_origin, "").0, 200);
    let status = run.wait_for_status("/troubles/0/attempt", 2);
    let events = status["events"]
        .as_array()
        .unwrap()
        .iter()
        .map(|event| &event["what"]);
    let events: Vec<_> = events.filter(|what| *what != "trouble_began").collect();
    assert_eq!(events, ["started", "assigned", "retried"]);
    assert!(!run.log().contains(TOKEN));
}

#[test]
fn give_up_endpoint_and_json_log_with_keys() {
    let mut run = with_token(&format!(
        "{STUCK_RUN} --dead-letter dead --log json --log-keys"
    ));
    let key = run.wait_for_status("/troubles/0/attempt", 1)["troubles"][0]["key"].clone();
    for (record, status) in [
        ("other/0/0", 404),
        ("generated/0/7", 409),
        ("generated", 400),
        ("generated/0/0", 200),
    ] {
        assert_eq!(
            run.send_request(&format!("POST /give-up/{record}"), &[BEARER], "")
                .0,
            status
        );
    }
    run.wait_for_status("/totals/dead_letters", 1);
    assert_eq!(run.send_request("POST /stop", &[BEARER], "").0, 200);
    assert_eq!(run.wait_for_exit(), Some(0));

    let lines: Vec<Value> = run
        .log()
        .lines()
        .map(|line| serde_json::from_str(line).expect(line))
        .collect();
    assert!(key.is_string());
    assert!(
        lines
            .iter()
            .any(|line| line["key"] == key && line["topic"] == "generated" && line["offset"] == 0)
    );
    assert!(
        lines
            .iter()
            .any(|line| line["handler"] == "fail:1" && line["group"] == "keyway-run")
    );
}

#[test]
fn pause_and_limits_apply_only_if_valid() {
    let run = with_token("run --generate 100,100,1 --handler sleep:1ms --rate 1/s");
    let post = |path: &str, body| run.send_request(&format!("POST {path}"), &[BEARER], body).0;
    for path in [
        "/pause?partiton=generated-1",
        "/limits",
        "/limits?concurrency=3&rate=0",
        "/limits?rate=1&rate=2",
    ] {
        assert_eq!(post(path, ""), 400, "{path}");
    }
    assert_eq!(post("/pause?partition=generated-9", ""), 404);
    assert_eq!(post("/pause", "partition=generated%2F1"), 200);
    let status = run.wait_for_status("/partitions/1/paused", json!(["user"]));
    assert_eq!(status["partitions"][0]["paused"], json!([]));
    assert_eq!(status["totals"]["calls_limit"], 16);
    assert_eq!(post("/limits", r#"{"concurrency": 5, "rate": "off"}"#), 200);
    assert_eq!(post("/resume", ""), 200);
    assert_eq!(
        run.wait_for_status("/totals/done", 100)["totals"]["calls_limit"],
        5
    );
}

#[test]
fn repeated_stop_abandons_nothing() {
    // The handler finishes two seconds after the gate file is removed, which is time enough to abandon it.
    let gate = temp_file("");
    let handler = exec_child::handler(&format!(
        "read -r line; while [ -e {} ]; do sleep 0.1; done; sleep 2; respond done",
        gate.path().display()
    ));
    let mut run = command_with_token(keyway("run --generate 1,1,1 --handler").arg(handler));
    run.wait_for_status("/totals/calls", 1);
    for _ in 0..3 {
        assert_eq!(run.send_request("POST /stop", &[BEARER], "").0, 200);
    }
    drop(gate);
    assert_eq!(run.wait_for_exit(), Some(0));
}

#[test]
fn slow_or_huge_requests_do_not_block_probes() {
    let run = ServerProcess::start(&mut keyway(STUCK_RUN));
    let mut silent: Vec<_> = (0..100).map(|_| run.connect()).collect();
    assert_eq!(run.send_request("GET /live", &[], "").0, 200);
    // The oldest connection has already been evicted, and the newest is closed when it times out.
    silent[0].set_nonblocking(true).unwrap();
    assert_eq!(silent[0].read(&mut [0]).unwrap(), 0);
    assert_eq!(
        run.send_request("POST /stop", &[], &"x".repeat(5_000)).0,
        413
    );
    assert_eq!(
        run.send_request("GET /", &[&format!("Cookie: {}", "x".repeat(200_000))], "")
            .0,
        431
    );
    assert_eq!(run.send_request("no HTTP at all", &[], "").0, 400);
    assert_eq!(silent[99].read(&mut [0]).unwrap(), 0);
}

#[test]
fn port_in_use_fails_only_if_explicit() {
    const RUN: &str = "run --brokers mock --generate 1,1,1 --records 1";
    let (_port, address) = unresponsive_port();
    let (code, text) = run_stderr(RUN, &["--http", &address]);
    assert!(
        code == Some(1) && text.contains("free port") && !text.contains("starts"),
        "{text}"
    );
    let in_image = keyway(RUN).env("KEYWAY_DEFAULT_HTTP", address).output();
    assert_eq!(in_image.unwrap().status.code(), Some(0));
}

#[test]
fn rejects_weak_token() {
    for token in ["", "\n", "hunter2", "two words of some length"].map(temp_file) {
        let run = format!(
            "config check --brokers mock --http 0 --http-admin {}",
            token.path().display()
        );
        assert_eq!(output(&run).status.code(), Some(2));
    }
}

#[test]
fn rejections_are_logged_and_bulk_requests_report_their_effect() {
    let run = with_token(STUCK_RUN);
    run.wait_for_status("/troubles/0/attempt", 1);
    assert_eq!(run.send_request("POST /stop?token=hunter2", &[], "").0, 401);
    let line = run.wait_for_log("an admin request was rejected");
    assert!(
        line.contains("stop") && line.contains("401") && !line.contains("hunter2"),
        "{line}"
    );
    assert_eq!(run.send_request("POST /probe", &[BEARER], "").0, 409);
    let (_, response) = run.send_request("POST /retry", &[BEARER], "");
    assert!(
        response.contains("1 failing record: tried again now"),
        "{response}"
    );
    run.wait_for_status("/troubles/0/attempt", 2);
}
