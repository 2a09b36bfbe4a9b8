//! Express and Flask services get their JSON with the manual's command line, and Starlette finishes its streamed responses.

use std::collections::BTreeSet;

use keyway_tests::cluster::Cluster;
use keyway_tests::command::run_json;
use keyway_tests::peers;
use serde_json::{Value, json};

/// Returns the options that follow `--handler` in the manual's example.
fn documented_options(token_file: &str) -> Vec<String> {
    let manual = include_str!("../../cli/README.md");
    let line = manual
        .lines()
        .find(|line| line.trim_start().starts_with("--content-type"));
    let line = line
        .expect("the example")
        .replace("/run/secrets/token", token_file);
    let (words, quoted) = line.split_once('\'').expect("a quoted header");
    words
        .split_whitespace()
        .chain([quoted.trim_end_matches('\'')])
        .map(str::to_owned)
        .collect()
}

fn assert_service_gets_json(script: &str) {
    let cluster = Cluster::start();
    let topic = cluster.unique("orders");
    cluster.create_topic(&topic, 1, &[]);
    let orders = Vec::from_iter((0..6).map(|number| json!({"number": number, "name": "Zoë"})));
    cluster.produce(
        &topic,
        orders.iter().map(|order| {
            (
                None,
                Some(order["number"].to_string()),
                format!("{order:#}"),
            )
        }),
    );
    let token = tempfile::NamedTempFile::new().expect("a temporary file");
    std::fs::write(&token, "s3cret\n").expect("the file is writable");

    let options = documented_options(token.path().to_str().expect("UTF-8"));
    let printed = peers::with_service(script, &[], |url| {
        let url = format!("{url}orders");
        for more in [&[][..], &["--batch", "4"]] {
            let group = cluster.unique("group");
            let mut arguments = vec![
                "run",
                "-b",
                cluster.bootstrap(),
                "-G",
                &group,
                "-t",
                &topic,
                "--handler",
                &url,
            ];
            arguments.extend(
                options
                    .iter()
                    .map(String::as_str)
                    .chain(more.iter().copied()),
            );
            arguments.extend(["--until-idle", "1s", "--retry", "1"]);
            let run = run_json(&arguments);
            assert_eq!((run.code, &run.json["records"]), (0, &json!(6)), "{run:?}");
        }
    });

    let (mut single, mut batched) = (Vec::new(), Vec::new());
    for body in printed {
        match body {
            Value::Array(batch) => {
                batched.extend(batch.iter().map(|record| record["value"].clone()));
            }
            order => single.push(order),
        }
    }
    for mut received in [single, batched] {
        received.sort_by_key(|order| order["number"].as_u64());
        assert_eq!(received, orders);
    }
}

#[test]
fn express_gets_json() {
    assert_service_gets_json("express_service.cjs");
}

#[test]
fn flask_gets_json() {
    assert_service_gets_json("flask_service.py");
}

#[test]
fn starlette_finishes_streamed_work() {
    let cluster = Cluster::start();
    let (topic, group) = (cluster.unique("prompts"), cluster.unique("group"));
    cluster.create_topic(&topic, 1, &[]);
    let modes = ["short", "long", "crash", "hang"];
    cluster.produce(
        &topic,
        modes.map(|mode| (None, Some(mode.to_owned()), mode)),
    );
    let printed = peers::with_service("starlette_service.py", &[], |url| {
        let brokers = cluster.bootstrap();
        let line = format!(
            "run -b {brokers} -G {group} -t {topic} --handler {url} --content-type text/plain --handler-timeout 3s --records 4"
        );
        let run = run_json(&Vec::from_iter(line.split(' ')));
        assert_eq!((run.code, &run.json["records"]), (0, &json!(4)), "{run:?}");
    });
    let finished = BTreeSet::from_iter(printed.iter().filter_map(Value::as_str));
    assert_eq!(finished, modes.into());
}
