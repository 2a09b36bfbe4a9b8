//! The log on stderr.

use std::fmt::Display;
use std::io::{self, IsTerminal};
use std::sync::OnceLock;

use tracing_subscriber::EnvFilter;

use crate::run::AboveProgress;

/// The log levels if `RUST_LOG` is not set.
const DEFAULT_LEVELS: &str = "warn,keyway=info";

/// The anchor in the runbook for warnings about how the command is set up.
pub(crate) const SETTINGS: &str = "settings";

/// The form of a line.
#[derive(Clone, Copy, Debug, PartialEq, Eq, clap::ValueEnum)]
pub(crate) enum Format {
    /// Lines for people
    Text,
    /// One JSON object on each line
    Json,
}

static FORMAT: OnceLock<Format> = OnceLock::new();

/// Begins the log. Only the first call counts.
pub(crate) fn begin(format: Format) {
    if FORMAT.set(format).is_err() {
        return;
    }
    let filter =
        EnvFilter::try_from_default_env().unwrap_or_else(|_| EnvFilter::new(DEFAULT_LEVELS));
    let log = tracing_subscriber::fmt()
        .with_env_filter(filter)
        .with_writer(AboveProgress);
    match format {
        Format::Text => log.with_ansi(io::stderr().is_terminal()).init(),
        Format::Json => log.json().flatten_event(true).with_span_list(false).init(),
    }
}

/// Tells of a fault at the end of a command, in the log's form and whatever its levels are.
pub(crate) fn complain(fault: impl Display) {
    match FORMAT.get() {
        Some(Format::Json) => {
            let line = serde_json::json!({
                "timestamp": format!("{:.6}", jiff::Timestamp::now()),
                "level": "ERROR",
                "message": fault.to_string(),
                "target": "keyway",
            });
            eprintln!("{line}");
        }
        _ => eprintln!("keyway: {fault}"),
    }
}
