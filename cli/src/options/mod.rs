//! The options of `keyway run`, which `keyway config` checks and shows, and the engine configuration built from them.
//!
//! ```text
//!     file, environment, command line --> sources --> Options --> Plan (client, handlers, engine builder)
//! ```

pub(crate) mod args;
mod client;
mod filter;
pub(crate) mod guard;
mod help;
mod memory_limit;
mod mock_broker;
mod overload;
mod plan;
pub(crate) mod removed;
mod serve;
pub(crate) mod sources;
mod tenants;
pub(crate) mod traces;

use std::path::PathBuf;
use std::time::Duration;

use keyway::__private::default_commit_interval;

use self::guard::Guard;
pub(crate) use self::plan::Plan;
use self::traces::Traces;
use crate::output::log;
use crate::parse::Retries;
use crate::supervisor::signals::ShutdownOptions;

// Not a doc comment: the command's help comes from `args`.
#[derive(Debug, clap::Args)]
pub(crate) struct Options {
    /// Read options from a TOML file. SIGHUP then reads it again, and applies its rate and concurrency
    #[arg(long, value_name = "FILE")]
    pub(crate) file: Option<PathBuf>,

    #[command(flatten)]
    pub(crate) args: args::Args,

    #[command(flatten)]
    pub(crate) guard: Guard,

    #[command(flatten)]
    filter: filter::Filter,

    #[command(flatten)]
    pub(crate) overload: overload::Overload,

    #[command(flatten)]
    tenants: tenants::TenantOptions,

    #[command(flatten)]
    pub(crate) shutdown: ShutdownOptions,

    #[command(flatten)]
    pub(crate) serve: serve::Serve,

    /// Log format on stderr. RUST_LOG sets the log levels
    #[arg(long, value_name = "FORM", ignore_case = true, default_value = "text")]
    pub(crate) log: log::Format,

    /// Show the keys of records that fail: in the log, in /status and on the page. Keys may be personal data
    #[arg(long)]
    log_keys: bool,

    /// Store crashes and failed attempts with each commit. A record that kills the process is then found within six crashes
    /// and treated as after its last attempt, and attempt counts survive rebalances and restarts
    #[arg(long)]
    remember_failures: bool,

    /// Take over a group whose commits belong to a stage's fold. LOSS is the name in the error. May be repeated
    #[arg(long, value_name = "LOSS")]
    accept_state_loss: Vec<String>,

    #[command(flatten)]
    traces: Traces,
}

impl Options {
    /// Returns true if the options select the in-process mock broker.
    pub(crate) fn wants_mock(&self) -> bool {
        client::wants_mock(&self.args)
    }

    /// Returns the commit interval that was given, or else its default.
    pub(crate) fn commit_interval(&self) -> Duration {
        let default = default_commit_interval(self.args.causal);
        self.args.commit_interval.unwrap_or(default)
    }

    /// Returns the options whose defaults depend on other options, each with its effective default.
    pub(crate) fn dependent_defaults(&self) -> [(&'static str, String); 5] {
        let Self { args, guard, .. } = self;
        let retry = Retries::text(Default::default(), args.dead_letter.is_some());
        [
            ("retry", retry),
            (
                "commit-interval",
                format!("{:?}", default_commit_interval(args.causal)),
            ),
            ("circuit", guard.circuit_text(args)),
            ("max-dead-letters", guard.dead_letter_limit_text(args)),
            (
                "max-dead-letters-in-a-row",
                guard
                    .streak_limit(args)
                    .map_or("off".to_owned(), |max| max.to_string()),
            ),
        ]
    }
}
