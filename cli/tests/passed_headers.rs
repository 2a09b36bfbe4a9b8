//! `--pass-headers`. `tests/interop/cloud_events.rs` tests it with the CloudEvents SDK.

use crate::common::BINARY_VALUES;
use crate::common::run_stderr;
use crate::common::topic::{Topic, finish};
use crate::http::{OK, Server};

const RESERVED: &str = "Host content_length Transfer-Encoding content-encoding Connection TE Upgrade Expect Forwarded \
    x.forwarded.host Proxy AUTHORIZATION Proxy-Authorization Cookie X-Api-Key \
    app-api-key Idempotency_Key keyway-offset keyway_topic traceparent User-Agent";

const ONLY_BY_NAME: &str = "signature destination origin X_Forwarded_For X-Original-URL X-HTTP-Method-Override X-Real-IP remote_user app-override";

#[test]
fn ordinary_names_pass_if_typed_in_full() {
    let (topic, server) = (Topic::new(), Server::start(|_| OK.to_owned()));
    let headers = Vec::from_iter(ONLY_BY_NAME.split(' ').map(|name| (name, Some("passed"))));
    topic.add("k", Some("v"), &headers);
    let options = format!(
        "--records 1 {BINARY_VALUES} --pass-headers app-*,{}",
        ONLY_BY_NAME.replace(' ', ",")
    );
    finish(&mut topic.command(&server.address, &options), 0);
    let request = server.requests().remove(0);
    assert_eq!(
        request
            .headers
            .iter()
            .filter(|(_, value)| value == "passed")
            .count(),
        headers.len()
    );
}

#[test]
fn event_gains_no_content_type() {
    let (topic, server) = (Topic::new(), Server::start(|_| OK.to_owned()));
    topic.add("k", Some("event"), &[("ce_specversion", Some("1.0"))]);
    topic.add("k", Some("other"), &[]);
    finish(
        &mut topic.command(&server.address, "--records 2 --pass-headers ce_*"),
        0,
    );
    let requests = server.requests().into_iter();
    let has_type = requests.map(|it| it.headers.iter().any(|(name, _)| name == "content-type"));
    assert_eq!(Vec::from_iter(has_type), [false, true]);
}

#[test]
fn forbidden_names_are_usage_errors() {
    let server = Server::start(|_| OK.to_owned());
    let reject = |handler: &str, arguments: &[&str], expected: &str| {
        let (code, stderr) = run_stderr(
            &format!("config check --brokers mock --handler {handler} --pass-headers"),
            arguments,
        );
        assert!(
            code == Some(2) && stderr.contains(expected),
            "{arguments:?}: {stderr}"
        );
    };
    for name in RESERVED.split(' ').chain(["keyway_*", "x-forwarded-h*"]) {
        reject(&server.address, &[&format!("tenant,{name}")], "can't set");
    }
    for prefix in ["x-*", "X_*", "c*", "Auth*"] {
        reject(&server.address, &[prefix], "use a longer one");
    }
    for malformed in ["*", "all", "a*b", "a b", ":authority", "a\r\nb", "a,,b"] {
        reject(&server.address, &[malformed], "list names");
    }
    reject(&server.address, &["App_Id", "-H", "app-id: 1"], "both set");
    reject(&server.address, &["a", "--batch", "2"], "in its JSON");
    reject("exec:cat", &["a"], "in its JSON");
}

#[test]
fn record_sets_only_the_passed_headers() {
    let (topic, server) = (Topic::new(), Server::start(|_| OK.to_owned()));
    let others = [
        "app-id",
        "APP_ID",
        "app.id",
        "app~id",
        "app-a\r\nhost",
        "tenants",
        "ce_source",
    ];
    let mut headers = Vec::from_iter(
        RESERVED
            .split(' ')
            .chain(ONLY_BY_NAME.split(' '))
            .chain(others)
            .map(|name| (name, Some("forged"))),
    );
    headers.extend([
        ("tenant", Some("first")),
        ("Tenant", Some("Zoë 100%")),
        ("app-twice", Some("1")),
        ("app_twice", Some("2")),
        ("app-null", Some("1")),
        ("app-null", None),
        ("app-empty", Some("")),
        ("CE_Subject", Some("\"€\" %,=\r\nhost: x")),
        ("content-type", Some("a/b\r\nhost: x")),
        ("ce_datacontenttype", Some("text/csv")),
    ]);
    topic.add("k", Some("v"), &headers);
    let [plain, mut passed] = [BINARY_VALUES, "--pass-headers tenant,app-*,ce_*"].map(|option| {
        finish(
            &mut topic.command(
                &server.address,
                &format!("--records 1 -H app-id:7 -H ce-source:/s {option}"),
            ),
            0,
        );
        let request = server.requests().remove(0);
        assert_eq!(
            (&*request.line, &*request.body),
            ("POST / HTTP/1.1", &b"v"[..])
        );
        Vec::from_iter(
            request
                .headers
                .iter()
                .map(|(name, value)| format!("{name}: {value}")),
        )
    });
    let removed = Vec::from_iter(plain.iter().filter(|line| !passed.contains(line)));
    assert_eq!(removed, ["content-type: application/octet-stream"]);
    passed.retain(|line| !plain.contains(line));
    passed.sort();
    assert_eq!(
        passed,
        [
            "app-empty: ",
            "app_twice: 2",
            "ce-subject: %22%E2%82%AC%22%20%25,=%0D%0Ahost:%20x",
            "content-type: text/csv",
            "tenant: Zoë 100%"
        ]
    );
}

#[test]
fn invalid_headers_reject_the_record() {
    let (topic, server) = (Topic::new(), Server::start(|_| OK.to_owned()));
    for value in ["hunter2\r\nhost: x", "hunter2\n", "hunter2\0"] {
        topic.add(value, Some("v"), &[("app-a", Some(value))]);
    }
    let names = Vec::from_iter((0..101).map(|n| format!("app-{n}")));
    let many = Vec::from_iter(names.iter().map(|name| (&**name, Some("1"))));
    topic.add("over", Some("v"), &many);
    topic.add("fits", Some("v"), &many[1..]);
    let (summary, log) = finish(
        &mut topic.command(
            &server.address,
            &format!("--pass-headers app-* --until-idle 200ms {BINARY_VALUES}"),
        ),
        1,
    );
    assert_eq!(
        (summary["failed"].as_u64(), server.requests().len()),
        (Some(4), 1)
    );
    assert!(
        log.contains("--pass-headers") && !log.contains("hunter2"),
        "{log}"
    );
}
