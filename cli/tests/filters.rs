//! `--skip-tombstones` and `--only-header`. The engine's behaviour tests cover outages and causal delivery.

use crate::common::topic::{Topic, finish};
use crate::common::{BINARY_VALUES, run_stderr, temp_file};
use crate::exec_child;
use crate::http::{OK, Server};

const CHILD: &str = r#"while read -r line; do case $line in *'"value":null'*) exit 1;; *) respond done;; esac; done"#;

/// Returns a server that, like [`CHILD`], fails on a null value.
fn server() -> Server {
    Server::start(|request| {
        let body = String::from_utf8_lossy(&request.body);
        let is_null = body.is_empty() || body.contains(r#""value":null"#);
        if is_null { "400 Bad Request" } else { OK }.to_owned()
    })
}

/// Returns a topic in which only every `step`th record has a value.
fn tombstones(count: u32, step: u32) -> Topic {
    let topic = Topic::new();
    (0..count).for_each(|n| topic.add(n.to_string(), (n % step == 0).then_some("v"), &[]));
    topic
}

#[test]
fn tombstones_are_skipped_and_counted() {
    let (topic, server) = (tombstones(50, 10), server());
    for handler in [&exec_child::handler(CHILD), &server.address] {
        for (options, records, filtered) in [
            ("--until-idle 200ms", 50, 45),
            ("--records 50 --batch 4", 50, 45),
            ("--records 25 --ordering partition", 25, 22),
        ] {
            let (summary, _) = finish(
                topic
                    .command(handler, options)
                    .args(["--skip-tombstones", BINARY_VALUES]),
                0,
            );
            let counts =
                ["records", "filtered", "failed"].map(|name| summary[name].as_u64().unwrap());
            assert_eq!(counts, [records, filtered, 0], "{handler} {options}");
        }
    }
}

#[test]
fn rejected_tombstone_names_the_option() {
    let (topic, server) = (tombstones(3, 2), server());
    for handler in [&exec_child::handler(CHILD), &server.address] {
        for batch in ["", "--batch 4"] {
            let (_, log) = finish(
                &mut topic.command(
                    handler,
                    &format!("--until-idle 200ms --retry 10ms,1,10ms,1 {BINARY_VALUES} {batch}"),
                ),
                1,
            );
            assert!(log.contains("null value: --skip-tombstones"), "{log}");
        }
    }
}

#[test]
fn filtered_records_do_not_lift_dead_letter_limits() {
    let (topic, server) = (
        tombstones(3_000, 10),
        Server::start(|_| "400 Bad Request".to_owned()),
    );
    let options = "--skip-tombstones --dead-letter dead --until-idle 1s --concurrency 1";
    let (_, log) = finish(
        topic.command(&server.address, options).arg(BINARY_VALUES),
        1,
    );
    assert!(
        log.contains("none was done") && !log.contains("null value"),
        "{log}"
    );
}

#[test]
fn filters_come_from_flags_variables_and_files() {
    let (topic, server) = (Topic::new(), Server::start(|_| OK.to_owned()));
    let (a, b, eu) = (
        ("type", Some("a")),
        ("Type", Some("b=")),
        ("region", Some("eu")),
    );
    let other = ("type", Some("A"));
    for headers in [
        &[a, eu][..],
        &[eu, b],
        &[other, a, eu],
        &[a, other, eu],
        &[a],
        &[("type", None), eu],
        &[],
    ] {
        topic.add("k", Some(""), headers);
    }
    topic.add("k", None, &[a, eu]);
    let file = temp_file(
        "[handler]\nskip-tombstones = true\nonly-header = ['type=a', 'type=b=', 'region=eu']\npass-headers = ['region']",
    );
    let command = || topic.command(&server.address, &format!("--records 8 {BINARY_VALUES}"));
    for command in [
        command().args("--skip-tombstones --only-header type=a,type=b= --only-header region=eu --pass-headers region".split(' ')),
        command().envs([("KEYWAY_SKIP_TOMBSTONES", "true"), ("KEYWAY_ONLY_HEADER", "type=a, type=b=, region=eu"), ("KEYWAY_PASS_HEADERS", "ce_*, region")]),
        command().arg("--file").arg(file.path()),
    ] {
        assert_eq!(finish(command, 0).0["filtered"], 5);
        let requests = server.requests();
        let seen = requests.iter().map(|it| [it.header("keyway-offset"), it.header("region")]);
        assert_eq!(Vec::from_iter(seen), [["0", "eu"], ["1", "eu"], ["2", "eu"]]);
    }
}

#[test]
fn malformed_filter_is_a_usage_error() {
    for filter in [
        "type",
        "type=",
        "=a",
        "type=a,b",
        "type!=a",
        "type==a",
        "type=order.*",
    ] {
        let (code, stderr) = run_stderr("config check --brokers mock --only-header", &[filter]);
        assert!(
            code == Some(2) && stderr.contains("type=created"),
            "{filter}: {stderr}"
        );
    }
}
