//! Configuration from the file, the environment and the command line, and `keyway config`.

use std::fs;
use std::path::Path;
use std::process::Command;

use serde_json::{Value, json};

use crate::common::server::ServerProcess;
use crate::common::{closed_port, keyway, run_json, signal, temp_file, unresponsive_port};

/// Runs a `keyway config` subcommand with `text` as the config file.
fn with_file(command: &mut Command, text: impl AsRef<[u8]>) -> (i32, Value) {
    let file = temp_file(text);
    run_json(command.arg("--json").env("KEYWAY_FILE", file.path()))
}

#[test]
fn flags_override_env_overrides_file() {
    let mut command = keyway("config show --topic c -X group.id=typed --dead-letter-form envelope");
    command.envs([
        ("KEYWAY_DEFAULT_GRACE", "8s"),
        ("KEYWAY_DEFAULT_BATCH", "2"),
        ("KEYWAY_TOPICS", "d"),
        ("KEYWAY_CONCURRENCY", "3"),
        ("KEYWAY_DEAD_LETTER", "dead"),
        ("KEYWAY_X_CLIENT_ID", "me"),
        ("KEYWAY_RATE", ""),
        ("KEYWAY_PORT", "of a service"),
        ("RATE", "7"),
    ]);
    let text = "grace = '20s'\ngroup = 'filed'\ntopics = ['a', 'b']\nrate = '${RATE}/s'\nbrokers = ['a:1', 'b:1']\n\
        [handler]\nconcurrency = 2\n[retry]\nup_to = '5m'\n[kafka]\nclient.id = 'x'\nsession.timeout.ms = 15_000";
    let (code, shown) = with_file(&mut command, text);
    assert_eq!(code, 0, "{shown}");
    for (name, value, from) in [
        ("/options/ordering", "key", "default"),
        ("/options/batch", "2", "KEYWAY_DEFAULT_BATCH"),
        ("/options/grace", "20s", ":1"),
        ("/options/rate", "7/s", ":4"),
        ("/options/brokers", "a:1,b:1", ":5"),
        ("/options/retry", "1s,2,5m,5", ":9"),
        ("/options/concurrency", "3", "KEYWAY_CONCURRENCY"),
        ("/options/topic", "c", "command line"),
        ("/kafka/session.timeout.ms", "15000", ":12"),
        ("/kafka/client.id", "me", "KEYWAY_X_CLIENT_ID"),
        ("/kafka/group.id", "typed", "command line"),
    ] {
        let found = shown.pointer(name).expect(name);
        assert_eq!(found["value"], value, "{name}");
        assert!(found["from"].as_str().unwrap().ends_with(from), "{found}");
    }
    assert_eq!(shown["options"]["group"], Value::Null);
}

#[test]
fn strict_reset_applies_beside_a_start() {
    let (start, strict) = ("start = 'earliest'", "[kafka]\nauto.offset.reset = 'error'");
    for (options, text, expected) in [
        (
            "--start earliest",
            strict,
            [Some("earliest"), Some("error")],
        ),
        (
            "-X auto.offset.reset=error",
            start,
            [Some("earliest"), Some("error")],
        ),
        (
            "-X auto.offset.reset=error",
            "start = 'latest'",
            [None, Some("error")],
        ),
        ("--start latest", strict, [Some("latest"), Some("error")]),
        ("-X auto.offset.reset=latest", start, [None, Some("latest")]),
        (
            "-X auto.offset.reset=latest",
            strict,
            [None, Some("latest")],
        ),
    ] {
        let mut command = keyway(&format!(
            "config show --brokers a:1 --group g --topic t {options}"
        ));
        let (code, shown) = with_file(&mut command, text);
        assert_eq!(code, 0, "{shown}");
        let settings = [
            &shown["options"]["start"],
            &shown["kafka"]["auto.offset.reset"],
        ];
        assert_eq!(
            settings.map(|it| it["value"].as_str()),
            expected,
            "{options} over {text}"
        );
    }
}

#[test]
fn default_commit_interval_follows_causal() {
    for (options, expected) in [("", "1s"), ("--causal", "100ms")] {
        let mut command = keyway(&format!(
            "config show --brokers a:1 --group g --topic t {options}"
        ));
        let (_, shown) = with_file(&mut command, "");
        assert_eq!(shown["options"]["commit-interval"]["value"], expected);
    }
}

#[test]
fn errors_name_the_line_but_not_the_value() {
    for (text, expected) in [
        (
            "\ngruop = 'hunter2'",
            ":2: `gruop`: unknown name; did you mean `group`?",
        ),
        ("[handler]\ntimeuot = '1s'", "`timeout` under [handler]"),
        ("[dead-letters]\nattempts = 1", "`attempts` under [retry]"),
        ("[kafka]\nrate = 1", "above the first [table]"),
        ("'sasl.password' = 'hunter2'", "under [kafka]"),
        ("[kafka]\n'sasl.pasword' = 'hunter2'", "`sasl.password`"),
        ("[kafka]\nsasl.password = hunter2", ":2: "),
        (
            "group = 'hunter2${NOT_SET_HERE}'",
            "NOT_SET_HERE is not set",
        ),
        (
            "group = { file = 'no-such-file' }",
            "no-such-file can't be read",
        ),
        ("group = ['a', 'b']", "one value"),
        (
            "grace = 25",
            ":1: invalid value for `grace`: the unit is missing",
        ),
        ("ordering = 'hunter2'", "one of key, partition"),
        ("drain = 'hunter2'", "true or false"),
        (
            "[handler]\nurl = 'http://u:hunter2@h/'",
            "a user or a password",
        ),
        (
            "[handler]\nurl = 'http://h/'\nexec = 'hunter2'",
            "keep one of the two",
        ),
        ("records = 1\nuntil-idle = '1s'", "`records` is set by"),
        (
            "[kafka]\nsecurity.protocol = 'SASL_PLAINTEXT'\nsasl.mechanism = 'PLAIN'",
            "sasl.username",
        ),
        ("group\u{a0}= 'hunter2'", "no-break space"),
        ("skip-joined = true", "--causal"),
        ("output = 'generated'", "among the topics to consume"),
    ] {
        let (code, rejected) = with_file(
            &mut keyway("config check --brokers mock --generate 1,1,1"),
            text,
        );
        let detail = rejected["error"]["detail"].as_str().expect(text);
        assert!(
            code == 2 && detail.contains(expected) && !detail.contains("hunter2"),
            "{text}: {detail}"
        );
    }
}

#[test]
fn warns_of_typo_and_missing_handler() {
    let mut command = keyway("config check --brokers mock --generate 1,1,1");
    let (code, checked) = with_file(command.env("KEYWAY_HANDLR", "exec:cat"), "");
    let checked = checked.to_string();
    assert!(
        code == 0
            && checked.contains("mean KEYWAY_HANDLER?")
            && checked.contains("no handler is set"),
        "{checked}"
    );
}

#[test]
fn stall_timeout_needs_until_end() {
    for (end, warns) in [("--until-end", false), ("--until-idle 2s", true)] {
        let options = format!("--brokers mock --generate 1,1,1 --stall-timeout 3h {end}");
        let (code, checked) = with_file(&mut keyway(&format!("config check {options}")), "");
        let checked = checked.to_string();
        assert_eq!(
            (code, checked.contains("no effect without")),
            (0, warns),
            "{checked}"
        );
    }
}

#[test]
fn wait_warns_of_a_timeout_without_within() {
    for (within, warns) in [("", true), ("--within 1s", false)] {
        let line = format!("group wait t/0/0 --timeout 3s {within}");
        let output = keyway(line.trim_end()).output().expect("the command runs");
        let stderr = String::from_utf8_lossy(&output.stderr);
        assert_eq!(stderr.contains("set --within"), warns, "{stderr}");
    }
}

#[test]
fn lease_is_duration_or_off() {
    for (lease, code) in [("20s", 0), ("off", 0), ("0", 0), ("0s", 0), ("500ms", 2)] {
        let mut check = keyway("config check --json --brokers mock --generate 1,1,1 --lease");
        assert_eq!(run_json(check.arg(lease)).0, code, "{lease}");
    }
}

#[test]
fn show_redacts_secrets() {
    let secret = temp_file("hunter2\n");
    for handler in [
        "exec = 'curl -u hunter2'",
        "url = 'http://h/hunter2?hunter2'",
    ] {
        let text = format!(
            "brokers = 'u:hunter2@h'\n[handler]\n{handler}\n[kafka]\nsasl.password = 'hunter2'\nclient.id = {{ file = {:?} }}",
            secret.path()
        );
        let (_, shown) = with_file(&mut keyway("config show -X ssl.key.pasword=hunter2"), text);
        assert_eq!(shown["kafka"]["sasl.password"]["value"], "***");
        assert!(!shown.to_string().contains("hunter2"), "{shown}");
    }
}

#[test]
fn rejects_oversized_file() {
    let (code, shown) = with_file(&mut keyway("config show"), "#".repeat((1 << 20) + 1));
    let detail = shown["error"]["detail"].as_str().unwrap();
    assert!(
        code == 2 && detail.contains("more than 1048576 bytes"),
        "{shown}"
    );
}

#[test]
fn reads_windows_encodings() {
    let text = "\u{feff}Group = 'größe'\r\n";
    let wide = text.encode_utf16().flat_map(u16::to_le_bytes).collect();
    for bytes in [text.as_bytes().to_vec(), wide] {
        let (_, shown) = with_file(&mut keyway("config show"), bytes);
        assert_eq!(shown["options"]["group"]["value"], "größe");
    }
}

#[test]
fn latin1_is_rejected_with_its_line() {
    let file = temp_file("");
    fs::write(&file, b"# billing\ngroup.id = 'gr\xf6\xdfe'").unwrap();
    for option in ["--file", "--config"] {
        let (code, shown) = run_json(keyway("config show --json").arg(option).arg(file.path()));
        let detail = shown["error"]["detail"].as_str().unwrap();
        assert!(
            code == 2 && detail.contains("line 2: invalid UTF-8"),
            "{shown}"
        );
    }
}

#[test]
fn sighup_reloads_limits_and_reports_the_rest() {
    let config = temp_file("rate = '1/s'\nconcurrency = 2");
    let mut run = ServerProcess::start(
        keyway("run --generate 200,200,1 --handler sleep:1ms --file").arg(config.path()),
    );
    let reload = |text| {
        fs::write(config.path(), text).unwrap();
        signal(&run.child, "HUP");
    };
    reload("concurrency = 3\nrate = 'fast'");
    run.wait_for_log("nothing has changed");
    run.wait_for_status("/totals/calls_limit", 2);
    reload("concurrency = 9\ngroup = 'other'");
    assert!(
        run.wait_for_log("only with a restart")
            .contains("restart: group runbook=")
    );
    assert_eq!(
        run.wait_for_status("/totals/done", 200)["totals"]["calls_limit"],
        9
    );
    signal(&run.child, "TERM");
    assert_eq!(run.wait_for_exit(), Some(0));
}

#[test]
fn unreachable_cluster_fails_only_with_connect() {
    let (_port, address) = closed_port();
    let check = format!("config check --json --handler noop -G g -t t --brokers {address}");
    assert_eq!(run_json(&mut keyway(&check)).0, 0);
    let (code, checked) = run_json(keyway(&check).args(["--connect", "--timeout", "200ms"]));
    assert_eq!(
        (code, &checked["checks"][1]["result"]),
        (1, &json!("failed"))
    );
}

#[test]
fn check_is_offline_without_connect() {
    let (port, address) = unresponsive_port();
    assert_eq!(
        run_json(
            keyway("config check --json --handler noop -G g -t t --exactly-once -b").arg(address)
        )
        .0,
        0
    );
    port.set_nonblocking(true).unwrap();
    assert!(port.accept().is_err());
}

#[test]
fn shipped_configs_pass_the_check() {
    let secret = temp_file("a-secret-of-sufficient-length");
    for (path, begin, end) in [
        ("deploy/compose/keyway.toml", None, "\0"),
        ("deploy/kubernetes.yml", Some("keyway.toml: |\n"), "\n---"),
        ("docs/configuration.md", Some("```toml\n"), "```"),
    ] {
        let text = fs::read_to_string(Path::new(env!("CARGO_MANIFEST_DIR")).join("..").join(path))
            .unwrap();
        let text = text.replace("/run/secrets/kafka", secret.path().to_str().unwrap());
        let text = text.replace("/run/secrets/keyway/token", secret.path().to_str().unwrap());
        let parts: Vec<&str> =
            begin.map_or(vec![&text], |begin| text.split(begin).skip(1).collect());
        assert!(!parts.is_empty(), "{path}");
        for part in parts {
            let (code, checked) =
                with_file(&mut keyway("config check"), part.split(end).next().unwrap());
            assert_eq!(code, 0, "{path}: {checked}");
        }
    }
}
