//! `keyway group` without a broker: its options, and a server that does not answer. `tests/broker/group.rs` runs it
//! over a real broker.

use std::io::Write;
use std::time::{Duration, Instant};

use serde_json::Value;

use crate::common::{answer, keyway, output, refusing, silent};

/// Returns the name of the command's error.
fn name(answer: &Value) -> &str {
    answer["error"]["name"].as_str().unwrap()
}

#[test]
fn what_cannot_be_asked_is_bad_input() {
    // Nobody is spoken to. Were it tried, it would be here.
    let (_port, address) = silent();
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
            "group scrub --brokers ADDRESS --group g -X isolation.level=read_uncommitted",
            "bad_config",
        ),
    ] {
        let (code, answer) = answer(&mut keyway(&at(arguments)));
        assert_eq!((code, name(&answer)), (2, expected), "{arguments}");
    }
    for arguments in [
        "group",
        "group inspect --brokers ADDRESS --group g --timeout 0s",
        "group inspect --brokers ADDRESS --group g --timeout 2h",
        "group scrub --brokers ADDRESS --group g --limit 4096",
        "group inspect --brokers ADDRESS --group g --yes",
        "group complete --brokers ADDRESS --group g --topic t --partition 0",
        "group complete --brokers ADDRESS --group g --topic t --partition 0 --offset 9-3",
        "group complete --brokers ADDRESS --group g --topic t --partition -1 --offset 3",
        "group complete --brokers ADDRESS --group g --record t/0/3 --offset 4",
        "group inspect --brokers ADDRESS --group g --watch 0s",
        "group reset --brokers ADDRESS --group g --yes",
        "group reset --brokers ADDRESS --group g --to-earliest --to-latest",
        "group reset --brokers ADDRESS --group g --to-earliest --dry-run --yes",
        "group park --brokers ADDRESS --group g",
        "dead-letters replay --brokers ADDRESS --topic t --no-commit",
        "dead-letters replay --brokers ADDRESS --topic t --error=",
    ] {
        assert_eq!(output(&at(arguments)).status.code(), Some(2), "{arguments}");
    }
}

#[test]
fn a_port_that_says_nothing_is_told_in_time() {
    let (_port, address) = silent();
    for verb in [
        "inspect",
        "scrub --yes",
        "reset --to-latest --yes",
        "park --to t --yes",
        "complete --topic t --partition 0 --offset 1 --yes",
    ] {
        let begun = Instant::now();
        let (code, answer) = answer(&mut keyway(&format!(
            "group {verb} --brokers {address} --group g --timeout 500ms"
        )));
        assert_eq!((code, name(&answer)), (1, "no_answer"), "{answer}");
        assert!(
            begun.elapsed() < Duration::from_secs(5),
            "{:?}",
            begun.elapsed()
        );
    }
}

#[test]
fn a_refused_connection_is_named() {
    let (_port, address) = refusing();
    let (code, answer) = answer(&mut keyway(&format!(
        "group inspect --brokers {address} --group g --timeout 3s"
    )));
    assert_eq!((code, name(&answer)), (1, "no_answer"), "{answer}");
    let detail = answer["error"]["detail"].as_str().unwrap();
    assert!(detail.contains("Connection refused"), "{detail}");
}

#[test]
fn properties_of_a_member_can_stay_in_the_file() {
    let (_port, address) = silent();
    let mut file = tempfile::NamedTempFile::new().unwrap();
    writeln!(
        file,
        "# all of it\nbootstrap.servers={address}\ngroup.id=g\ngroup.protocol=consumer\ngroup.instance.id=one"
    )
    .unwrap();
    let config = file.path().to_str().unwrap();
    let (code, answer) = answer(keyway("group inspect --timeout 500ms --config").arg(config));
    assert_eq!((code, name(&answer)), (1, "no_answer"), "{answer}");
}
