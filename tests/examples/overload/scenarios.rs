//! The scenarios against HTTP servers. Those of one part run at the same time, each with its own group and server.

use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::Arc;
use std::thread;
use std::time::Duration;

use keyway_tests::benchmarks::{median, print_figures};
use keyway_tests::cluster::Cluster;
use keyway_tests::http_process::HttpProcess;
use serde_json::{Value, json};

use crate::server::{Limit, Server};

/// The seconds that are measured, after the first call.
const MEASURED: Range<u64> = 10..60;

/// The capacity halves and doubles at these seconds.
const CHANGES: [u64; 2] = [20, 40];

fn changing_capacity(second: u64) -> usize {
    if (CHANGES[0]..CHANGES[1]).contains(&second) {
        25
    } else {
        50
    }
}

/// Creates a topic with four partitions, whose values are their keys.
fn topic(keys: usize) -> String {
    let cluster = Cluster::start();
    let topic = cluster.unique("overload");
    cluster.create_topic(&topic, 4, &[]);
    let record = |key: usize| (Some(key as i32 % 4), Some(key.to_string()), key.to_string());
    cluster.produce(&topic, (0..60_000).map(|n| record(n % keys)));
    topic
}

/// Runs a group until the measurement ends. Returns its server, and the first member's limit over time.
fn run(
    topic: &str,
    members: usize,
    options: &str,
    limit: Limit,
    latency_millis: u64,
) -> (Arc<Server>, Vec<(f64, f64)>) {
    let (cluster, (server, url)) = (Cluster::start(), Server::start(limit, latency_millis));
    let (brokers, group) = (cluster.bootstrap(), cluster.unique("group"));
    let start = |member| {
        let command = format!(
            "run --brokers {brokers} --group {group} --topic {topic} --start earliest --handler {url}/{member} --content-type text/plain {options}"
        );
        HttpProcess::command(&Vec::from_iter(command.split(' ')))
    };
    let processes: Vec<_> = (0..members).map(start).collect();
    let mut limits = Vec::new();
    while server.now().as_secs() < MEASURED.end {
        let status = processes[0].status();
        limits.extend(
            status["routes"][0]["effective_limit"]
                .as_f64()
                .map(|limit| (server.now().as_secs_f64(), limit)),
        );
        thread::sleep(Duration::from_millis(250));
    }
    (server, limits)
}

fn summary(server: &Server, capacity: f64) -> Value {
    let ((throughput, rejections), (_, overall)) =
        (server.rates(MEASURED), server.rates(0..MEASURED.end));
    let retries = server
        .calls(0..u64::MAX)
        .iter()
        .filter(|call| call.attempt > 1)
        .count();
    json!({
        "share_of_capacity": throughput / capacity,
        "rejections_per_100": rejections,
        "rejections_per_100_with_start": overall,
        "attempts_used": retries,
    })
}

/// A name, and the function that returns the figures.
type Scenario<'a> = (&'static str, &'a (dyn Fn() -> Value + Sync));

fn print_all(scenarios: &[Scenario<'_>]) {
    thread::scope(|scope| {
        for (name, measure) in scenarios {
            scope.spawn(move || print_figures(name, &measure()));
        }
    });
}

pub(crate) fn limited() {
    let topic = &topic(2_000);
    let concurrency_limit = |ceiling| {
        let (server, _) = run(
            topic,
            1,
            &format!("--concurrency {ceiling}"),
            Limit::Concurrency(|_| 50),
            200,
        );
        summary(&server, 250.0)
    };
    let rate_limit = || {
        summary(
            &run(topic, 1, "--concurrency 16", Limit::Rate(50), 20).0,
            50.0,
        )
    };
    print_all(&[
        ("ceiling-200", &|| concurrency_limit(200)),
        ("ceiling-1000", &|| concurrency_limit(1_000)),
        ("rate-limit", &rate_limit),
        ("queue", &|| queueing(topic)),
        ("changing-capacity", &|| changing(topic)),
        ("four-members", &|| four_members(topic)),
    ]);
}

fn queueing(topic: &str) -> Value {
    let (server, _) = run(
        topic,
        1,
        "--concurrency 400 --adaptive",
        Limit::Queue(20),
        100,
    );
    // Calls take a constant time, so the workers move in step, and a call waits for a whole one or not at all. The median
    // would jump between the two.
    let mut latencies: Vec<_> = server
        .calls(MEASURED)
        .iter()
        .filter_map(|call| Some(call.took?.as_secs_f64()))
        .collect();
    json!({
        "share_of_capacity": server.rates(MEASURED).0 / 200.0,
        "latency_ratio": latencies.iter().sum::<f64>() / latencies.len() as f64 / 0.1,
        "median_latency_ratio": median(&mut latencies) / 0.1,
    })
}

fn changing(topic: &str) -> Value {
    let (server, limits) = run(
        topic,
        1,
        "--concurrency 200",
        Limit::Concurrency(changing_capacity),
        200,
    );
    let [halved, doubled] = CHANGES.map(|change| {
        let has_followed = |after: &u64| {
            let (throughput, rejections) = server.rates(change + after..change + after + 3);
            throughput >= 0.85 * 5.0 * changing_capacity(change) as f64 && rejections <= 5.0
        };
        (0..17).find(has_followed)
    });
    json!({
        "follows_halving_s": halved,
        "follows_doubling_s": doubled,
        "capacities": Vec::from_iter((0..MEASURED.end).map(changing_capacity)),
        "limits": limits,
    })
}

fn four_members(topic: &str) -> Value {
    let (server, _) = run(
        topic,
        4,
        "--concurrency 200",
        Limit::Concurrency(|_| 50),
        200,
    );
    let mut successes = BTreeMap::new();
    for call in server
        .calls(MEASURED)
        .into_iter()
        .filter(|call| call.took.is_some())
    {
        *successes.entry(call.member).or_insert(0.0) += 1.0;
    }
    let shares: Vec<f64> = successes
        .values()
        .map(|count| count / successes.values().sum::<f64>())
        .collect();
    let mut figures = summary(&server, 250.0);
    figures["shares"] = shares.into();
    figures
}

pub(crate) fn healthy() {
    let (few_keys, many_keys) = (&topic(100), &topic(2_000));
    let ratio = |topic, [with, without]: [(&str, Limit); 2]| {
        let throughput = |(options, limit)| run(topic, 1, options, limit, 200).0.rates(MEASURED).0;
        thread::scope(|scope| {
            let with = scope.spawn(|| throughput(with));
            let without = throughput(without);
            json!({ "rate_ratio": with.join().expect("the scenario ends") / without })
        })
    };
    let rejected_key = [
        ("--concurrency 400", Limit::Key("7")),
        ("--concurrency 400", Limit::None),
    ];
    let noise = [
        ("--concurrency 100 --adaptive", Limit::Noise),
        ("--concurrency 100", Limit::Noise),
    ];
    print_all(&[
        ("rejected-key", &|| ratio(few_keys, rejected_key)),
        ("noisy-latency", &|| ratio(many_keys, noise)),
    ]);
}
