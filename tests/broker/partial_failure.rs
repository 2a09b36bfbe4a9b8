//! The command with default options against an HTTP service, while a share of the keys is in trouble.

use keyway_tests::http_process::HttpProcess;
use keyway_tests::world::World;
use keyway_tests::{count, http_service};

/// The value of a bad record. It is not hexadecimal, or the topic id in a batch's JSON could contain it.
const BAD: &str = "poison";

/// Fills the world's topic with records, of which those of every tenth key are bad.
fn fill(world: &World<'_>, records: usize, keys: usize) {
    let record = |number: usize| {
        let key = number % keys;
        let value = if key.is_multiple_of(10) { BAD } else { "good" };
        (None, Some(format!("key-{key}")), value)
    };
    world.produce((0..records).map(record));
}

/// Starts the command against a service that calls `respond` for each request with a bad record.
fn run(world: &World<'_>, respond: fn() -> &'static str, more: &[&str]) -> HttpProcess {
    let url = http_service::start(move |request| {
        if request.body.contains(BAD) {
            respond()
        } else {
            "200 OK"
        }
    });
    let (group, topic) = (&*world.group, &*world.topic);
    let own = [
        "--group",
        group,
        "--topic",
        topic,
        "--handler",
        &url,
        "--content-type=text/plain",
    ];
    let run = ["run", "--brokers", world.cluster.bootstrap()];
    HttpProcess::command(&[&run[..], &own, more].concat())
}

#[test]
fn healthy_keys_pass_throttled_ones() {
    for (respond, more) in [
        ((|| "429 Busy") as fn() -> _, &[][..]),
        (|| "429 Busy", &["--batch", "10"]),
        (|| "503 Busy", &[]),
    ] {
        let world = World::new(3);
        fill(&world, 3_000, 500);
        let member = run(&world, respond, more);
        let status = member.until_status("the healthy records", |status| {
            count::exactly(&status["totals"]["done"], 2_700)
        });
        assert_eq!(status["routes"][0]["circuit"], "closed", "{more:?}");
    }
}

#[test]
fn healthy_keys_pass_hanging_ones() {
    let world = World::new(3);
    fill(&world, 600, 200);
    let hang = || {
        loop {
            std::thread::park();
        }
    };
    let member = run(&world, hang, &["--concurrency=8", "--handler-timeout=2s"]);
    member.until_status("the healthy records", |status| {
        count::exactly(&status["totals"]["done"], 540)
            && status["routes"][0]["suspects"].as_u64() > Some(0)
    });
    // Suspects keep one worker free even while nothing else runs.
    assert!(member.status()["routes"][0]["calls"].as_u64() < Some(8));
}

#[test]
fn stuck_keys_are_deferred_unless_compacted() {
    for policy in ["delete", "compact"] {
        let world = World::with_topic(1, &[("cleanup.policy", policy)]);
        // The bad keys' records are twice the buffer.
        let values = [BAD.repeat(1_500), "good".repeat(3_000)];
        let value = |number: usize| values[number % 2].clone();
        let record = |number| (Some(0), Some(format!("key-{}", number % 8)), value(number));
        world.produce((0..4_000).map(record));
        let member = run(&world, || "500 Down", &["--memory-budget=16MiB"]);
        let status = member.until_status(policy, |status| {
            count::exactly(&status["totals"]["done"], 2_000)
                || status["partitions"][0]["not_deferred"].is_string()
        });
        let reason = status["partitions"][0]["not_deferred"].as_str();
        assert_eq!(
            (
                reason.is_some_and(|reason| reason.contains("is compacted")),
                status["totals"]["keys_deferred"] == 0
            ),
            (policy == "compact", policy == "compact"),
            "{status}"
        );
    }
}
