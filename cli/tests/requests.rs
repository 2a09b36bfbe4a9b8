//! The content type and the headers of `--handler http:URL`.

use crate::common::{
    BINARY_VALUES, Run, closed_port, count_events, failure_reasons, keyway, run_stderr, temp_file,
};
use crate::http::{OK, Server};

#[test]
fn content_type_comes_from_an_option() {
    for (options, expected) in [
        (&["--content-type", "json"][..], "application/json"),
        (
            &["--content-type", "text/plain; charset=utf-8"],
            "text/plain; charset=utf-8",
        ),
        (&["--content-type", "record"], "application/octet-stream"),
        (&["-H", "Content-Type: text/csv"], "text/csv"),
    ] {
        let server = Server::start(|_| OK.to_owned());
        Run::with_args(
            options,
            &format!("--handler {} --generate 1,1,1 --records 1", server.address),
        )
        .success();
        assert_eq!(server.requests()[0].header("content-type"), expected);
    }
}

#[test]
fn content_type_is_required_for_a_body() {
    let (_port, address) = closed_port();
    for (options, is_missing) in [
        ("", true),
        ("--pass-headers tenant", true),
        ("--batch 2", false),
        ("--pass-headers ce_*", false),
        (&format!("--schema-registry http://{address}"), false),
    ] {
        let check = format!(
            "config check --brokers mock --generate 1,1,1 --handler http://{address}/ {options}"
        );
        let (code, stderr) = run_stderr(&check, &[]);
        assert_eq!(
            code,
            Some(if is_missing { 2 } else { 0 }),
            "{options}: {stderr}"
        );
        assert_eq!(
            stderr.contains("--content-type is missing"),
            is_missing,
            "{stderr}"
        );
    }
}

#[test]
fn header_secret_follows_its_file() {
    let token = temp_file("\u{feff}old\r\n");
    let server = Server::start(|request| match request.header("authorization") {
        "Bearer new" if request.header("x-tenant") == "{a} b" => OK.to_owned(),
        _ => "401 Unauthorized".to_owned(),
    });
    let header = format!("Authorization: Bearer {{file:{}}}", token.path().display());
    let mut run = Run::from_command(
        keyway("").env("TENANT", "b"),
        &[
            BINARY_VALUES,
            "--header",
            &header,
            "--header",
            "X-Tenant:{a} {env:TENANT}",
        ],
        &format!(
            "--handler {} --generate 1,1,1 --records 1 --retry 50ms,1,50ms,0",
            server.address
        ),
    );
    run.wait_until("a failure", |events| count_events(events, "failed") > 0);
    std::fs::write(&token, "new").unwrap();
    let (_, events) = run.success();
    assert_eq!(
        Vec::from_iter(failure_reasons(&events)),
        ["http: 401 Unauthorized"]
    );
}

#[test]
fn bad_header_is_rejected_without_its_value() {
    for (header, expected) in [
        (
            "A: hunter2 {env:NO_SUCH_VARIABLE}",
            "the variable NO_SUCH_VARIABLE is not set",
        ),
        (
            "A: hunter2 {file:/no/such/file}",
            "/no/such/file can't be read",
        ),
        ("A: hunter2\nB: c", "one line"),
        ("Content-Length: hunter2", "leave it out"),
    ] {
        let (code, stderr) = run_stderr(
            "run --brokers mock --handler http://127.0.0.1:1/ --header",
            &[header],
        );
        assert!(
            code == Some(2) && stderr.contains(expected) && !stderr.contains("hunter2"),
            "{stderr}"
        );
    }
}

#[test]
fn config_show_hides_secrets() {
    let options = [
        "--header",
        "A: hunter2",
        "--schema-registry",
        "http://u:hunter2@h",
        "--oauth-token-command",
        "echo hunter2",
    ];
    let output = keyway("config show --brokers mock")
        .args(options)
        .output()
        .unwrap();
    assert!(
        output.status.success() && !format!("{output:?}").contains("hunter2"),
        "{output:?}"
    );
}

#[test]
fn library_settings_reach_the_engine() {
    for (option, expected) in [
        ("--revoke-wait 1h", "revoke_wait"),
        ("--memory-budget 1MiB", "memory_budget"),
    ] {
        let (code, stderr) = run_stderr(&format!("run --brokers mock {option}"), &[]);
        assert!(code == Some(2) && stderr.contains(expected), "{stderr}");
    }
    let (summary, _) = Run::start(
        "--generate 8,1,1 --records 8 --key-rate 4/s --revoke-wait 30s --memory-budget 64MiB",
    )
    .success();
    assert!(summary["seconds"].as_f64().unwrap() > 0.9, "{summary}");
}

#[test]
fn errors_of_the_engine_name_options() {
    for (options, expected) in [
        ("--memory-budget 1MiB", "--memory-budget"),
        ("--latest-wins --ordering unordered", "--ordering key"),
        ("--latest-wins --tenant header:t", "--latest-wins"),
        ("--tenant header:t --ordering partition", "--ordering"),
        ("--tenant header:t --defer-keys=false", "--defer-keys=false"),
        ("-Xcommit.interval.ms=1", "--commit-interval"),
        ("-Xnum.stream.threads=1", "--concurrency"),
        ("-Xinterceptor.classes=C", "--events"),
        ("-Xsasl.login.class=C", "--oauth-token-command"),
        (
            "-Xprocessing.guarantee=exactly_once_v2",
            "use --exactly-once",
        ),
        ("-Xshutdown.timeout=1", "set the timeout with --grace"),
        ("-Xsasl.oauthbearer.assertion.file=f", "--oauth-token-file"),
    ] {
        let (code, stderr) = run_stderr(&format!("run --brokers mock {options}"), &[]);
        assert!(
            code == Some(2) && stderr.contains(expected),
            "{options}: {stderr}"
        );
        assert!(
            !stderr.contains("::") && !stderr.contains("Keyway's `"),
            "{options}: {stderr}"
        );
    }
}

#[test]
fn logs_name_options_and_users_text_stays() {
    let (code, stderr) = run_stderr("run --brokers mock -Xconcurrency=1", &[]);
    assert!(
        code == Some(2) && stderr.contains("no property `concurrency`: use Keyway's --concurrency"),
        "{stderr}"
    );
    let mut command = keyway(
        "run --brokers mock --handler noop --generate 1,1,1 --records 1 -Xbuffer.memory=1 -Xmax.poll.records=1",
    );
    let output = command.env("RUST_LOG", "keyway=info").output().unwrap();
    let log = String::from_utf8_lossy(&output.stderr);
    for advice in ["--memory-budget bounds", "--concurrency sets"] {
        assert!(log.contains(advice), "{log}");
    }
}

/// Some servers respond 411 to a POST without a length.
#[test]
fn empty_body_has_content_length() {
    let server = Server::start(|_| OK.to_owned());
    let mut run = server.run("--generate 2,2,0 --records 2");
    run.wait_until("a result", |events| {
        count_events(events, "done") + count_events(events, "failed") > 0
    });
    assert_eq!(failure_reasons(&run.events()).first(), None);
    run.success();
    let requests = server.requests();
    let lengths = requests.iter().map(|it| it.header("content-length"));
    assert_eq!(Vec::from_iter(lengths), ["0", "0"]);
}

#[test]
fn config_check_rejects_invalid_port() {
    for (port, code) in [("80800", 2), ("8o80", 2), ("65536", 2), ("65535", 0)] {
        let (actual, stderr) = run_stderr(
            "config check --brokers mock --generate 1,1,1 --handler",
            &[&format!("http://127.0.0.1:{port}/orders"), BINARY_VALUES],
        );
        assert_eq!(actual, Some(code), "{port}: {stderr}");
        assert_eq!(stderr.contains("port must be"), code == 2, "{stderr}");
    }
}
