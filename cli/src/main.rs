#![doc = include_str!("../README.md")]
// These macros panic if the stream is closed or full. Use `output`.
#![warn(clippy::print_stderr, clippy::print_stdout)]

mod blocks;
mod causes;
mod cluster;
mod codec;
mod config;
mod dead_letters;
mod group;
mod handlers;
mod http;
mod login;
mod manual;
mod metadata;
mod options;
mod output;
mod parse;
mod properties;
mod registry;
mod run;
mod supervisor;
mod top;
mod usage;

use std::path::PathBuf;
use std::process::ExitCode;

use clap::{CommandFactory, Parser, Subcommand};

use crate::options::sources::CommandLine;
use crate::output::{log, stderr};

/// Process a Kafka consumer group's records concurrently while each key stays in order.
///
/// Exit code 0 for success, 1 for a negative result, 2 for invalid options or input. Logs go to stderr; RUST_LOG sets
/// the log levels.
#[derive(Debug, Parser)]
#[command(
    name = "keyway",
    version,
    arg_required_else_help = true,
    max_term_width = 100
)]
struct Cli {
    #[command(subcommand)]
    command: Command,

    /// Print only JSON: no progress line and no tables
    #[arg(long, global = true, display_order = 1000)]
    json: bool,
}

#[derive(Debug, Subcommand)]
enum Command {
    Run(CommandLine),
    /// Show what a consumer group has committed, or change it while the group is stopped
    #[command(subcommand)]
    Group(group::Command),
    /// Show or replay the records of a dead-letter topic
    #[command(subcommand)]
    DeadLetters(dead_letters::Command),
    Top(top::Args),
    /// Check or show the configuration of "keyway run"
    #[command(subcommand)]
    Config(config::Command),
    /// Decode or encode the metadata string of a committed offset
    #[command(subcommand)]
    Metadata(metadata::Command),
    /// Decode or encode a header block: an ordered list of names and values
    #[command(subcommand)]
    Headers(blocks::headers::Command),
    /// Decode or encode a record block: a record with its headers under one checksum
    #[command(subcommand)]
    Record(blocks::record::Command),
    /// Decode or encode the header that lists a record's causes
    #[command(subcommand)]
    Causes(causes::Command),
    /// Print a shell completion script
    ///
    /// For bash, add this to ~/.bashrc: source <(keyway completions bash)
    Completions {
        /// The shell to generate completions for
        #[arg(ignore_case = true)]
        shell: clap_complete::Shell,
    },
    /// Print the manual page, or install the pages of all subcommands
    Man {
        /// Write all pages into this directory, such as ~/.local/share/man/man1
        #[arg(long, value_name = "FOLDER")]
        to: Option<PathBuf>,
    },
}

fn main() -> ExitCode {
    let _flush = stderr::FlushGuard;
    let cli = Cli::try_parse().unwrap_or_else(|error| usage::without_secrets(error).exit());
    output::option_names::install(&Cli::command());
    // `keyway run` initializes logging itself, since its configuration sets the log format.
    if !matches!(cli.command, Command::Run(_)) {
        log::init(log::Format::Text, None);
    }
    match cli.command {
        Command::Metadata(command) => metadata::execute(command),
        Command::Headers(command) => blocks::headers::execute(command),
        Command::Record(command) => blocks::record::execute(command),
        Command::Causes(command) => causes::execute(command),
        Command::Group(command) => group::execute(&command, cli.json),
        Command::Top(args) => top::execute(&args, cli.json),
        Command::DeadLetters(command) => dead_letters::execute(command, cli.json),
        Command::Run(command_line) => run::execute(command_line, cli.json),
        Command::Config(command) => config::execute(&command, cli.json),
        Command::Completions { shell } => manual::completions(Cli::command(), shell),
        Command::Man { to } => manual::man(Cli::command(), to.as_deref()),
    }
}
