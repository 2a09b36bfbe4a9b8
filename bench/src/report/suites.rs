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
use crate::cases::{self, Case, Section};
use crate::contender::Contender;
use crate::crash::Crash;
use crate::footprint::Footprint;
use crate::libraries;
use crate::rounds::{CaseResults, Plan};
use crate::saga::Saga;
use crate::scheduling::Scheduling;
use crate::sweep::Sweep;

type SuiteResult<T = ()> = Result<T, Box<dyn Error + Send + Sync>>;

/// Measurements that are repeated together.
#[derive(Debug, Clone, Copy)]
pub struct Suite {
    /// The name for `--only`.
    pub name: &'static str,
    /// Builds the other programs that the suite runs.
    pub build: fn() -> Result<(), String>,
    /// Adds the measurements.
    pub measure: fn(&mut Results) -> SuiteResult,
}

impl Suite {
    /// Creates a suite that needs no build.
    pub const fn new(name: &'static str, measure: fn(&mut Results) -> SuiteResult) -> Self {
        Self {
            name,
            build: || Ok(()),
            measure,
        }
    }

    const fn after(self, build: fn() -> Result<(), String>) -> Self {
        Self { build, ..self }
    }
}

/// Those with many partitions come last, since the broker deletes them in the background.
pub(super) const ALL: [Suite; 17] = [
    Suite::new("paced-scenarios", paced_scenarios).after(build_programs),
    Suite::new("postgres", postgres).after(build_programs),
    Suite::new("key-isolation", key_isolation).after(build_programs),
    Suite::new("scheduling", scheduling),
    Suite::new("causal", causal),
    Suite::new("sagas", sagas),
    Suite::new("coordinator", coordinator),
    Suite::new("long-cases", |results| compare(results, long_cases(), 3)),
    Suite::new("outputs", outputs),
    Suite::new("varied-outputs", varied_outputs).after(build_programs),
    Suite::new("replicated-outputs", replicated_outputs),
    Suite::new("transactions", transactions),
    Suite::new("java", |results| {
        compare(results, select(1_000_000, &["java-wait-1ms-256"]), 3)
    }),
    Suite::new("distant-transactions", distant_transactions),
    Suite::new("libraries", other_libraries).after(|| libraries::program().map(drop)),
    Suite::new("short-cases", |results| compare(results, short_cases(), 3)).after(build_programs),
    Suite::new("downloads", downloads),
];

/// The path of each example that a suite runs. The first use builds them.
static EXAMPLES: LazyLock<BTreeMap<&str, PathBuf>> = LazyLock::new(|| {
    let names = ["receipts_bench", "key_isolation", "overload"];
    BTreeMap::from(names.map(|name| (name, command::example_path(name))))
});

/// Builds the command and the examples.
fn build_programs() -> Result<(), String> {
    command::keyway();
    LazyLock::force(&EXAMPLES);
    Ok(())
}

/// Here and below, the sizes let each baseline run for about two seconds or more, with its warm-up.
fn short_cases() -> Vec<Case> {
    [
        select(1_000_000, &["skewed-mild", "skewed-strong"]),
        select(2_000_000, &["http", "spin-5us"]),
        select(5_000_000, &["nothing", "nothing-small-batches"]),
        select(
            2_400_000,
            &["wait-1ms-256", "wait-1ms-10000", "wait-20ms-1024"],
        ),
        select(2_800_000, &["nothing-1000-partitions"]),
    ]
    .concat()
}

fn long_cases() -> Vec<Case> {
    let full_size = [
        "sustained-10ms-away",
        "sustained-40ms-away",
        "sink",
        "large-10kb",
    ];
    [select(1_000_000, &full_size), select(200_000, &["latency"])].concat()
}

fn outputs(results: &mut Results) -> SuiteResult {
    let names = [
        "outputs-even",
        "outputs-zipf",
        "outputs-16-keys",
        "outputs-even-10ms-away",
        "outputs-zipf-10ms-away",
        "outputs-16-keys-10ms-away",
        "output-requests-10ms-away",
    ];
    compare(results, select(2_000_000, &names), 3)
}

fn varied_outputs(results: &mut Results) -> SuiteResult {
    let names = [
        "outputs-headers",
        "outputs-10kb",
        "outputs-200kb",
        "outputs-command",
        "outputs-48-partitions",
        "outputs-after-wait",
        "outputs-small-batches",
        "output-latency",
        "output-requests",
        "outputs-tls",
    ];
    compare(results, select(2_000_000, &names), 3)
}

fn replicated_outputs(results: &mut Results) -> SuiteResult {
    let names = [
        "outputs-even-3-replicas",
        "outputs-zipf-3-replicas",
        "outputs-16-keys-3-replicas",
        "exactly-once-3-replicas",
    ];
    compare(results, select(2_000_000, &names), 3)
}

fn transactions(results: &mut Results) -> SuiteResult {
    let cases = [
        select(1_000_000, &["exactly-once", "exactly-once-backlog"]),
        select(2_400_000, &["transform", "filter"]),
        select(4_000_000, &["stages-new-keys"]),
    ];
    compare(results, cases.concat(), 3)
}

fn causal(results: &mut Results) -> SuiteResult {
    let names = ["causal-past", "causal-lineages", "causal-whole-stamps"];
    let cases = [
        select(3_200_000, &names),
        select(2_000_000, &["outputs-stamped"]),
    ];
    compare(results, cases.concat(), 3)
}

/// Timers set the pace, so three sequences of runs share the cores.
fn sagas(results: &mut Results) -> SuiteResult {
    let sequences = [
        &["--senders stamp-outputs --seconds 600"][..],
        &["--senders per-key --seconds 600"],
        &[
            "--senders whole-stamps --rate 40 --slow-percent 0 --seconds 120",
            "--senders whole-stamps --rate 150 --slow-percent 0 --seconds 120",
            "--senders whole-stamps --seconds 90",
            "--senders whole-stamps --seconds 60 --one-way",
        ],
    ];
    let run = |arguments: &&str| {
        Saga::parse_from(["saga"].into_iter().chain(arguments.split(' '))).run(Cluster::start())
    };
    let rows: Result<Vec<Vec<_>>, String> = thread::scope(|scope| {
        let running = sequences.map(|runs| scope.spawn(move || runs.iter().map(run).collect()));
        let ended = running.map(|sequence| sequence.join().expect("no panic"));
        ended.into_iter().collect()
    });
    let rows = Vec::from_iter(rows?.into_iter().flatten());
    results
        .scenarios
        .insert("sagas".to_owned(), serde_json::to_value(rows)?);
    Ok(())
}

/// Timers set the request rates, so one round is enough.
fn coordinator(results: &mut Results) -> SuiteResult {
    compare(results, of_section(Section::Coordinator), 1)
}

/// Round trips set the pace, so rounds differ little.
fn distant_transactions(results: &mut Results) -> SuiteResult {
    let names = ["exactly-once-50ms", "exactly-once-50ms-sustained"];
    compare(results, select(1_000_000, &names), 2)
}

fn other_libraries(results: &mut Results) -> SuiteResult {
    let cases = [
        select(6_000_000, &["libraries-nothing"]),
        select(
            4_000_000,
            &["libraries-wait-1ms-256", "libraries-wait-20ms-1024"],
        ),
        select(
            1_000_000,
            &["libraries-skewed-mild", "libraries-skewed-strong"],
        ),
        select(2_000_000, &["libraries-http"]),
    ];
    compare(results, cases.concat(), 3)?;
    let outcomes = Crash::parse_from(["crash"]).run(Cluster::start())?;
    results.scenarios.extend([
        ("crash".to_owned(), serde_json::to_value(outcomes)?),
        (
            "library-versions".to_owned(),
            serde_json::to_value(libraries::versions()?)?,
        ),
    ]);
    Ok(())
}

fn of_section(section: Section) -> Vec<Case> {
    let mut cases = cases::all(1_000_000);
    cases.retain(|case| case.section == section);
    cases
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
