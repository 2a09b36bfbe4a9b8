//! What the report measures. The templates describe these parameters, so change both together.

use std::collections::BTreeMap;
use std::error::Error;
use std::path::PathBuf;
use std::process::{Command, Stdio};
use std::sync::LazyLock;
use std::{env, thread};

use clap::Parser as _;
use keyway_tests::cluster::Cluster;
use keyway_tests::command;

use super::results::{Results, Scenarios};
use crate::cases::{self, Case};
use crate::contender::Contender;
use crate::footprint::Footprint;
use crate::rounds::{CaseResults, Plan};
use crate::scheduling::Scheduling;
use crate::sweep::Sweep;

type SuiteResult<T = ()> = Result<T, Box<dyn Error + Send + Sync>>;

/// A name, and the function that adds the measurements.
pub type Suite = (&'static str, fn(&mut Results) -> SuiteResult);

/// Those with many partitions come last, since the broker deletes them in the background.
pub(super) const ALL: [Suite; 7] = [
    ("paced scenarios", paced_scenarios),
    ("PostgreSQL", postgres),
    ("key isolation", key_isolation),
    ("scheduling", scheduling),
    ("long cases", |results| compare(results, long_cases(), 3)),
    ("short cases", |results| compare(results, short_cases(), 5)),
    ("downloads", downloads),
];

/// The path of each example that a suite runs. The first use builds them.
static EXAMPLES: LazyLock<BTreeMap<&str, PathBuf>> = LazyLock::new(|| {
    let names = ["receipts_bench", "key_isolation", "overload"];
    BTreeMap::from(names.map(|name| (name, command::example_path(name))))
});

/// Builds the other programs, so that no compiler runs beside a measurement.
pub(super) fn build_programs() {
    command::keyway();
    LazyLock::force(&EXAMPLES);
}

fn short_cases() -> Vec<Case> {
    select(
        1_000_000,
        &[
            "skewed-mild",
            "skewed-strong",
            "http",
            "nothing",
            "spin-5us",
            "wait-1ms-256",
            "wait-1ms-10000",
            "wait-20ms-1024",
            "nothing-1000-partitions",
        ],
    )
}

fn long_cases() -> Vec<Case> {
    let full_size = [
        "sustained-10ms-away",
        "sustained-40ms-away",
        "causal-past",
        "causal-recent",
        "chain-24",
        "saga-24",
        "sink",
        "large-10kb",
        "outputs-even",
        "outputs-zipf",
        "outputs-16-keys",
        "exactly-once",
        "exactly-once-backlog",
        "exactly-once-50ms",
        "transform",
        "filter",
        "stages-new-keys",
        "java-nothing",
        "java-wait-1ms-256",
        "java-exactly-once",
    ];
    [
        select(1_000_000, &full_size),
        select(500_000, &["causal-two-members"]),
        select(200_000, &["latency"]),
    ]
    .concat()
}

/// Returns these cases, at the size that `--records` would give them. Partition order is left out.
fn select(records: u64, names: &[&str]) -> Vec<Case> {
    let all = cases::all(records);
    let find = |name: &&str| {
        let mut case = all
            .iter()
            .find(|case| case.name == *name)
            .expect(name)
            .clone();
        case.contenders.retain(|it| *it != Contender::Partition);
        case
    };
    names.iter().map(find).collect()
}

fn compare(results: &mut Results, cases: Vec<Case>, rounds: usize) -> SuiteResult {
    let plan = Plan {
        cases,
        rounds,
        java_rounds: rounds,
        program: env::current_exe()?,
        beside: None,
    };
    let compared = plan.run(Cluster::start());
    if compared.iter().any(CaseResults::has_failures) {
        return Err("some runs failed: see the errors above".into());
    }
    results.cases.extend(compared);
    Ok(())
}

fn postgres(results: &mut Results) -> SuiteResult {
    results.scenarios.extend(examples(&["receipts_bench"])?);
    Ok(())
}

/// These count the bytes on the loopback interface, so nothing runs beside them.
fn key_isolation(results: &mut Results) -> SuiteResult {
    results.scenarios.extend(examples(&[
        "key_isolation --only 1 --rounds 3",
        "key_isolation --only 3",
    ])?);
    Ok(())
}

/// Timers and servers set the pace of these, and they leave the cores mostly idle, so three run at a time.
fn paced_scenarios(results: &mut Results) -> SuiteResult {
    thread::scope(|scope| {
        let sequences = [
            &[
                "overload --only 1",
                "overload --only 2",
                "key_isolation --only 4",
            ][..],
            &["key_isolation --only 7 --seconds 120"],
        ];
        let running = sequences.map(|commands| scope.spawn(move || examples(commands)));
        let table = Footprint::parse_from(["footprint"]).run(Cluster::start());
        let table = table.map_err(|error| error.to_string())?;
        results
            .scenarios
            .insert("footprint".to_owned(), table.into());
        for sequence in running {
            results
                .scenarios
                .extend(sequence.join().expect("no panic")?);
        }
        Ok(())
    })
}

fn scheduling(results: &mut Results) -> SuiteResult {
    let rows = Scheduling::parse_from(["scheduling"]).run()?;
    results.scenarios.insert("scheduling".to_owned(), rows);
    Ok(())
}

fn downloads(results: &mut Results) -> SuiteResult {
    let cells = Sweep::parse_from(["sweep", "--codecs", "zstd"]).run(Cluster::start())?;
    results.scenarios.insert("sweep".to_owned(), cells);
    Ok(())
}

/// Runs examples one after another on this process's broker, and collects the figures that they print.
fn examples(commands: &[&str]) -> SuiteResult<Scenarios> {
    let mut scenarios = Scenarios::new();
    for line in commands {
        let mut words = line.split(' ');
        let output = Command::new(&EXAMPLES[words.next().unwrap_or_default()])
            .args(words)
            .env("KEYWAY_BROKERS", Cluster::start().bootstrap())
            .env("KEYWAY_CLUSTER", "env")
            .env("KEYWAY_COMMAND", command::keyway())
            .stderr(Stdio::inherit())
            .output()?;
        if !output.status.success() {
            return Err(format!("`{line}` ended with {}", output.status).into());
        }
        for figures in serde_json::Deserializer::from_slice(&output.stdout).into_iter::<Scenarios>()
        {
            scenarios.extend(figures?);
        }
    }
    Ok(scenarios)
}
