//! `keyway group` without a broker: option validation and unresponsive servers. `tests/broker/group.rs` tests it
//! against a real broker.

use std::io::{Read, Write};
use std::process::Stdio;

use keyway::testing::MockBroker;
use serde_json::Value;

use crate::common::{
    KillOnDrop, closed_port, keyway, output, poll_until, run_json, run_stderr, temp_file,
    unresponsive_port,
};
use crate::top::terminal;

/// Returns the name of the command's error.
fn error_name(response: &Value) -> &str {
    response["error"]["name"].as_str().unwrap()
}

#[test]
fn invalid_options_exit_with_2() {
    // None of these commands should connect. One that did would only reach this unresponsive port.
    let (_port, address) = unresponsive_port();
    let at = |arguments: &str| arguments.replace("ADDRESS", &address);
    for (arguments, expected) in [
        ("group inspect --group g", "bad_input"),
        ("group scrub --brokers ADDRESS", "bad_input"),
        (
            "group inspect --brokers ADDRESS --group g --config /nowhere/at/all",
            "bad_input",
        ),
        (
            "group inspect --brokers ADDRESS --group g -X no.such.property=1",
            "bad_config",
        ),
        (
            "group scrub --brokers ADDRESS --group g -X offset.store.method=file",
            "bad_config",
        ),
    ] {
        let (code, response) = run_json(&mut keyway(&at(arguments)));
        assert_eq!((code, error_name(&response)), (2, expected), "{arguments}");
    }
    for arguments in [
        "group",
        "group inspect --brokers ADDRESS --group g --timeout 0s",
        "group inspect --brokers ADDRESS --group g --timeout 2h",
        "group scrub --brokers ADDRESS --group g --trouble",
        "group inspect --brokers ADDRESS --group g --yes",
        "group complete --brokers ADDRESS --group g --topic t --partition 0",
        "group complete --brokers ADDRESS --group g --topic t --partition 0 --offset 9-3",
        "group complete --brokers ADDRESS --group g --topic t --partition -1 --offset 3",
        "group complete --brokers ADDRESS --group g --record t/0/3 --offset 4",
        "group inspect --brokers ADDRESS --group g --watch 0s",
        "group reset --brokers ADDRESS --group g --yes",
        "group reset --brokers ADDRESS --group g --to-earliest --to-latest",
        "group park --brokers ADDRESS --group g",
        "dead-letters replay --brokers ADDRESS --topic t --no-commit",
        "dead-letters replay --brokers ADDRESS --topic t --error=",
        "dead-letters replay --brokers ADDRESS --topic t --group a --progress-group b",
    ] {
        assert_eq!(output(&at(arguments)).status.code(), Some(2), "{arguments}");
    }
}

/// The client's own timeouts outlast the test, so only `--timeout` can end a command.
#[test]
fn unresponsive_broker_times_out() {
    let (_port, address) = unresponsive_port();
    for verb in [
        "inspect",
        "scrub --yes",
        "reset --to-latest --yes",
        "park --to t --yes",
        "complete --topic t --partition 0 --offset 1 --yes",
    ] {
        let mut command = keyway(&format!(
            "group {verb} --brokers {address} --group g --timeout 500ms -X socket.timeout.ms=300000 \
             -X socket.connection.setup.timeout.ms=300000 -X api.version.request.timeout.ms=300000"
        ));
        command.stdin(Stdio::null()).stdout(Stdio::piped());
        let mut child = KillOnDrop(command.spawn().unwrap());
        let status = poll_until(&format!("the exit of `{verb}`"), || {
            child.0.try_wait().unwrap()
        });
        let response: Value = serde_json::from_reader(child.0.stdout.take().unwrap()).unwrap();
        assert_eq!(
            (status.code(), error_name(&response)),
            (Some(1), "no_answer"),
            "{response}"
        );
        // The default timeout would end the command too.
        assert!(response.to_string().contains("within 500ms"), "{response}");
    }
}

#[test]
fn reports_connection_refused() {
    let (_port, address) = closed_port();
    let (code, response) = run_json(&mut keyway(&format!(
        "group inspect --brokers {address} --group g --timeout 3s"
    )));
    assert_eq!(
        (code, error_name(&response)),
        (1, "no_answer"),
        "{response}"
    );
    let detail = response["error"]["detail"].as_str().unwrap();
    assert!(detail.contains("Connection refused"), "{detail}");
}

#[test]
fn accepts_member_properties_in_file() {
    let (_port, address) = unresponsive_port();
    let mut file = tempfile::NamedTempFile::new().unwrap();
    writeln!(
        file,
        "# all of it\nbootstrap.servers={address}\ngroup.id=g\ngroup.protocol=consumer\ngroup.instance.id=one"
    )
    .unwrap();
    let config = file.path().to_str().unwrap();
    let (code, response) = run_json(keyway("group inspect --timeout 500ms --config").arg(config));
    assert_eq!(
        (code, error_name(&response)),
        (1, "no_answer"),
        "{response}"
    );
}

#[test]
fn rejects_oversized_config_file() {
    let (_port, address) = closed_port();
    let comments = temp_file("#\n".repeat(1 << 20));
    let mut inspect = keyway(&format!(
        "group inspect -b {address} -G g --timeout 1s --config"
    ));
    let (code, response) = run_json(inspect.arg(comments.path()));
    assert_eq!((code, error_name(&response)), (2, "bad_input"));
    assert!(
        response.to_string().contains("more than 1048576 bytes"),
        "{response}"
    );
}

#[test]
fn dead_letters_cannot_control_the_terminal() {
    const HOSTILE: &[u8] = "boom\x1b]0;title\x07\u{9b}2J\u{202e}\nforged".as_bytes();
    let broker = MockBroker::start(1).unwrap();
    broker.create_topic("dead", 1).unwrap();
    let headers = [
        ("keyway.dlq.topic", Some(&b"orders"[..])),
        ("keyway.dlq.partition", Some(b"0")),
        ("keyway.dlq.offset", Some(b"7")),
        ("keyway.dlq.error", Some(HOSTILE)),
        ("keyway.dlq.group", Some(HOSTILE)),
        ("keyway.dlq.member", Some(HOSTILE)),
    ];
    broker
        .produce_with_headers("dead", 0, HOSTILE, &headers)
        .unwrap();
    for command in [
        "show --partition 0 --offset 0",
        "list",
        "list --summary",
        "list --json",
    ] {
        let (mut user, program) = terminal();
        let line = format!("dead-letters {command} -b {} -t dead", broker.bootstrap());
        assert!(keyway(&line).stdout(program).status().unwrap().success());
        let mut screen = Vec::new();
        poll_until("the end of the output", || {
            // Once the program's side is closed and drained, a read ends or fails with EIO.
            let read = user.read_to_end(&mut screen);
            (!read.is_err_and(|error| error.kind() == std::io::ErrorKind::WouldBlock)).then_some(())
        });
        let screen = String::from_utf8(screen).unwrap();
        assert!(screen.contains("boom"), "{command}: {screen:?}");
        for raw in ["\x1b", "\x07", "\u{9b}", "\u{202e}", "\nforged"] {
            assert!(!screen.contains(raw), "{command}: {screen:?}");
        }
    }
}

#[test]
fn group_name_cannot_forge_a_line() {
    let broker = MockBroker::start(1).unwrap();
    broker.create_topic("t", 1).unwrap();
    for verb in ["reset --to-earliest", "inspect --topic t"] {
        let line = format!("group {verb} --brokers {} --timeout 3s", broker.bootstrap());
        let (code, text) = run_stderr(&line, &["--group", "g\nforged"]);
        assert_eq!(code, Some(1), "{verb}: {text}");
        assert!(
            text.contains(r"group g\nforged") && !text.contains("\nforged"),
            "{verb}: {text}"
        );
    }
}
