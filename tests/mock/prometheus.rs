//! The metrics and alerts before Prometheus's own tool, and before the exporters that applications use.

use std::collections::BTreeSet;
use std::fs::{self, File};
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::time::Duration;

use keyway::testing::TestEngine;
use keyway::{Builder, Causal, ClientConfig, DeadLetters, Keyway, Outcome, Record};
use keyway_tests::{listeners, telemetry, wait};
use metrics_exporter_prometheus::PrometheusBuilder;
use serde_json::json;

use crate::world::{LONG, World};

fn in_repository(path: &str) -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("..").join(path)
}

/// Runs `promtool` and asserts that it finds nothing.
#[track_caller]
fn promtool(command: [&str; 2], file: Option<&Path>, input: Stdio) {
    let mut promtool = Command::new("promtool");
    let output = listeners::output(promtool.args(command).args(file).stdin(input));
    let output = output.expect("`promtool`, which comes with Prometheus, has to be on the PATH");
    let said = [output.stdout, output.stderr].concat();
    assert!(
        output.status.success(),
        "{}",
        String::from_utf8_lossy(&said)
    );
}

fn file_with(text: &str) -> tempfile::NamedTempFile {
    let file = tempfile::NamedTempFile::new().expect("a file");
    fs::write(&file, text).expect("room for it");
    file
}

#[track_caller]
fn check_metrics(text: &str) {
    let input = File::open(file_with(text)).expect("it is there");
    promtool(["check", "metrics"], None, input.into());
}

/// Returns the names of the metrics that have a help text.
fn described(text: &str) -> BTreeSet<&str> {
    let lines = text.lines().filter_map(|line| line.strip_prefix("# HELP "));
    lines.filter_map(|line| line.split(' ').next()).collect()
}

/// Returns the names in `docs/metrics.md` that the text lacks.
fn missing(text: &str) -> Vec<String> {
    let page = fs::read_to_string(in_repository("docs/metrics.md")).expect("the page");
    let rows = page.lines().filter(|line| line.starts_with("| `keyway_"));
    let (names, described) = (
        rows.filter_map(|row| row.split('`').nth(1)),
        described(text),
    );
    names
        .filter(|name| !described.contains(name))
        .map(str::to_owned)
        .collect()
}

#[track_caller]
fn value(text: &str, series: &str) -> f64 {
    let value = text
        .lines()
        .find_map(|line| line.strip_prefix(series)?.trim().parse().ok());
    value.unwrap_or_else(|| panic!("no {series} in {text}"))
}

fn in_memory(wish: impl FnOnce(Builder) -> Builder) -> TestEngine {
    let builder = Keyway::builder(ClientConfig::new())
        .group("g")
        .topics(["t"]);
    TestEngine::new(wish(builder)).expect("a configuration")
}

#[test]
fn the_alerts_pass_their_tests_and_name_metrics_that_exist() {
    promtool(
        ["test", "rules"],
        Some(&in_repository("deploy/alerts.test.yml")),
        Stdio::null(),
    );
    let alerts = fs::read_to_string(in_repository("deploy/alerts.yml")).expect("the alerts");
    let words = alerts.split(|c: char| c != '_' && !c.is_alphanumeric());
    let all = missing("");
    for name in words.filter(|word| word.starts_with("keyway_")) {
        assert!(all.iter().any(|known| known == name), "{name}");
    }
}

/// The alert gets the values of a real engine, scraped before and after its first letter.
#[test]
fn the_first_dead_letter_raises_its_alarm() {
    let mut engine = in_memory(|builder| {
        builder
            .dead_letters(DeadLetters::headers("dead"))
            .handler(|_: &Record| Outcome::DeadLetter("no".into()))
    });
    let name = keyway::metrics::DEAD_LETTERS;
    let before = value(&engine.answer("GET", "/metrics").body, name);
    let after = value(
        &engine
            .feed("t", 0, "k", "")
            .run()
            .answer("GET", "/metrics")
            .body,
        name,
    );
    let firing = r#"count(ALERTS{alertname="KeywayDeadLetter",alertstate="firing"})"#;
    let test = json!({"rule_files": [in_repository("deploy/alerts.yml")], "tests": [{
        "interval": "1m",
        "input_series": [{"series": name, "values": format!("{before}x20 {after}x5")}],
        "promql_expr_test": [
            {"expr": firing, "eval_time": "20m", "exp_samples": []},
            {"expr": firing, "eval_time": "22m", "exp_samples": [{"labels": "{}", "value": 1}]},
        ],
    }]});
    promtool(
        ["test", "rules"],
        Some(file_with(&test.to_string()).path()),
        Stdio::null(),
    );
}

/// Runs the test while this thread has an exporter of each version, and returns their texts.
fn exported(test: impl FnOnce()) -> [String; 2] {
    let today = PrometheusBuilder::new().build_recorder();
    let before = metrics_exporter_prometheus_018::PrometheusBuilder::new().build_recorder();
    metrics_025::with_local_recorder(&today, || metrics::with_local_recorder(&before, test));
    [today.handle().render(), before.handle().render()]
}

#[test]
fn both_exporters_have_every_metric_and_keep_two_engines_apart() {
    let texts = exported(|| {
        for (name, records) in [("one", 1), ("two", 2)] {
            let mut engine = in_memory(|builder| {
                builder
                    .metric_label("engine", name)
                    .causal(Causal::default())
                    .handler(|_: &Record| ())
            });
            engine
                .feed_all("t", 0, vec![("k", ""); records])
                .advance(Duration::from_secs(2));
            let own = engine.answer("GET", "/metrics").body;
            check_metrics(&own);
            assert_eq!(own.contains("\"one\""), name == "one");
        }
    });
    for text in texts {
        // A log in memory has no brokers. The next test has these two.
        assert_eq!(
            missing(&text),
            [
                keyway::metrics::CLIENT_THROTTLED,
                keyway::metrics::CLIENT_ROUND_TRIP
            ]
        );
        for (name, records) in [("one", 1.0), ("two", 2.0)] {
            let of = |series| value(&text, &format!("keyway_{series}engine=\"{name}\"}}"));
            assert_eq!(of("records_completed_total{"), records);
            assert_eq!(of("attempt_duration_seconds_count{topic=\"t\","), records);
            assert_eq!(of("dead_letters_total{"), 0.0);
        }
        check_metrics(&text);
    }
}

#[test]
fn over_a_broker_the_text_is_whole_and_valid_whatever_the_labels() {
    telemetry::keep();
    let exporter = PrometheusBuilder::new()
        .install_recorder()
        .expect("the only one of its version");
    let world = World::filled(100);
    let odd = "a \"b\"\n\\";
    let run = world.start(|builder| {
        builder
            .property("statistics.interval.ms", "100")
            .metric_label("group", "mine")
            .metric_label("1st.name", odd)
            .handler(|_: &Record| ())
    });
    let is_whole = |text: &String| missing(text).iter().all(|name| name.contains("causal"));
    let text = wait::until("all metrics", LONG, || {
        Some(run.engine.answer("GET", "/metrics").body).filter(is_whole)
    });
    check_metrics(&text);
    assert!(
        text.contains(r#"protocol="classic",exported_group="mine",_st_name="a \"b\"\n\\"} 1"#),
        "{text}"
    );
    wait::until("the same at both recorders", LONG, || {
        let round_trip =
            telemetry::gauge(keyway::metrics::CLIENT_ROUND_TRIP, &format!("1,mine,{odd}"));
        (round_trip > Some(0.0) && is_whole(&exporter.render())).then_some(())
    });
    run.stop();
}

#[test]
fn exporters_get_a_share_of_many_samples_and_the_own_text_all() {
    let calls = "keyway_attempt_duration_seconds_count{topic=\"t\"}";
    let texts = exported(|| {
        let mut engine = in_memory(|builder| builder.handler(|_: &Record| ()));
        engine.feed_all("t", 0, vec![("k", ""); 2_000]).run();
        assert_eq!(
            value(&engine.answer("GET", "/metrics").body, calls),
            2_000.0
        );
    });
    assert_eq!(texts.map(|text| value(&text, calls)), [1_000.0; 2]);
}
