#![doc = include_str!("../README.md")]

mod blocks;
mod causes;
mod cluster;
mod codec;
mod config;
mod dead_letters;
mod exit;
mod group;
mod http;
mod log;
mod manual;
mod metadata;
mod properties;
mod refusal;
mod run;
mod small_file;
mod top;
mod units;
mod usage;

use std::path::PathBuf;
use std::process::ExitCode;

use clap::{Parser, Subcommand};

/// Process a Kafka consumer group's records many at a time while each key stays in order.
///
/// Exit code 0 for success, 1 for a negative answer, 2 for wrong options or input. The log goes to stderr; the variable
/// RUST_LOG sets its levels.
#[derive(Debug, Parser)]
#[command(name = "keyway", version, arg_required_else_help = true)]
struct Cli {
    #[command(subcommand)]
    command: Command,

    /// Print only JSON: no progress line and no tables
    #[arg(long, global = true, display_order = 1000)]
    json: bool,
}

#[derive(Debug, Subcommand)]
enum Command {
    /// Read or write the metadata string beside a committed offset
    #[command(subcommand)]
    Metadata(metadata::Command),
    /// Read or write a header block: an ordered list of names and values
    #[command(subcommand)]
    Headers(blocks::headers::Command),
    /// Read or write a record block: a record with its headers under one checksum
    #[command(subcommand)]
    Record(blocks::record::Command),
    /// Read or write the header that names a record's causes
    #[command(subcommand)]
    Causes(causes::Command),
    /// Show what a consumer group has committed, or change it while the group is stopped
    #[command(subcommand)]
    Group(group::Command),
    /// Show the records in a dead-letter topic, or send them back
    #[command(subcommand)]
    DeadLetters(dead_letters::Command),
    Top(top::Args),
    Run(config::Typed),
    /// Check or show the configuration of "keyway run"
    #[command(subcommand)]
    Config(config::Command),
    /// Print the script that completes this command in a shell
    ///
    /// For bash, add this to ~/.bashrc: source <(keyway completions bash)
    Completions {
        /// The shell
        #[arg(ignore_case = true)]
        shell: clap_complete::Shell,
    },
    /// Print the manual page, or install the pages of all subcommands
    Man {
        /// Write all pages into this folder, such as ~/.local/share/man/man1
        #[arg(long, value_name = "FOLDER")]
        to: Option<PathBuf>,
    },
}

fn main() -> ExitCode {
    let cli = Cli::try_parse().unwrap_or_else(|refusal| usage::without_secrets(refusal).exit());
    // A run has the form of its log in its configuration.
    if !matches!(cli.command, Command::Run(_)) {
        log::begin(log::Format::Text, None);
    }
    match cli.command {
        Command::Metadata(command) => metadata::execute(command),
        Command::Headers(command) => blocks::headers::execute(command),
        Command::Record(command) => blocks::record::execute(command),
        Command::Causes(command) => causes::execute(command),
        Command::Group(command) => group::execute(&command, cli.json),
        Command::Top(args) => top::execute(&args, cli.json),
        Command::DeadLetters(command) => dead_letters::execute(&command, cli.json),
        Command::Run(typed) => run::execute(typed, cli.json),
        Command::Config(command) => config::execute(&command, cli.json),
        Command::Completions { shell } => manual::completions(shell),
        Command::Man { to } => manual::man(to.as_deref()),
    }
}
