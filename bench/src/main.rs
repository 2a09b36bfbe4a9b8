//! The command line of `keyway-bench`.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::ExitCode;

use clap::{Parser, Subcommand};
use keyway_bench::cases::{self, Case, ClusterKind};
use keyway_bench::contender::{Contender, Task, contend};
use keyway_bench::crash::Crash;
use keyway_bench::footprint::Footprint;
use keyway_bench::operations::{self, ExecLoop, Operations};
use keyway_bench::report::Report;
use keyway_bench::rounds::{CaseResults, Plan};
use keyway_bench::saga::Saga;
use keyway_bench::scheduling::{Consumer, Scheduling};
use keyway_bench::sweep::Sweep;
use keyway_bench::{machine, markdown, plot, regression};
use keyway_tests::cluster::Cluster;
use keyway_tests::released;

/// Benchmarks Keyway against other consumers, or against another build of itself, on a real broker in one run.
#[derive(Debug, Parser)]
#[command(args_conflicts_with_subcommands = true)]
struct Arguments {
    #[command(subcommand)]
    command: Option<Command>,
    /// Cases to run, separated by commas: exact names or name prefixes [default: all]
    #[arg(long, value_delimiter = ',', value_name = "NAME")]
    only: Vec<String>,
    /// Contenders, separated by commas. In each case, the others are compared with the first [default: all]
    #[arg(long, value_delimiter = ',', value_name = "CONTENDER")]
    contenders: Vec<Contender>,
    /// Another build of this program to compare with: only Keyway's contenders run, in both builds.
    #[arg(long, value_name = "PROGRAM", value_parser = program, group = "other")]
    beside: Option<PathBuf>,
    /// Like --beside, with the last release, which is built from the git history.
    #[arg(long, group = "other")]
    beside_last_release: bool,
    /// Fails if the median CPU time per record is more than this many times that of the other build.
    #[arg(long, value_name = "RATIO", value_parser = ratio, requires = "other")]
    max_cpu_ratio: Option<f64>,
    /// Rounds of each contender [default: 9, with --quick 3].
    #[arg(long, value_parser = clap::value_parser!(u32).range(1..))]
    rounds: Option<u32>,
    /// Rounds of Java's engine, whose runs are the longest [default: as --rounds].
    #[arg(long, value_parser = clap::value_parser!(u32).range(1..))]
    java_rounds: Option<u32>,
    /// Number of records of the no-op case; slow handlers get fewer, and long runs up to 12 times as many [default:
    /// 1000000, with --quick 200000].
    #[arg(long, value_parser = clap::value_parser!(u64).range(10_000..=100_000_000))]
    records: Option<u64>,
    /// Runs the cases on three brokers, each with a replica of every partition.
    #[arg(long)]
    three_replicas: bool,
    /// Fewer records and rounds, for a first impression.
    #[arg(long)]
    quick: bool,
    /// Saves the tables and the plot in this folder, as `speed.md` and `speed.svg`. For the manual, use `report`.
    #[arg(long, value_name = "FOLDER")]
    write: Option<PathBuf>,
    /// Lists the cases, and measures nothing.
    #[arg(long)]
    list: bool,
}

#[derive(Debug, Subcommand)]
enum Command {
    /// Runs one contender. The benchmark spawns itself with this subcommand.
    #[command(hide = true)]
    Contend(Task),
    /// Runs one contender of `scheduling`.
    #[command(hide = true)]
    Consume(Consumer),
    /// Runs the plain contender of the `exec-` rows of `operations`.
    #[command(hide = true)]
    ExecLoop(ExecLoop),
    /// Runs the child process of those rows.
    #[command(hide = true)]
    ExecChild,
    /// Measures the figures of the manual, and rewrites `bench/results.json` and the pages.
    Report(Report),
    /// Measures how backlogs and busy keys delay other records, beside plain per-key queues.
    Scheduling(Scheduling),
    /// Runs a live saga of real engines, and measures the delay and the replay rate of a causal view.
    Saga(Saga),
    /// Counts the records that are repeated or lost after a SIGKILL beside a stuck key, also with other libraries.
    Crash(Crash),
    /// Measures the bytes downloaded, peak memory and CPU over whole backlogs, beside a plain consumer.
    Sweep(Sweep),
    /// Counts an idle member's connections, requests and bytes on simulated brokers, beside a plain consumer.
    Footprint(Footprint),
    /// Measures a restore, a replay, listing groups, an `exec:` handler and an idle member, beside plain code.
    Operations(Operations),
}

fn program(path: &str) -> Result<PathBuf, String> {
    // Make the path absolute, so that a bare name means a file in this directory and not a command in `PATH`.
    fs::canonicalize(path).map_err(|error| error.to_string())
}

fn ratio(text: &str) -> Result<f64, &'static str> {
    let ratio = text.parse().ok().filter(|ratio| *ratio > 0.0);
    ratio.ok_or("expected a positive number, such as 1.25")
}

fn main() -> ExitCode {
    let arguments = Arguments::parse();
    if let Some(Command::Contend(task)) = &arguments.command {
        contend(task);
        return ExitCode::SUCCESS;
    }
    let measured = match &arguments.command {
        Some(Command::Consume(consumer)) => consumer.run(),
        Some(Command::Scheduling(scheduling)) => scheduling.run().map(drop),
        Some(Command::ExecLoop(plain)) => plain.run().map_err(|error| error.to_string()),
        Some(Command::ExecChild) => operations::respond().map_err(|error| error.to_string()),
        Some(Command::Operations(operations)) => operations.run(),
        Some(Command::Report(report)) => report.run(),
        Some(Command::Saga(saga)) => saga.run(Cluster::start()).map(drop),
        Some(Command::Crash(crash)) => crash.run(Cluster::start()).map(drop),
        Some(Command::Sweep(sweep)) => sweep.run(Cluster::start()).map(drop),
        Some(Command::Footprint(footprint)) => footprint
            .run(Cluster::start())
            .map(|table| println!("{table}"))
            .map_err(|error| error.to_string()),
        _ => measure(&arguments),
    };
    match measured {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            eprintln!("keyway-bench: {error}");
            ExitCode::FAILURE
        }
    }
}

fn measure(arguments: &Arguments) -> Result<(), String> {
    let cases = selected_cases(arguments)?;
    if arguments.list {
        for case in cases {
            println!("{:<28} {}", case.name, case.title);
        }
        return Ok(());
    }
    if cfg!(debug_assertions) {
        if arguments.write.is_some() || arguments.max_cpu_ratio.is_some() {
            return Err(
                "--write and --max-cpu-ratio need an optimised build: use cargo run --release"
                    .to_owned(),
            );
        }
        eprintln!("keyway-bench: this is a debug build, so its results are not representative");
    }
    let rounds = arguments
        .rounds
        .unwrap_or(if arguments.quick { 3 } else { 9 }) as usize;
    let java_rounds = arguments
        .java_rounds
        .map_or(rounds, |java| rounds.min(java as usize));
    let program = std::env::current_exe().map_err(|error| error.to_string())?;
    let beside = if arguments.beside_last_release {
        Some(released::LAST.bench())
    } else {
        arguments.beside.clone()
    };
    let cluster = Cluster::start();
    let environment = machine::describe(cluster);
    let plan = Plan {
        cases,
        rounds,
        java_rounds,
        program,
        beside,
    };
    let compared = plan.run(cluster);
    let tables = markdown::tables(&compared);
    println!("{tables}");
    if let Some(folder) = &arguments.write {
        let text = format!(
            "`{}`\n\n- {}\n\n{tables}",
            command(),
            environment.join("\n- ")
        );
        write(folder, "speed.md", &text)?;
        write(folder, "speed.svg", &plot::plot(&compared))?;
    }
    if compared.iter().any(CaseResults::has_failures) {
        return Err("some benchmark runs failed: see the errors above".to_owned());
    }
    match arguments.max_cpu_ratio {
        Some(max) => regression::check_cpu(&compared, max),
        None => Ok(()),
    }
}

fn selected_cases(arguments: &Arguments) -> Result<Vec<Case>, String> {
    let records = if arguments.quick { 200_000 } else { 1_000_000 };
    let mut cases = cases::all(arguments.records.unwrap_or(records));
    let Arguments {
        only, contenders, ..
    } = arguments;
    let is_case = |name: &String| cases.iter().any(|case| case.name == *name);
    let (names, prefixes): (Vec<_>, Vec<_>) = only.iter().partition(|name| is_case(name));
    cases.retain(|case| {
        let has_prefix = |prefix: &&String| case.name.starts_with(*prefix);
        only.is_empty() || names.contains(&&case.name) || prefixes.iter().any(has_prefix)
    });
    for case in &mut cases {
        let is_wanted =
            |contender: &Contender| contenders.is_empty() || contenders.contains(contender);
        case.contenders.retain(is_wanted);
        if arguments.three_replicas && case.setup.cluster == ClusterKind::Shared {
            case.setup.cluster = ClusterKind::ThreeReplicas;
        }
    }
    cases.retain(|case| !case.contenders.is_empty());
    if cases.is_empty() {
        return Err("no benchmark case matches: --list prints the case names".to_owned());
    }
    Ok(cases)
}

fn write(folder: &Path, name: &str, text: &str) -> Result<(), String> {
    let path = folder.join(name);
    fs::write(&path, text).map_err(|error| format!("{}: {error}", path.display()))
}

/// Returns the command that repeats this run.
fn command() -> String {
    let arguments: Vec<String> = std::env::args().skip(1).collect();
    format!(
        "cargo run --release -p keyway-bench -- {}",
        arguments.join(" ")
    )
}
