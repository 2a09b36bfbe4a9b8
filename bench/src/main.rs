//! The command line of `keyway-bench`.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::ExitCode;

use clap::{Parser, Subcommand};
use keyway_bench::cases::{self, Case};
use keyway_bench::contend::{Contender, Task, contend};
use keyway_bench::rounds::{Compared, Plan};
use keyway_bench::{machine, page, plot};
use keyway_tests::cluster::Cluster;

/// Measures Keyway beside its peers, or beside another build of itself, on a real broker in one run.
#[derive(Debug, Parser)]
#[command(args_conflicts_with_subcommands = true)]
struct Arguments {
    #[command(subcommand)]
    command: Option<Command>,
    /// Cases, separated by commas: one by its name, or all whose names begin so [default: all]
    #[arg(long, value_delimiter = ',', value_name = "NAME")]
    only: Vec<String>,
    /// Contenders, separated by commas. In each case, the others are compared with the first [default: all]
    #[arg(long, value_delimiter = ',', value_name = "CONTENDER")]
    contenders: Vec<Contender>,
    /// Another build of this program: Keyway's contenders run in both, without the peers.
    #[arg(long, value_name = "PROGRAM", value_parser = program)]
    beside: Option<PathBuf>,
    /// Rounds of each contender [default: 9, with --quick 3].
    #[arg(long, value_parser = clap::value_parser!(u32).range(1..))]
    rounds: Option<u32>,
    /// Rounds of Java's engine, which takes longer than all others together [default: as --rounds].
    #[arg(long, value_parser = clap::value_parser!(u32).range(1..))]
    java_rounds: Option<u32>,
    /// Records of the largest topics; slow handlers get fewer [default: 1000000, with --quick 200000].
    #[arg(long, value_parser = clap::value_parser!(u64).range(10_000..=100_000_000))]
    records: Option<u64>,
    /// Fewer records and rounds, for a first impression.
    #[arg(long)]
    quick: bool,
    /// Writes `speed.md` and `speed.svg` to this folder.
    #[arg(long, value_name = "FOLDER")]
    write: Option<PathBuf>,
    /// Lists the cases, and measures nothing.
    #[arg(long)]
    list: bool,
}

#[derive(Debug, Subcommand)]
enum Command {
    /// Runs one contender. This program starts itself in this way.
    #[command(hide = true)]
    Contend(Task),
}

fn program(path: &str) -> Result<PathBuf, String> {
    // Without a folder in it, it names a file of this one and no command.
    fs::canonicalize(path).map_err(|error| error.to_string())
}

fn main() -> ExitCode {
    let arguments = Arguments::parse();
    if let Some(Command::Contend(task)) = &arguments.command {
        contend(task);
        return ExitCode::SUCCESS;
    }
    match measure(&arguments) {
        Ok(()) => ExitCode::SUCCESS,
        Err(why) => {
            eprintln!("keyway-bench: {why}");
            ExitCode::FAILURE
        }
    }
}

fn measure(arguments: &Arguments) -> Result<(), String> {
    let cases = chosen(arguments)?;
    if arguments.list {
        for case in cases {
            println!("{:<28} {}", case.name, case.title);
        }
        return Ok(());
    }
    if cfg!(debug_assertions) {
        if arguments.write.is_some() {
            return Err("the page is for optimised builds: cargo run --release".to_owned());
        }
        eprintln!(
            "keyway-bench: this build is not optimised: its figures say nothing about speed for users"
        );
    }
    let rounds = arguments
        .rounds
        .unwrap_or(if arguments.quick { 3 } else { 9 }) as usize;
    let java_rounds = arguments
        .java_rounds
        .map_or(rounds, |java| rounds.min(java as usize));
    let program = std::env::current_exe().map_err(|error| error.to_string())?;
    let cluster = Cluster::start();
    let facts = machine::facts(cluster);
    let plan = Plan {
        cases,
        rounds,
        java_rounds,
        program,
        beside: arguments.beside.clone(),
    };
    let compared = plan.run(cluster);
    println!("{}", page::tables(&compared));
    if let Some(folder) = &arguments.write {
        let text = page::page(&compared, &facts, &command(), rounds, java_rounds);
        write(folder, "speed.md", &text)?;
        write(folder, "speed.svg", &plot::plot(&compared))?;
    }
    match compared.iter().any(Compared::has_failures) {
        true => Err("some runs have failed: the reasons stand above".to_owned()),
        false => Ok(()),
    }
}

fn chosen(arguments: &Arguments) -> Result<Vec<Case>, String> {
    let records = if arguments.quick { 200_000 } else { 1_000_000 };
    let mut cases = cases::all(arguments.records.unwrap_or(records));
    let Arguments {
        only, contenders, ..
    } = arguments;
    let is_case = |name: &String| cases.iter().any(|case| case.name == *name);
    let (names, beginnings): (Vec<_>, Vec<_>) = only.iter().partition(|name| is_case(name));
    cases.retain(|case| {
        let begins = |beginning: &&String| case.name.starts_with(*beginning);
        only.is_empty() || names.contains(&&case.name) || beginnings.iter().any(begins)
    });
    for case in &mut cases {
        let is_wanted =
            |contender: &Contender| contenders.is_empty() || contenders.contains(contender);
        case.contenders.retain(is_wanted);
    }
    cases.retain(|case| !case.contenders.is_empty());
    match cases.is_empty() {
        true => Err("no such case: --list names them".to_owned()),
        false => Ok(cases),
    }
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
