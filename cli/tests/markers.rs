//! Checks that the command's output has no secret and nothing of a record's content: on stderr with all of Keyway's
//! log, on stdout, in the reasons among the events, and in the headers of dead letters. `tests/mock/markers.rs` does
//! the same for the library.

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

use crate::common::{keyway, silent};

const MARK: &str = "m4rk3d";

/// Starts a broker whose topic `t` has four marked records.
fn broker() -> MockBroker {
    let broker = MockBroker::start(1).unwrap();
    for topic in ["t", "out", "dead"] {
        broker.create_topic(topic, 1).unwrap();
    }
    for number in 0..4 {
        let (key, value) = (format!("{MARK}-key-{number}"), format!("{MARK}-value"));
        broker
            .produce("t", 0, key.as_bytes(), value.as_bytes())
            .unwrap();
    }
    broker
}

/// Returns the text on stdout and stderr, and the exit code.
fn told(command: &mut Command) -> (String, Option<i32>) {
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
fn assert_unmarked(text: &str) {
    assert!(!text.contains(MARK), "{text}");
}

/// Runs until nothing is left to do. Returns why attempts have failed.
fn run(broker: &MockBroker, handler: &str, options: &str) -> Vec<String> {
    let mut command =
        keyway("run --group g --topic t --until-idle 2s --retry 1ms,1,1ms,2 --dead-letter dead");
    command.args(options.split_whitespace());
    let (text, reasons) = run_over(broker, handler, command);
    assert_unmarked(&text);
    reasons
}

/// Runs a command over this broker. Returns all that it has told, and why attempts have failed.
fn run_over(broker: &MockBroker, handler: &str, mut command: Command) -> (String, Vec<String>) {
    let folder = tempfile::tempdir().unwrap();
    let events = folder.path().join("events");
    let brokers = broker.bootstrap();
    command
        .args(["--brokers", &brokers, "--handler", handler, "--events"])
        .arg(&events);
    let (text, _) = told(&mut command);
    (text, reasons(&events))
}

/// Returns the `reason` of each event that has one. Keys are left out: the file shows them on purpose, to people who
/// ask for it.
fn reasons(events: &Path) -> Vec<String> {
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

/// Checks the headers that were added to dead letters. Returns the number of letters.
fn letters(broker: &MockBroker) -> usize {
    let mut client = ClientConfig::new();
    client
        .set("bootstrap.servers", broker.bootstrap())
        .set("group.id", "reader");
    let group = Group::open(&client, Duration::from_secs(10), OpenTransactions::WaitFor).unwrap();
    let partitions = group.partitions_of("dead").unwrap();
    let from: Vec<_> = partitions
        .into_iter()
        .map(|partition| (partition, 0))
        .collect();
    let mut count = 0;
    let read = group.read(&from, |record| {
        let letter = DeadLetter::open(record).unwrap();
        assert_eq!(letter.value, Some(format!("{MARK}-value").as_bytes()));
        assert_unmarked(&format!("{:?}", letter.story));
        count += 1;
        std::ops::ControlFlow::Continue(())
    });
    read.unwrap();
    count
}

/// Starts a server that refuses each request with this status, and sends back the request's body.
fn echo(status: &'static str) -> String {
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
                    // The record's value alone, so that it is among the bytes that may be quoted.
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

/// Fails if the reason quotes the body or the answer. `--quote-answers` allows that.
#[test]
fn a_server_or_a_child_that_sends_the_record_back_is_not_quoted() {
    for (handler, reason) in [
        (echo("422 Unprocessable Entity"), "http: 422"),
        (echo("500 Internal Server Error"), "http: 500"),
        ("exec:sed -u s/^/no/".to_owned(), "exec: an answer of"),
        (
            r#"exec:sed -u s/offset/offsets/"#.to_owned(),
            "expected one of",
        ),
    ] {
        let broker = broker();
        for reason_given in run(&broker, &handler, "") {
            assert_unmarked(&reason_given);
            assert!(reason_given.contains(reason), "{reason_given}");
        }
        assert_eq!(letters(&broker), 4);
    }
    let broker = broker();
    let reasons = run_quoting(&broker, &echo("422 Unprocessable Entity"));
    assert!(reasons.iter().all(|it| it.contains(MARK)), "{reasons:?}");
}

/// Runs with `--quote-answers`. Returns the reasons.
fn run_quoting(broker: &MockBroker, handler: &str) -> Vec<String> {
    let command = keyway("run --group g --topic t --until-idle 2s --quote-answers");
    run_over(broker, handler, command).1
}

#[test]
fn a_refused_output_or_replay_tells_nothing_of_the_record() {
    for options in [
        "--output out",
        "--output out --exactly-once --commit-interval 100ms",
    ] {
        let broker = broker();
        // The four records in one batch, in its halves, and each by itself: one has failed alone, however they are sent.
        broker.fail_requests(MockRequest::Produce, &[MockFault::MessageTooLarge; 7]);
        for reason in run(&broker, "noop", options) {
            assert_unmarked(&reason);
        }
        letters(&broker);
    }

    let broker = broker();
    run(&broker, "fail:1", "");
    assert_eq!(letters(&broker), 4);
    broker.fail_requests(MockRequest::Produce, &[MockFault::MessageTooLarge; 2]);
    let mut replay = keyway("dead-letters replay --topic dead --to out --yes --json");
    let (text, _) = told(replay.args(["--brokers", &broker.bootstrap()]));
    assert_unmarked(&text);
    assert!(text.contains("MSG_SIZE_TOO_LARGE"), "{text}");
}

#[test]
fn a_refused_option_or_property_tells_no_value_of_it() {
    let folder = tempfile::tempdir().unwrap();
    let file = folder.path().join("properties");
    let secret = format!("{MARK}-secret");
    let (_port, address) = silent();
    let run = |words: &[&str]| {
        let mut command = keyway("run --group g --topic t --until-idle 1s --brokers");
        let (text, code) = told(command.arg(&address).args(words));
        assert_eq!(code, Some(2), "{text}");
        assert_unmarked(&text);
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
    let server = echo("200 OK").replace("//", &format!("//user:{secret}@"));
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
