//! Validates metrics and alerts with `promtool`, and with the exporters that applications use.
//!
//! Runs on the test clock, except for one test that needs librdkafka's statistics.

use std::collections::BTreeSet;
use std::fs::{self, File};
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::time::Duration;

use keyway::testing::{MockBroker, TestEngine};
use keyway::{Builder, Causal, ClientConfig, DeadLetters, Failure, Keyway, Outcome, Record};
use keyway_tests::http_process::HttpProcess;
use keyway_tests::{listeners, telemetry, wait};
use metrics_exporter_prometheus::PrometheusBuilder;
use serde_json::json;

use crate::world::{WAIT_TIMEOUT, World};

pub(crate) fn in_repository(path: &str) -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("..").join(path)
}

/// Runs `promtool` and asserts that it succeeds.
#[track_caller]
pub(crate) fn promtool(command: [&str; 2], file: Option<&Path>, input: Stdio) {
    let mut promtool = Command::new("promtool");
    let output = listeners::output(promtool.args(command).args(file).stdin(input));
    let output = output.expect("`promtool`, which comes with Prometheus, has to be on the PATH");
    let text = [output.stdout, output.stderr].concat();
    assert!(
        output.status.success(),
        "{}",
        String::from_utf8_lossy(&text)
    );
}

pub(crate) fn temp_file_with(text: &str) -> tempfile::NamedTempFile {
    let file = tempfile::NamedTempFile::new().expect("a file");
    fs::write(&file, text).expect("the file is writable");
    file
}

#[track_caller]
fn check_metrics(text: &str) {
    let input = File::open(temp_file_with(text)).expect("the path exists");
    promtool(["check", "metrics"], None, input.into());
}

/// Returns the names of the metrics that have a help text.
fn described_metrics(text: &str) -> BTreeSet<&str> {
    let lines = text.lines().filter_map(|line| line.strip_prefix("# HELP "));
    lines.filter_map(|line| line.split(' ').next()).collect()
}

/// Returns the metric names in `docs/metrics.md` that `text` doesn't describe.
fn missing_metrics(text: &str) -> Vec<String> {
    let page = fs::read_to_string(in_repository("docs/metrics.md")).expect("the page");
    let rows = page.lines().filter(|line| line.starts_with("| `keyway_"));
    let (names, described) = (
        rows.filter_map(|row| row.split('`').nth(1)),
        described_metrics(text),
    );
    names
        .filter(|name| !described.contains(name))
        .map(str::to_owned)
        .collect()
}

#[track_caller]
fn series_value(text: &str, series: &str) -> f64 {
    let value = text
        .lines()
        .find_map(|line| line.strip_prefix(series)?.trim().parse().ok());
    value.unwrap_or_else(|| panic!("no {series} in {text}"))
}

fn in_memory_engine(configure: impl FnOnce(Builder) -> Builder) -> TestEngine {
    let builder = Keyway::builder(ClientConfig::new())
        .group("g")
        .topics(["t"]);
    TestEngine::new(configure(builder)).expect("a valid configuration")
}

#[test]
fn alerts_pass_tests_and_use_known_metrics() {
    promtool(
        ["test", "rules"],
        Some(&in_repository("deploy/alerts.test.yml")),
        Stdio::null(),
    );
    assert_metrics_exist(
        &fs::read_to_string(in_repository("deploy/alerts.yml")).expect("the alerts"),
    );
}

/// Asserts that a member or `keyway group serve` has each metric that `queries` name.
#[track_caller]
fn assert_metrics_exist(queries: &str) {
    let broker = MockBroker::start(1).expect("a broker");
    let of_groups = HttpProcess::start(&broker.bootstrap(), &[]).get("/metrics");
    let mut known = missing_metrics("");
    known.extend(described_metrics(&of_groups).into_iter().map(str::to_owned));
    let words = queries.split(|c: char| c != '_' && !c.is_alphanumeric());
    let names: Vec<_> = words.filter(|word| word.starts_with("keyway_")).collect();
    assert!(!names.is_empty(), "{queries}");
    for name in names {
        assert!(
            known
                .iter()
                .any(|known| known == name.trim_end_matches("_bucket")),
            "{name}"
        );
    }
}

#[test]
fn dashboard_queries_are_valid_and_use_known_metrics() {
    let text = fs::read_to_string(in_repository("deploy/grafana.json")).expect("the dashboard");
    assert_metrics_exist(&text);
    let dashboard: serde_json::Value =
        serde_json::from_str(&text.replace("$__rate_interval", "1m")).expect("JSON");
    let panels = dashboard["panels"].as_array().expect("panels").iter();
    let targets = panels.flat_map(|panel| panel["targets"].as_array().expect("queries"));
    let rules: Vec<_> = targets
        .enumerate()
        .map(|(index, target)| json!({"record": format!("query{index}"), "expr": target["expr"]}))
        .collect();
    let file =
        temp_file_with(&json!({"groups": [{"name": "dashboard", "rules": rules}]}).to_string());
    promtool(["check", "rules"], Some(file.path()), Stdio::null());
}

/// The alert gets the values of a real engine, scraped before and after its first dead letter.
#[test]
fn first_dead_letter_fires_alert() {
    let mut engine = in_memory_engine(|builder| {
        builder
            .dead_letters(DeadLetters::headers("dead"))
            .handler(|_: &Record| Outcome::Failed(Failure::dead_letter("no")))
    });
    let name = keyway::metrics::DEAD_LETTERS;
    let before = series_value(&engine.answer("GET", "/metrics").body, name);
    let after = series_value(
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
        Some(temp_file_with(&test.to_string()).path()),
        Stdio::null(),
    );
}

/// Runs `test` with a thread-local Prometheus exporter, and returns what it renders.
fn render_exporter(test: impl FnOnce()) -> String {
    let recorder = PrometheusBuilder::new().build_recorder();
    metrics::with_local_recorder(&recorder, test);
    recorder.handle().render()
}

#[test]
fn exporters_have_all_metrics_per_engine() {
    let text = render_exporter(|| {
        for (name, records) in [("one", 1), ("two", 2)] {
            let mut engine = in_memory_engine(|builder| {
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
    // An in-memory log has no brokers. The next test covers their two metrics. Nothing was lost.
    assert_eq!(
        missing_metrics(&text),
        [
            keyway::metrics::METADATA_LOSSES,
            keyway::metrics::CLIENT_THROTTLED,
            keyway::metrics::CLIENT_ROUND_TRIP
        ]
    );
    for (name, records) in [("one", 1.0), ("two", 2.0)] {
        let of = |series| series_value(&text, &format!("keyway_{series}engine=\"{name}\"}}"));
        assert_eq!(of("records_completed_total{"), records);
        assert_eq!(of("attempt_duration_seconds_count{topic=\"t\","), records);
        assert_eq!(of("dead_letters_total{"), 0.0);
    }
    check_metrics(&text);
}

#[test]
fn real_client_metrics_are_complete_and_valid() {
    telemetry::keep();
    let world = World::filled(100);
    let odd = "a \"b\"\n\\";
    let run = world.start(|builder| {
        builder
            .property("statistics.interval.ms", "100")
            .metric_label("group", "mine")
            .metric_label("1st.name", odd)
            .handler(|_: &Record| ())
    });
    let is_complete_text = |text: &String| {
        missing_metrics(text)
            .iter()
            .all(|name| name.contains("causal") || name == keyway::metrics::METADATA_LOSSES)
    };
    let text = wait::until("all metrics", WAIT_TIMEOUT, || {
        Some(run.engine.answer("GET", "/metrics").body).filter(is_complete_text)
    });
    check_metrics(&text);
    assert!(
        text.contains(r#"protocol="classic",exported_group="mine",_st_name="a \"b\"\n\\"} 1"#),
        "{text}"
    );
    wait::until("the round trip in the recorder", WAIT_TIMEOUT, || {
        let round_trip =
            telemetry::gauge(keyway::metrics::CLIENT_ROUND_TRIP, &format!("1,mine,{odd}"));
        (round_trip > Some(0.0)).then_some(())
    });
    run.stop();
}

#[test]
fn exporters_get_sampled_histograms() {
    let calls = "keyway_attempt_duration_seconds_count{topic=\"t\"}";
    let text = render_exporter(|| {
        let mut engine = in_memory_engine(|builder| builder.handler(|_: &Record| ()));
        engine.feed_all("t", 0, vec![("k", ""); 2_000]).run();
        assert_eq!(
            series_value(&engine.answer("GET", "/metrics").body, calls),
            2_000.0
        );
    });
    assert_eq!(series_value(&text, calls), 1_000.0);
}
