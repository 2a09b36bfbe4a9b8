//! `keyway dead-letters` with summaries, filters and rate limits. A replay needs a real group coordinator.

mod stale;
mod timestamps;

use std::time::{Duration, Instant};

use keyway_tests::cluster::Record;
use keyway_tests::command::{JsonOutput, Running, run_json};
use keyway_tests::wait;
use keyway_tests::world::{Protocol, World};
use rdkafka::consumer::{BaseConsumer, Consumer as _};

use crate::{STEP_TIMEOUT, pseudo_random_bit};

/// A dead-letter topic (the world's topic) and the topic that its records came from.
struct DlqFixture {
    world: World<'static>,
    source_topic: String,
}

impl DlqFixture {
    /// Writes dead letters one second apart, starting in 2020. Those selected by `is_busy` failed with a 503, the
    /// others with a 422.
    fn new(partitions: i32, letters: i64, is_busy: fn(i64) -> bool) -> Self {
        Self::with_origin(partitions, letters, is_busy, &[])
    }

    fn with_origin(
        partitions: i32,
        letters: i64,
        is_busy: fn(i64) -> bool,
        config: &[(&str, &str)],
    ) -> Self {
        Self::in_world(World::new(partitions), letters, is_busy, config)
    }

    fn in_world(
        world: World<'static>,
        letters: i64,
        is_busy: fn(i64) -> bool,
        config: &[(&str, &str)],
    ) -> Self {
        let source_topic = world.cluster.unique("orders");
        world.cluster.create_topic(&source_topic, 1, config);
        world.produce((0..letters).map(|n| {
            let error = if is_busy(n) {
                "http: 503 Busy".to_owned()
            } else {
                format!("http: 422 No: \"{n}\"")
            };
            let metadata = [
                ("topic", source_topic.clone()),
                ("partition", "0".to_owned()),
                ("offset", n.to_string()),
                ("last_failure", ((1_577_836_800 + n) * 1_000).to_string()),
                ("error", error),
                ("group", format!("{source_topic}-failed")),
            ];
            let letter = Record::from((None, Some(format!("k{}", n % 10)), n.to_string()));
            metadata.iter().fold(letter, |letter, (name, value)| {
                letter.header(&format!("keyway.dlq.{name}"), Some(value.as_bytes()))
            })
        }));
        Self {
            world,
            source_topic,
        }
    }

    fn arguments<'a>(&'a self, line: &'a str) -> Vec<&'a str> {
        let World {
            cluster,
            group,
            topic,
            ..
        } = &self.world;
        let place = ["-b", cluster.bootstrap(), "-t", topic];
        // The default of 10 s is too short for a broker that all tests share.
        let timeout = (!line.contains("--timeout")).then_some("--timeout=60s");
        let has_progress = !line.starts_with("show") && !line.contains("--progress-group");
        let progress = has_progress.then_some(["--progress-group", group]);
        ["dead-letters"]
            .into_iter()
            .chain(line.split(' '))
            .chain(place)
            .chain(timeout)
            .chain(progress.into_iter().flatten())
            .collect()
    }

    fn run(&self, line: &str) -> JsonOutput {
        run_json(&self.arguments(line))
    }

    /// Returns the replayed values, sorted.
    fn replayed_values(&self) -> Vec<i64> {
        let records = self.world.cluster.read(&self.source_topic).into_iter();
        let mut values: Vec<_> = records
            .filter_map(|record| String::from_utf8(record.value?).ok()?.parse().ok())
            .collect();
        values.sort_unstable();
        values
    }
}

#[test]
fn list_summarizes_and_filters() {
    let dlq = DlqFixture::new(2, 100, |n| n % 4 > 0);
    let summary = dlq.run("list --summary").json;
    let (top, next) = (&summary["errors"][0], &summary["errors"][1]);
    assert_eq!(
        [&top["error"], &next["error"]],
        ["http: 503 Busy", "http: 422 No"]
    );
    assert_eq!(
        [&top["count"], &next["count"], &summary["total"]],
        [75, 25, 100]
    );
    for (filters, count) in [
        ("--error busy", 75),
        ("--key k1 --key 0x6b32", 20),
        ("--since 2020-01-01T00:01:00Z --error 422", 10),
        ("--until 2020-01-01T00:01:00Z --error 422", 15),
        (&format!("--record {}/0/57", dlq.source_topic), 1),
    ] {
        let listed = dlq.run(&format!("list {filters}"));
        assert_eq!(
            listed.json["letters"].as_array().map(Vec::len),
            Some(count),
            "{filters}"
        );
    }
}

#[test]
fn list_marks_replays_and_show_takes_its_names() {
    let dlq = DlqFixture::new(1, 4, |n| n % 2 > 0);
    assert_eq!(dlq.run("replay --error 503 --yes").json["replayed"], 2);
    let listed = dlq
        .run(&format!("list --progress-group {}", dlq.world.group))
        .json;
    let letters = listed["letters"].as_array().expect("a list");
    assert_eq!(
        Vec::from_iter(letters.iter().map(|letter| &letter["replayed"])),
        [false, true, false, true]
    );
    for name in [
        "0/3".to_owned(),
        format!("{}/0/3", dlq.source_topic),
        format!("{}/0/3", dlq.world.topic),
    ] {
        let shown = dlq.run(&format!("show {name}")).json;
        assert_eq!(
            [&shown["key"], &shown["key_text"], &shown["value_text"]],
            ["6b33", "k3", "3"],
            "{name}"
        );
    }
    assert_eq!(
        dlq.run("show other/0/3").json["error"]["name"],
        "no_such_record"
    );
}

#[test]
fn list_reads_the_progress_group_of_replay() {
    let dlq = DlqFixture::new(1, 3, |n| n > 0);
    // The fixture passes --progress-group to both commands.
    assert_eq!(dlq.run("replay --error 503 --yes").json["replayed"], 2);
    let other = format!(
        "list --progress-group {}",
        dlq.world.cluster.unique("other")
    );
    for (line, replayed) in [("list", [false, true, true]), (other.as_str(), [false; 3])] {
        let listed = dlq.run(line).json;
        let letters = listed["letters"].as_array().expect("a list");
        assert_eq!(
            Vec::from_iter(letters.iter().map(|letter| &letter["replayed"])),
            replayed,
            "{line}"
        );
    }
}

/// A replay must commit exactly the dead letters that it sent, and not those that it filtered out.
#[test]
fn filtered_replays_send_each_dead_letter_once() {
    let dlq = DlqFixture::new(2, 400, |n| n % 4 > 0);
    let dry = dlq.run("replay --error 503").json;
    assert_eq!(
        [&dry["letters"], &dry["filtered_out"], &dry["replayed"]],
        [300, 100, 0]
    );
    // With the flag, the timeout also bounds the search for other readers.
    let slow = Running::start(
        &dlq.arguments("replay --error 503 --rate 2/s --allow-stale --timeout 10s --yes"),
    );
    wait::until("a commit", STEP_TIMEOUT, || dlq.world.committed().pop());
    slow.signal("INT");
    assert_eq!(slow.join(STEP_TIMEOUT).code(), Some(1));
    assert_eq!(dlq.run("replay --error 503 --yes").code, 0);
    assert_eq!(
        dlq.replayed_values(),
        (0..400).filter(|n| n % 4 > 0).collect::<Vec<_>>()
    );
    for (line, count) in [
        ("replay --key k0 --rate 10/s --yes", 20),
        ("replay --rate 40/s --yes", 80),
    ] {
        let (started_at, done) = (Instant::now(), dlq.run(line));
        assert_eq!(
            (done.code, done.json["replayed"].as_u64()),
            (0, Some(count)),
            "{done:?}"
        );
        assert!(
            started_at.elapsed() >= Duration::from_millis(1_800),
            "{line}"
        );
    }
    assert_eq!(dlq.replayed_values(), (0..400).collect::<Vec<_>>());
}

#[test]
fn oversized_selection_needs_no_commit_flag() {
    let dlq = DlqFixture::new(1, 30_000, pseudo_random_bit);
    assert_eq!(
        dlq.run("replay --error busy --yes").json["error"]["name"],
        "too_long"
    );
    assert_eq!(dlq.run("replay --error busy --yes --no-commit").code, 0);
    assert_eq!(
        dlq.replayed_values(),
        (0..30_000)
            .filter(|n| pseudo_random_bit(*n))
            .collect::<Vec<_>>()
    );
    assert_eq!(dlq.world.committed(), []);
}

/// Runs a replay with only these options, and no default group.
fn replay(dlq: &DlqFixture, options: &str) -> JsonOutput {
    let World { cluster, topic, .. } = &dlq.world;
    let line = format!(
        "dead-letters replay -b {} -t {topic} --timeout 60s {options}",
        cluster.bootstrap()
    );
    run_json(&line.split(' ').collect::<Vec<_>>())
}

#[test]
fn replay_rejects_a_group_with_other_commits() {
    let dlq = DlqFixture::new(1, 4, |_| true);
    let World {
        cluster,
        group,
        topic,
        ..
    } = &dlq.world;
    let own = cluster.unique("progress");
    for service in [group, &format!("{own}.again")] {
        cluster
            .commit_as_other_program(service, &dlq.source_topic, 0, 0, b"")
            .expect("the group has no members");
    }
    for options in [
        format!("--progress-group {group}"),
        format!("--progress-group {group} --error 503 --yes"),
        format!("--progress-group {group} --yes"),
        format!("--progress-group {own} --again --yes"),
    ] {
        let rejected = replay(&dlq, &options);
        assert_eq!(rejected.json["error"]["name"], "group_in_use", "{options}");
        assert_eq!(rejected.code, 2);
    }
    assert_eq!(
        (dlq.replayed_values(), dlq.world.committed()),
        (vec![], vec![])
    );

    // The flag overrides a service's properties.
    let done = replay(
        &dlq,
        &format!("-Xgroup.id={group} --progress-group {own} --allow-stale --yes"),
    );
    assert_eq!(
        (done.code, dlq.replayed_values()),
        (0, vec![0, 1, 2, 3]),
        "{done:?}"
    );
    assert_eq!(cluster.committed(&own, topic)[0].offset, 4);
}

#[test]
fn only_its_option_names_the_progress_group() {
    let dlq = DlqFixture::new(1, 4, |_| true);
    let World {
        cluster,
        group,
        topic,
        ..
    } = &dlq.world;
    let (service, again) = (cluster.unique("service"), cluster.unique("again"));
    for name in [group, &format!("{again}.again")] {
        cluster
            .commit_as_other_program(name, topic, 0, 2, b"")
            .expect("a new group");
    }
    for options in [
        format!("--group {service}"),
        format!("-Xgroup.id={group}"),
        format!("-Xgroup.id={again}"),
    ] {
        let rejected = replay(&dlq, &format!("{options} --yes"));
        assert_eq!(rejected.code, 2, "{options}: {rejected:?}");
        assert!(rejected.stderr.contains("--progress-group"), "{rejected:?}");
    }
    assert_eq!(dlq.replayed_values(), [0; 0]);

    let listed = run_json(&[
        "dead-letters",
        "list",
        "-b",
        cluster.bootstrap(),
        "-t",
        topic,
        "-G",
        group,
    ]);
    assert!(
        listed.json["letters"][0]["replayed"].is_null()
            && listed.stderr.contains("--progress-group"),
        "{listed:?}"
    );
    let continued = replay(
        &dlq,
        &format!("-Xgroup.id={group} --progress-group {group}"),
    );
    assert_eq!(continued.json["letters"], 2, "{continued:?}");

    // A service's properties leave its group alone, also before its first commit.
    let done = replay(&dlq, &format!("-Xgroup.id={service} --yes"));
    assert_eq!(
        done.json["group"],
        format!("keyway-replay.{topic}"),
        "{done:?}"
    );
    assert_eq!(dlq.replayed_values(), [0, 1, 2, 3]);
    assert_eq!(cluster.committed(&service, topic), []);
}

#[test]
fn replay_rejects_a_group_with_members() {
    let dlq = DlqFixture::new(1, 4, |_| true);
    for protocol in [Protocol::Cooperative, Protocol::Consumer] {
        let (group, mut client) = (dlq.world.cluster.unique("live"), dlq.world.cluster.client());
        protocol.set(client.set("group.id", &group));
        let service: BaseConsumer = client.create().expect("a consumer");
        service
            .subscribe(&[&dlq.source_topic])
            .expect("a topic name");
        wait::until("an assignment", STEP_TIMEOUT, || {
            service.poll(Duration::from_millis(50));
            (service.assignment().ok()?.count() > 0).then_some(())
        });
        let rejected = replay(&dlq, &format!("--progress-group {group} --yes"));
        assert_eq!(rejected.json["error"]["name"], "group_live", "{rejected:?}");
        assert_eq!((rejected.code, dlq.replayed_values()), (1, vec![]));
    }
}

#[test]
fn replay_warns_without_progress() {
    let dlq = DlqFixture::new(1, 4, |n| n < 2);
    let warns = |line| {
        dlq.run(line).json["warnings"]
            .to_string()
            .contains("has no progress")
    };
    assert!(warns("replay") && warns("replay --error busy --yes"));
    assert!(!warns("replay"));
}
