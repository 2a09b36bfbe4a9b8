//! `keyway dead-letters` with a summary, filters and a rate.

use std::time::{Duration, Instant};

use keyway_tests::cluster::Record;
use keyway_tests::command::{Answered, Running, answer};
use keyway_tests::wait;
use keyway_tests::world::World;

use crate::{SOON, coin};

/// A dead-letter topic, which is the world's, and the topic that its records came from.
struct Buried {
    world: World<'static>,
    origin: String,
}

impl Buried {
    /// Writes a letter for each second from 2020 on. Those that `is_busy` died of a 503, the others of a 422.
    fn new(partitions: i32, letters: i64, is_busy: fn(i64) -> bool) -> Self {
        let world = World::new(partitions);
        let origin = world.cluster.unique("orders");
        world.cluster.create_topic(&origin, 1, &[]);
        world.produce((0..letters).map(|n| {
            let error = if is_busy(n) {
                "http: 503 Busy".to_owned()
            } else {
                format!("http: 422 No: \"{n}\"")
            };
            let story = [
                ("topic", origin.clone()),
                ("partition", "0".to_owned()),
                ("offset", n.to_string()),
                ("last_failure", ((1_577_836_800 + n) * 1_000).to_string()),
                ("error", error),
            ];
            let letter = Record::from((None, Some(format!("k{}", n % 10)), n.to_string()));
            story.iter().fold(letter, |letter, (name, value)| {
                letter.header(&format!("keyway.dlq.{name}"), Some(value.as_bytes()))
            })
        }));
        Self { world, origin }
    }

    fn arguments<'a>(&'a self, line: &'a str) -> Vec<&'a str> {
        let World {
            cluster,
            group,
            topic,
            ..
        } = &self.world;
        let place = ["-b", cluster.bootstrap(), "-G", group, "-t", topic];
        ["dead-letters"]
            .into_iter()
            .chain(line.split(' '))
            .chain(place)
            .collect()
    }

    fn ask(&self, line: &str) -> Answered {
        answer(&self.arguments(line))
    }

    /// Returns the values that were sent back, sorted.
    fn sent(&self) -> Vec<i64> {
        let records = self.world.cluster.read(&self.origin).into_iter();
        let mut values: Vec<_> = records
            .filter_map(|record| String::from_utf8(record.value?).ok()?.parse().ok())
            .collect();
        values.sort_unstable();
        values
    }
}

#[test]
fn a_summary_counts_errors_and_filters_narrow_the_list() {
    let buried = Buried::new(2, 100, |n| n % 4 > 0);
    let summary = buried.ask("list --summary").json;
    let (most, next) = (&summary["errors"][0], &summary["errors"][1]);
    assert_eq!(
        [&most["error"], &next["error"]],
        ["http: 503 Busy", "http: 422 No"]
    );
    assert_eq!(
        [&most["count"], &next["count"], &summary["total"]],
        [75, 25, 100]
    );
    for (filters, count) in [
        ("--error busy", 75),
        ("--key k1 --key 0x6b32", 20),
        ("--since 2020-01-01T00:01:00Z --error 422", 10),
        (&format!("--record {}/0/57", buried.origin), 1),
    ] {
        let listed = buried.ask(&format!("list {filters}"));
        assert_eq!(
            listed.json["letters"].as_array().map(Vec::len),
            Some(count),
            "{filters}"
        );
    }
}

/// Fails if a replay commits the letters that it has filtered out, or does not commit those that it has sent.
#[test]
fn replays_with_and_without_filters_send_each_letter_once() {
    let buried = Buried::new(2, 400, |n| n % 4 > 0);
    let dry = buried.ask("replay --error 503").json;
    assert_eq!(
        [&dry["letters"], &dry["filtered_out"], &dry["replayed"]],
        [300, 100, 0]
    );
    let slow = Running::start(&buried.arguments("replay --error 503 --rate 2/s --yes"));
    wait::until("a commit", SOON, || buried.world.committed().pop());
    slow.signal("INT");
    assert_eq!(slow.join(SOON).code(), Some(1));
    assert_eq!(buried.ask("replay --error 503 --yes").code, 0);
    assert_eq!(
        buried.sent(),
        (0..400).filter(|n| n % 4 > 0).collect::<Vec<_>>()
    );
    for (line, count) in [
        ("replay --key k0 --rate 10/s --yes", 20),
        ("replay --rate 40/s --yes", 80),
    ] {
        let (begun, done) = (Instant::now(), buried.ask(line));
        assert_eq!(
            (done.code, done.json["replayed"].as_u64()),
            (0, Some(count)),
            "{done:?}"
        );
        assert!(begun.elapsed() >= Duration::from_millis(1_800), "{line}");
    }
    assert_eq!(buried.sent(), (0..400).collect::<Vec<_>>());
}

#[test]
fn a_choice_that_no_commit_can_hold_is_sent_only_without_commits() {
    let buried = Buried::new(1, 30_000, coin);
    assert_eq!(
        buried.ask("replay --error busy --yes").json["error"]["name"],
        "too_long"
    );
    assert_eq!(buried.ask("replay --error busy --yes --no-commit").code, 0);
    assert_eq!(
        buried.sent(),
        (0..30_000).filter(|n| coin(*n)).collect::<Vec<_>>()
    );
    assert_eq!(buried.world.committed(), []);
}
