//! The command's output must contain no secrets and no record contents. This covers stderr at trace level, stdout,
//! failure reasons in the event log, and dead-letter headers. `tests/mock` has the same test for the library.

use std::io::{BufRead, BufReader, Read, Write};
use std::net::TcpListener;
use std::path::Path;
use std::process::{Command, Stdio};
use std::thread;
use std::time::Duration;

use keyway::ClientConfig;
use keyway::dead_letters::DeadLetter;
use keyway::group::{Group, OpenTransactions};
use keyway::testing::{MockBroker, MockFault, MockRequest};
use serde_json::Value;

use crate::common::{BINARY_VALUES, keyway, unresponsive_port};

const SECRET_MARKER: &str = "m4rk3d";

/// Starts a broker whose topic `t` has four records that contain [`SECRET_MARKER`].
fn marked_broker() -> MockBroker {
    let broker = MockBroker::start(1).unwrap();
    for topic in ["t", "out", "dead"] {
        broker.create_topic(topic, 1).unwrap();
    }
    for number in 0..4 {
        let (key, value) = (
            format!("{SECRET_MARKER}-key-{number}"),
            format!("{SECRET_MARKER}-value"),
        );
        broker
            .produce("t", 0, key.as_bytes(), value.as_bytes())
            .unwrap();
    }
    broker
}

/// Returns the combined stdout and stderr, and the exit code.
fn output_of(command: &mut Command) -> (String, Option<i32>) {
    let command = command
        .env("RUST_LOG", "info,keyway=trace")
        .stdin(Stdio::null());
    let output = command.output().unwrap();
    let text = [output.stdout, output.stderr].concat();
    (
        String::from_utf8_lossy(&text).into_owned(),
        output.status.code(),
    )
}

#[track_caller]
fn assert_no_leak(text: &str) {
    assert!(!text.contains(SECRET_MARKER), "{text}");
}

/// Runs until idle. Returns the reasons of the failed attempts.
fn run(broker: &MockBroker, handler: &str, options: &str) -> Vec<String> {
    let mut command =
        keyway("run --group g --topic t --until-idle 2s --retry 1ms,1,1ms,2 --dead-letter dead");
    command.args(options.split_whitespace());
    let (text, reasons) = run_against(broker, handler, command);
    assert_no_leak(&text);
    reasons
}

/// Runs a command against `broker`. Returns its output and the reasons of the failed attempts.
fn run_against(broker: &MockBroker, handler: &str, mut command: Command) -> (String, Vec<String>) {
    let folder = tempfile::tempdir().unwrap();
    let events = folder.path().join("events");
    let brokers = broker.bootstrap();
    command
        .args([
            "--brokers",
            &brokers,
            "--handler",
            handler,
            BINARY_VALUES,
            "--events",
        ])
        .arg(&events);
    let (text, _) = output_of(&mut command);
    (text, failure_reasons(&events))
}

/// Returns the `reason` of each event that has one. Keys are not checked: the opt-in event log shows them on purpose.
fn failure_reasons(events: &Path) -> Vec<String> {
    let text = std::fs::read_to_string(events).unwrap();
    let events = text
        .lines()
        .map(|line| serde_json::from_str::<Value>(line).unwrap());
    let reasons: Vec<String> = events
        .filter_map(|event| event["reason"].as_str().map(str::to_owned))
        .collect();
    assert!(!reasons.is_empty(), "{text}");
    reasons
}

/// Asserts that the headers added to dead letters leak nothing. Returns the number of dead letters.
fn checked_dead_letters(broker: &MockBroker) -> usize {
    let mut client = ClientConfig::new();
    client
        .set("bootstrap.servers", broker.bootstrap())
        .set("group.id", "reader");
    let group = Group::open(&client, Duration::from_secs(60), OpenTransactions::WaitFor).unwrap();
    let partitions = group.partitions_of("dead").unwrap();
    let from: Vec<_> = partitions
        .into_iter()
        .map(|partition| (partition, 0))
        .collect();
    let mut count = 0;
    let read = group.read(&from, |record| {
        let letter = DeadLetter::open(record).unwrap();
        assert_eq!(
            letter.value,
            Some(format!("{SECRET_MARKER}-value").as_bytes())
        );
        assert_no_leak(&format!("{:?}", letter.story));
        count += 1;
        std::ops::ControlFlow::Continue(())
    });
    read.unwrap();
    count
}

/// Starts a server that responds to each request with `status` and echoes the request body.
fn echo_server(status: &'static str) -> String {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let url = format!("http:http://{}/", listener.local_addr().unwrap());
    thread::spawn(move || {
        for stream in listener.incoming() {
            thread::spawn(move || -> Option<()> {
                let mut stream = BufReader::new(stream.ok()?);
                loop {
                    let (mut echoed, mut length) = (Vec::new(), 0);
                    while !echoed.ends_with(b"\r\n\r\n") {
                        let begin = echoed.len();
                        if stream.read_until(b'\n', &mut echoed).ok()? == 0 {
                            return None;
                        }
                        let line = String::from_utf8_lossy(&echoed[begin..]).to_lowercase();
                        if let Some(bytes) = line.strip_prefix("content-length:") {
                            length = bytes.trim().parse().ok()?;
                        }
                    }
                    // Echo only the record's value, so that it falls within the prefix that may be quoted.
                    echoed.clear();
                    stream.by_ref().take(length).read_to_end(&mut echoed).ok()?;
                    let length = echoed.len();
                    let head = format!("HTTP/1.1 {status}\r\ncontent-length: {length}\r\n\r\n");
                    stream.get_mut().write_all(head.as_bytes()).ok()?;
                    stream.get_mut().write_all(&echoed).ok()?;
                }
            });
        }
    });
    url
}

/// A failure reason must not quote the handler's response without `--quote-answers`.
#[test]
fn echoed_records_are_not_quoted() {
    for (handler, reason) in [
        (echo_server("422 Unprocessable Entity"), "http: 422"),
        (echo_server("500 Internal Server Error"), "http: 500"),
    ] {
        let broker = marked_broker();
        for actual in run(&broker, &handler, "") {
            assert_no_leak(&actual);
            assert!(actual.contains(reason), "{actual}");
        }
        assert_eq!(checked_dead_letters(&broker), 4);
    }
    let broker = marked_broker();
    let reasons = run_quoting(&broker, &echo_server("422 Unprocessable Entity"));
    assert!(
        reasons.iter().all(|it| it.contains(SECRET_MARKER)),
        "{reasons:?}"
    );
}

#[test]
fn invalid_responses_are_not_quoted() {
    for child in [
        "exec:cat",
        "exec:sed -u s/^/no/",
        "exec:sed -u s/offset/offsets/",
    ] {
        let broker = marked_broker();
        let mut command = keyway("run --group g --topic t --brokers");
        let (text, code) = output_of(command.args([&broker.bootstrap(), "--handler", child]));
        assert!(
            code == Some(1) && text.contains("exec: a response of"),
            "{text}"
        );
        assert_no_leak(&text);
    }
}

/// Runs with `--quote-answers`. Returns the reasons of the failed attempts.
fn run_quoting(broker: &MockBroker, handler: &str) -> Vec<String> {
    let command = keyway("run --group g --topic t --until-idle 2s --quote-answers");
    run_against(broker, handler, command).1
}

#[test]
fn produce_errors_leak_no_record() {
    for options in [
        "--output out",
        "--output out --exactly-once --commit-interval 100ms",
    ] {
        let broker = marked_broker();
        // Enough produce errors to fail the batch of four, both of its halves and the single records, so that one
        // record fails on its own however they are batched.
        broker.fail_requests(MockRequest::Produce, &[MockFault::MessageTooLarge; 7]);
        for reason in run(&broker, "noop", options) {
            assert_no_leak(&reason);
        }
        checked_dead_letters(&broker);
    }

    let broker = marked_broker();
    run(&broker, "fail:1", "");
    assert_eq!(checked_dead_letters(&broker), 4);
    // The batch of four, its first half, and the first record.
    broker.fail_requests(MockRequest::Produce, &[MockFault::MessageTooLarge; 3]);
    let mut replay = keyway("dead-letters replay --topic dead --to out --allow-stale --yes --json");
    let (text, _) = output_of(replay.args(["--brokers", &broker.bootstrap()]));
    assert_no_leak(&text);
    assert!(text.contains("MSG_SIZE_TOO_LARGE"), "{text}");
}

#[test]
fn config_errors_leak_no_value() {
    let folder = tempfile::tempdir().unwrap();
    let file = folder.path().join("properties");
    let secret = format!("{SECRET_MARKER}-secret");
    let (_port, address) = unresponsive_port();
    let run = |words: &[&str]| {
        let mut command = keyway("run --group g --topic t --output out --until-idle 1s --brokers");
        let (text, code) = output_of(command.arg(&address).args(words));
        assert_eq!(code, Some(2), "{text}");
        assert_no_leak(&text);
        text
    };
    for property in [
        "sasl.pasword",
        "security.protocol",
        "sasl.jaas.config",
        "linger.ms",
    ] {
        let text = run(&["-X", &format!("{property}={secret}")]);
        assert!(text.contains(property), "{text}");
    }
    run(&["-X", &format!("sasl.password:{secret}")]);
    run(&["-X", "sasl.password=correct", &secret]);
    let server = echo_server("200 OK").replace("//", &format!("//user:{secret}@"));
    run(&["--handler", &server]);
    for line in [
        secret.clone(),
        format!("linger.ms={secret} # mine"),
        format!("sasl.pasword={secret}"),
        format!("sasl.password: {secret}==\nno.such.property=1"),
    ] {
        std::fs::write(&file, line).unwrap();
        run(&["--config", file.to_str().unwrap()]);
    }
}
