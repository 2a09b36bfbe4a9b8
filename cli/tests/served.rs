//! `keyway run --http`: what it answers, who may change something, and its bounds.

use std::io::Read;

use serde_json::{Value, json};

use crate::common::served::Served;
use crate::common::{file, keyway, output, said, silent};

const TOKEN: &str = "0123456789abcdef";
const BEARER: &str = "Authorization: Bearer 0123456789abcdef";

/// Options for one record that fails and then waits.
const STUCK: &str = "run --generate 1,1,1 --handler fail:1 --retry 1h,1,1h,9";

const CHANGES: [&str; 6] = [
    "POST /give-up/generated/0/0",
    "POST /retry/generated/0/0",
    "POST /pause",
    "POST /resume",
    "POST /limits?rate=1",
    "POST /stop",
];

fn with_token(arguments: &str) -> Served {
    let token = file(format!("{TOKEN}\r\n"));
    Served::start(keyway(arguments).arg("--http-admin").arg(token.path()))
}

#[test]
fn without_a_token_file_everything_can_be_read_and_nothing_changed() {
    let run = Served::start(&mut keyway(STUCK));
    assert!(run.address.starts_with("127.0.0.1:"));
    for (request, has) in [
        ("GET /", "text/html"),
        ("GET /metrics", "\nkeyway_"),
        ("HEAD /live", "nosniff"),
    ] {
        let (status, answer) = run.ask(request, &[], "");
        assert!(status == 200 && answer.contains(has), "{answer}");
    }
    let status = run.until("/troubles/0/kind", "key_fails");
    assert_eq!(status["troubles"][0]["key"], Value::Null);
    assert_eq!(
        status["member"],
        rustix::system::uname().nodename().to_str().unwrap()
    );
    for change in CHANGES {
        assert_eq!(run.ask(change, &[BEARER], "").0, 403, "{change}");
    }
    assert_eq!(run.ask("GET /status", &["Host: other.example"], "").0, 403);
}

#[test]
fn a_change_needs_the_token_and_no_other_origin() {
    let run = with_token(&format!("{STUCK} --http-host billing.example"));
    run.until("/troubles/0/attempt", 1);
    let (short, long) = (&BEARER[..BEARER.len() - 1], &format!("{BEARER}0"));
    for change in CHANGES {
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
                run.ask(change, headers, "").0,
                status,
                "{change} {headers:?}"
            );
        }
        for method in ["GET", "PUT", "OPTIONS"] {
            let (status, answer) = run.ask(&change.replace("POST", method), &[BEARER], "");
            assert!(
                matches!(status, 404 | 405) && !answer.contains("access-control"),
                "{answer}"
            );
        }
    }
    // The engine takes changes in order, so the status that shows this one would show any before it.
    let own = [
        BEARER,
        "Host: Billing.example:80",
        "Origin: http://billing.example:80",
    ];
    assert_eq!(run.ask(CHANGES[1], &own, "").0, 200);
    let status = run.until("/troubles/0/attempt", 2);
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
fn a_record_is_given_up_and_the_log_is_json_with_its_key() {
    let mut run = with_token(&format!("{STUCK} --dead-letter dead --log json --log-keys"));
    let key = run.until("/troubles/0/attempt", 1)["troubles"][0]["key"].clone();
    for (record, status) in [
        ("other/0/0", 404),
        ("generated/0/7", 409),
        ("generated", 400),
        ("generated/0/0", 200),
    ] {
        assert_eq!(
            run.ask(&format!("POST /give-up/{record}"), &[BEARER], "").0,
            status
        );
    }
    run.until("/totals/dead_letters", 1);
    assert_eq!(run.ask("POST /stop", &[BEARER], "").0, 200);
    assert_eq!(run.end(), Some(0));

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
fn pauses_and_limits_take_effect_and_a_slip_changes_nothing() {
    let run = with_token("run --generate 100,100,1 --handler sleep:1ms --rate 1/s");
    let post = |path: &str, body| run.ask(&format!("POST {path}"), &[BEARER], body).0;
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
    let status = run.until("/partitions/1/paused", json!(["user"]));
    assert_eq!(status["partitions"][0]["paused"], json!([]));
    assert_eq!(status["totals"]["calls_limit"], 16);
    assert_eq!(post("/limits", r#"{"concurrency": 5, "rate": "off"}"#), 200);
    assert_eq!(post("/resume", ""), 200);
    assert_eq!(run.until("/totals/done", 100)["totals"]["calls_limit"], 5);
}

#[test]
fn a_repeated_stop_gives_up_nothing() {
    let mut run = with_token("run --generate 1,1,1 --handler sleep:5s");
    run.until("/totals/calls", 1);
    for _ in 0..3 {
        assert_eq!(run.ask("POST /stop", &[BEARER], "").0, 200);
    }
    assert_eq!(run.end(), Some(0));
}

#[test]
fn silent_and_large_clients_keep_no_probe_out() {
    let run = Served::start(&mut keyway(STUCK));
    let mut silent: Vec<_> = (0..100).map(|_| run.connect()).collect();
    assert_eq!(run.ask("GET /live", &[], "").0, 200);
    // The oldest has made room already, and the newest is closed when its time is over.
    silent[0].set_nonblocking(true).unwrap();
    assert_eq!(silent[0].read(&mut [0]).unwrap(), 0);
    assert_eq!(run.ask("POST /stop", &[], &"x".repeat(5_000)).0, 413);
    assert_eq!(
        run.ask("GET /", &[&format!("Cookie: {}", "x".repeat(200_000))], "")
            .0,
        431
    );
    assert_eq!(run.ask("no HTTP at all", &[], "").0, 400);
    assert_eq!(silent[99].read(&mut [0]).unwrap(), 0);
}

#[test]
fn a_port_that_is_taken_ends_a_run_that_asked_for_it() {
    const RUN: &str = "run --brokers mock --generate 1,1,1 --records 1";
    let (_port, address) = silent();
    let (code, text) = said(RUN, &["--http", &address]);
    assert!(
        code == Some(1) && text.contains("free port") && !text.contains("starts"),
        "{text}"
    );
    let in_image = keyway(RUN).env("KEYWAY_DEFAULT_HTTP", address).output();
    assert_eq!(in_image.unwrap().status.code(), Some(0));
}

#[test]
fn a_weak_token_is_refused() {
    for token in ["", "\n", "hunter2", "two words of some length"].map(file) {
        let run = format!(
            "config check --brokers mock --http 0 --http-admin {}",
            token.path().display()
        );
        assert_eq!(output(&run).status.code(), Some(2));
    }
}
