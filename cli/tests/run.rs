//! `keyway run` with its built-in mock broker.

use std::collections::{BTreeMap, BTreeSet, HashMap};

use keyway_offsets::{DEFAULT_MAX_WINDOW, HoleMap, Offset};
use keyway_rider::{Rider, read};
use serde_json::json;

use crate::common::{
    Event, Run, assert_keys_in_order, count_events, keyway, output, run_json, unresponsive_port,
};

type RecordId = (String, i64, i64);

fn decode_hole_map(base: i64, text: &str) -> HoleMap {
    let metadata = read(
        Offset::new(base).unwrap(),
        text.as_bytes(),
        DEFAULT_MAX_WINDOW,
    );
    metadata.map.unwrap().map
}

/// Asserts that each commit covers only records that were already done, and that committed offsets never decrease.
fn assert_commits_cover_only_done(events: &[Event]) {
    let mut done: BTreeMap<(String, i64), BTreeSet<i64>> = BTreeMap::new();
    let mut bases: BTreeMap<(String, i64), i64> = BTreeMap::new();
    for event in events {
        if event.is("done") {
            let (topic, partition, offset) = event.record_id();
            done.entry((topic, partition)).or_default().insert(offset);
        } else if event.is("committed") {
            let (topic, partition, base) = event.record_id();
            let partition = (topic, partition);
            let text = event.0["metadata"].as_str().unwrap();
            let map = decode_hole_map(base, text);
            let done = done.entry(partition.clone()).or_default();
            for offset in
                (0..=map.highest()).filter(|&offset| map.is_complete(Offset::new(offset).unwrap()))
            {
                assert!(
                    done.contains(&offset),
                    "{partition:?}: {offset} was committed before it was done"
                );
            }
            let before = bases.insert(partition, base).unwrap_or(0);
            assert!(before <= base);
        }
    }
}

fn record_ids(events: &[Event], kind: &str) -> Vec<RecordId> {
    events
        .iter()
        .filter(|event| event.is(kind))
        .map(Event::record_id)
        .collect()
}

/// Returns the offset and the metadata of each partition's last commit.
fn last_commits(events: &[Event]) -> BTreeMap<(String, i64), (i64, String)> {
    let committed = events.iter().filter(|event| event.is("committed"));
    committed
        .map(|event| {
            (
                event.partition(),
                (
                    event.record_id().2,
                    event.0["metadata"].as_str().unwrap().to_owned(),
                ),
            )
        })
        .collect()
}

// The idle time is 2 s because a busy machine may stall broker and client for some 100 ms mid-run.

#[test]
fn until_idle_processes_and_commits_everything() {
    let run =
        Run::start("--handler sleep:2ms --concurrency 50 --generate 2000,100,40 --until-idle 2s");
    let (summary, events) = run.success();
    assert_eq!(summary["records"], 2000);
    assert_eq!(summary["failed"], 0);
    assert!(
        (2..=50).contains(&summary["max_running"].as_u64().unwrap()),
        "{summary}"
    );
    assert_eq!(summary["fetched_bytes"], summary["processed_bytes"]);
    assert!(summary["commits"].as_u64().unwrap() >= 1);
    let (seconds, total) = (
        summary["seconds"].as_f64().unwrap(),
        summary["seconds_total"].as_f64().unwrap(),
    );
    assert!(0.0 < seconds && seconds <= total, "{summary}");
    let rate = summary["rate"].as_f64().unwrap();
    assert!((rate * seconds - 2000.0).abs() < 0.01, "{summary}");

    assert_keys_in_order(&events);
    assert_commits_cover_only_done(&events);
    let done = record_ids(&events, "done");
    assert_eq!(
        (done.len(), done.iter().collect::<BTreeSet<_>>().len()),
        (2000, 2000)
    );
    assert_eq!(record_ids(&events, "start").len(), 2000);
    let commits = last_commits(&events);
    assert_eq!(commits.values().map(|commit| commit.0).sum::<i64>(), 2000);
    assert!(commits.values().all(|commit| commit.1.is_empty()));
    for kind in ["assigned", "revoked"] {
        assert_eq!(count_events(&events, kind), 4, "{kind}");
    }
    let first = &events[0].0;
    assert_eq!(first["event"], "assigned");
    assert!(
        events
            .iter()
            .all(|event| event.0["member"] == first["member"])
    );
    assert!(
        events
            .iter()
            .all(|event| event.0["ns"].as_u64().unwrap() > 1_600_000_000_000_000_000)
    );
}

#[test]
fn record_limit_is_exact() {
    let run = Run::start("--records 123 --handler sleep:1ms --generate 1000,50,10");
    let (summary, events) = run.success();
    assert_eq!(summary["records"], 123);
    assert_eq!(record_ids(&events, "start").len(), 123);
    assert_eq!(record_ids(&events, "done").len(), 123);
    assert_commits_cover_only_done(&events);
    let complete: i64 = last_commits(&events)
        .values()
        .map(|(base, text)| {
            let map = decode_hole_map(*base, text);
            map.base().get() + map.span() as i64 - map.hole_count() as i64
        })
        .sum();
    assert_eq!(complete, 123, "the final commits cover all records");
}

#[test]
fn failed_attempt_is_retried_in_key_order() {
    let run = Run::start("--handler fail:0.1 --generate 200,100,10 --until-idle 2s");
    let (summary, events) = run.success();
    assert_eq!(summary["records"], 200);
    assert_eq!(summary["failed"], count_events(&events, "failed"));
    assert!(summary["failed"].as_u64().unwrap() > 0);
    assert_keys_in_order(&events);
    assert_commits_cover_only_done(&events);
    let mut attempts: HashMap<RecordId, i64> = HashMap::new();
    for event in events.iter().filter(|event| event.is("start")) {
        let attempt = attempts.entry(event.record_id()).or_default();
        *attempt += 1;
        assert_eq!(event.attempt(), *attempt);
    }
}

#[test]
fn retries_do_not_count_toward_record_limit() {
    let run = Run::start("--handler fail:0.1 --generate 400,100,10 --records 200");
    let (summary, events) = run.success();
    assert_eq!(summary["records"], 200);
    let started: BTreeSet<RecordId> = record_ids(&events, "start").into_iter().collect();
    assert_eq!(started.len(), 200);
}

#[test]
fn batch_logs_an_event_per_record() {
    let run = Run::start(
        "--handler sleep:2ms --batch 20 --concurrency 4 --generate 1000,100,10 --until-idle 2s",
    );
    let (summary, events) = run.success();
    assert_eq!(summary["records"], 1000);
    assert!(
        summary["max_running"].as_u64().unwrap() > 4,
        "max_running counts records, not batches: {summary}"
    );
    assert_eq!(record_ids(&events, "done").len(), 1000);
    assert_commits_cover_only_done(&events);
}

#[test]
fn null_keys_are_logged_as_null() {
    let run = Run::start("--generate 50,0,10 --records 50 --handler spin:1us");
    let (summary, events) = run.success();
    assert_eq!(summary["records"], 50);
    for event in events.iter().filter(|event| event.is("start")) {
        assert!(event.0.as_object().unwrap()["key"].is_null());
    }
}

#[test]
fn generate_spreads_over_topics() {
    let run = Run::start(
        "--topic a --topic b --group g --ordering partition --generate 80,8,10 --records 80",
    );
    let (summary, events) = run.success();
    assert_eq!(summary["records"], 80);
    let topics: BTreeSet<String> = record_ids(&events, "start")
        .into_iter()
        .map(|record_id| record_id.0)
        .collect();
    assert_eq!(topics, BTreeSet::from(["a".to_owned(), "b".to_owned()]));
}

#[test]
fn start_at_latest_processes_nothing() {
    for option in ["--start latest", "-X auto.offset.reset=latest"] {
        let run = Run::start(&format!("{option} --generate 50,5,10 --until-idle 2s"));
        let (summary, _) = run.success();
        assert_eq!(
            (&summary["records"], &summary["rate"]),
            (&json!(0), &json!(0.0)),
            "{option}"
        );
    }
}

#[test]
fn event_log_is_consistent_after_kill() {
    let mut run = Run::start(
        "--handler sleep:10ms --concurrency 50 --generate 20000,500,10 --commit-interval 50ms",
    );
    run.wait_until("holes are committed", |events| {
        last_commits(events)
            .values()
            .any(|commit| !commit.1.is_empty())
    });
    run.signal("KILL");
    let (status, summary, events) = run.wait_for_exit();
    assert_eq!((status.code(), summary), (None, None));
    assert_keys_in_order(&events);
    assert_commits_cover_only_done(&events);
}

#[test]
fn invalid_options_exit_with_2() {
    let (_port, address) = unresponsive_port();
    for arguments in [
        "run",
        "run --brokers mock --handler exec:",
        "run --brokers mock --content-type nonsense",
        "run --brokers mock --handler exec:cat --handler-timeout 1ms",
        "run --brokers mock --handler sleep:2",
        "run --brokers mock --concurrency 0",
        "run --brokers mock --batch 0",
        "run --brokers mock --records 0",
        "run --brokers mock --records 5 --until-idle 1s",
        "run --brokers mock --generate 1,2",
        "run --brokers mock --dead-letter d --retry 1s,2,1m,0",
        "run --brokers mock --dead-letter generated --retry 1s,2,1m,1",
        "run --brokers mock --rate 0.5/s",
        "run --brokers mock --causal-scope partition",
        "run --brokers mock --causal --causal-scope partition -X partition.assignment.strategy=roundrobin",
        "run --brokers mock -X offset.store.method=file",
        "run --brokers mock -X no.such.property=1",
        "run --brokers mock --output o -X retries=0",
        "run --brokers mock -X nonsense",
        "run --brokers mock --events /no/such/folder/file",
        "run --brokers mock --config /no/such/file",
        "run --brokers ADDRESS --topic t",
        "run --brokers ADDRESS --group g",
        "run --group g --topic t",
        "run --brokers ADDRESS --group g --topic t --generate 1,1,1",
    ] {
        let output = output(&arguments.replace("ADDRESS", &address));
        assert_eq!(output.status.code(), Some(2), "{arguments}: {output:?}");
        assert!(!output.stderr.is_empty(), "{arguments}");
        assert!(output.stdout.is_empty(), "{arguments}");
    }
}

#[test]
fn flags_override_properties_file() {
    let folder = tempfile::tempdir().unwrap();
    let path = folder.path().join("client.properties");
    std::fs::write(
        &path,
        "# a comment\ngroup.id = from-the-file\nauto.offset.reset=latest\n",
    )
    .unwrap();
    let run = |more: &str| {
        let mut command =
            keyway("run --brokers mock --generate 20,2,10 --until-idle 2s --json --config");
        let (code, summary) = run_json(
            command
                .arg(&path)
                .args(more.split_whitespace())
                .env("RUST_LOG", "error"),
        );
        assert_eq!(code, 0);
        summary["records"].as_u64().unwrap()
    };
    assert_eq!(run(""), 0);
    assert_eq!(run("-X auto.offset.reset=earliest"), 20);
    assert_eq!(run("--start earliest"), 20);
}

#[test]
fn every_commit_has_the_rider() {
    let run = Run::start("--records 100 --rider-hex 68656c6c6f --generate 1000,50,10");
    let (_, events) = run.success();
    let commits: Vec<&Event> = events
        .iter()
        .filter(|event| event.is("committed"))
        .collect();
    assert!(!commits.is_empty());
    for commit in commits {
        let base = Offset::new(commit.record_id().2).unwrap();
        let text = commit.0["metadata"].as_str().unwrap();
        let rider = read(base, text.as_bytes(), DEFAULT_MAX_WINDOW).rider;
        assert_eq!(rider, Rider::Present(b"hello".to_vec()));
    }
    assert_commits_cover_only_done(&events);
}

#[test]
fn exhausted_record_stays_incomplete() {
    let run =
        Run::start("--handler fail:1 --retry 1ms,2,4ms,3 --until-idle 2s --generate 20,20,10");
    let (status, summary, events) = run.wait_for_exit();
    let summary = summary.unwrap();
    assert_eq!(status.code(), Some(1), "records stayed incomplete");
    assert_eq!(
        (&summary["records"], &summary["failed"]),
        (&json!(0), &json!(60))
    );
    let attempts: BTreeSet<_> = events
        .iter()
        .filter(|event| event.is("start"))
        .map(Event::attempt)
        .collect();
    assert_eq!(attempts, BTreeSet::from([1, 2, 3]));
}

#[test]
fn rate_limit_is_enforced() {
    // Without the rate limit, these records take milliseconds.
    let run = Run::start("--generate 150,50,10 --records 150 --rate 100/s");
    let (summary, _) = run.success();
    assert_eq!(summary["records"], 150);
    assert!(summary["seconds"].as_f64().unwrap() > 1.3, "{summary}");
}

#[test]
fn exhausted_record_becomes_dead_letter() {
    let run = Run::start(
        "--handler fail:1 --retry 1ms,2,4ms,2 --dead-letter generated.dead --records 20 --generate 20,5,10",
    );
    let (status, summary, events) = run.wait_for_exit();
    let summary = summary.unwrap();
    assert_eq!(status.code(), Some(0), "nothing stayed incomplete");
    assert_eq!(
        (&summary["records"], &summary["failed"]),
        (&json!(20), &json!(40))
    );
    assert_eq!(summary["fetched_bytes"], summary["processed_bytes"]);
    assert_eq!(record_ids(&events, "done"), []);
    let dead = record_ids(&events, "dead");
    assert_eq!(dead.len(), 20);
    for record_id in &dead {
        let history: Vec<_> = events
            .iter()
            .filter(|event| {
                ["start", "failed", "dead"]
                    .iter()
                    .any(|kind| event.is(kind))
            })
            .filter(|event| event.record_id() == *record_id)
            .map(|event| event.0["event"].as_str().unwrap())
            .collect();
        assert_eq!(history, ["start", "failed", "start", "failed", "dead"]);
    }
    assert!(
        last_commits(&events)
            .values()
            .all(|(_, text)| text.is_empty())
    );
}

#[test]
fn forwarded_record_completes_on_ack() {
    for handler in [
        "noop",
        "sleep:1ms --batch 5",
        "spin:10us",
        "fail:0",
        "sleep:1ms --exactly-once --commit-interval 100ms",
    ] {
        let run = Run::start(&format!(
            "--handler {handler} --output generated.out --records 500 --generate 500,20,10"
        ));
        let (summary, events) = run.success();
        assert_eq!(
            (&summary["records"], &summary["failed"]),
            (&json!(500), &json!(0))
        );
        assert_eq!(summary["fetched_bytes"], summary["processed_bytes"]);
        assert_eq!(record_ids(&events, "done").len(), 500);
        assert_commits_cover_only_done(&events);
    }
}

#[test]
fn produce_error_fails_the_attempt() {
    for more in ["", " --exactly-once --commit-interval 100ms"] {
        let run = Run::start(&format!(
            "--output generated.out --retry 1ms,2,4ms,2 -X message.max.bytes=2000 --until-idle 2s \
             --generate 10,10,5000{more}",
        ));
        let (status, summary, events) = run.wait_for_exit();
        assert_eq!(status.code(), Some(1), "records stayed incomplete");
        assert_eq!(summary.unwrap()["failed"], json!(20));
        // With transactions, `done` is logged when the handler returns, before the output is produced.
        assert_eq!(record_ids(&events, "done").is_empty(), more.is_empty());
        let failed = events.iter().filter(|event| event.is("failed"));
        assert_eq!(failed.clone().count(), 20);
        for event in failed {
            let reason = event.0["reason"].as_str().unwrap();
            assert!(reason.contains("generated.out"), "{reason}");
        }
    }
}

#[test]
fn summary_counts_shed_records() {
    let shed = |options: &str| {
        let (summary, _) =
            Run::start(&format!("--generate 50,1,10 --records 50 {options}")).success();
        ["expired", "superseded"].map(|name| summary[name].as_u64().expect(name) > 0)
    };
    assert_eq!(shed(""), [false, false]);
    assert_eq!(
        shed("--expire-after 1ms --handler sleep:20ms"),
        [true, false]
    );
    assert_eq!(shed("--latest-wins --handler sleep:20ms"), [false, true]);
}
