//! The command's defaults finish a backlog in which every key reaches a bad record.

use std::collections::BTreeSet;
use std::path::Path;

use keyway_tests::command::keyway;
use keyway_tests::http_process::HttpProcess;
use keyway_tests::random::Random;
use keyway_tests::world::{WAIT_TIMEOUT, World};
use keyway_tests::{count, http_service};

const KEYS: usize = 30;

/// Runs a backlog with one bad record in 30. If there is a `first` program, it runs until every key is blocked.
fn assert_ends(records: usize, first: Option<&Path>) {
    let (world, random) = (World::new(1), &mut Random::of(1));
    let values = Vec::from_iter((0..records).map(|_| {
        if random.below(0..30) == 0 {
            "bad"
        } else {
            "good"
        }
    }));
    let record = |(number, value): (usize, &&'static str)| {
        (None, Some(format!("key-{}", number % KEYS)), *value)
    };
    world.produce(values.iter().enumerate().map(record));
    let dead = world.cluster.unique("dead");
    world.cluster.create_topic(&dead, 1, &[]);
    let url = http_service::start(|request| {
        if request.body == "bad" {
            "500 Invalid"
        } else {
            "200 OK"
        }
    });
    let run = |program| {
        let run = [
            "run",
            "--brokers",
            world.cluster.bootstrap(),
            "--group",
            &world.group,
        ];
        let own = [
            "--topic",
            &world.topic,
            "--handler",
            &url,
            "--content-type=text/plain",
            "--dead-letter",
            &dead,
        ];
        HttpProcess::program(program, &[&run[..], &own].concat())
    };
    if let Some(program) = first {
        let member = run(program);
        member.until_status("blocked keys", |status| {
            let totals = &status["totals"];
            totals["keys_failing"].as_u64() >= Some(20) && totals["keys_failing"] == totals["keys"]
        });
        member.process.signal("TERM");
        member.process.join(WAIT_TIMEOUT);
    }
    let member = run(keyway());
    member.until_status("the whole backlog", |status| {
        let (done, left) = (&status["totals"]["done"], &status["totals"]["remaining"]);
        // After a restart `done` never reaches that count, but it shows progress.
        count::at_least(done, records) || (left == 0 && done.as_u64() > Some(0))
    });
    let letters = world.cluster.read(&dead);
    let letters = BTreeSet::from_iter(letters.iter().map(|letter| letter.value.as_deref()));
    assert_eq!(letters, [Some(&b"bad"[..])].into());
}

#[test]
#[ignore = "brokers"]
fn backlog_ends_in_one_run() {
    assert_ends(6_000, None);
}

#[test]
#[ignore = "brokers"]
fn backlog_ends_across_a_restart() {
    assert_ends(6_000, Some(keyway()));
}
