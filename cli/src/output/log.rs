//! The log on stderr.

use std::fmt::Display;
use std::io::{self, IsTerminal, Write};
use std::sync::OnceLock;

use tracing::Level;
use tracing_subscriber::filter::{FilterExt, Targets, filter_fn};
use tracing_subscriber::prelude::*;
use tracing_subscriber::{EnvFilter, Layer, Registry};

use crate::output::progress::AboveProgress;
use crate::output::{escape, stderr};

/// The log levels if `RUST_LOG` is not set.
const DEFAULT_LEVELS: &str = "warn,keyway=info";

/// The runbook anchor for warnings about the command's configuration.
pub(crate) const SETTINGS: &str = "settings";

/// The runbook's section about credentials and ACLs.
pub(crate) const DENIED: &str = "denied";

/// The log format.
#[derive(Clone, Copy, Debug, PartialEq, Eq, clap::ValueEnum)]
pub(crate) enum Format {
    /// Human-readable lines
    Text,
    /// One JSON object on each line
    Json,
}

/// A layer that exports spans.
pub(crate) type SpanLayer = Box<dyn Layer<Registry> + Send + Sync>;

static FORMAT: OnceLock<Format> = OnceLock::new();

/// Initializes logging. Only the first call has an effect.
pub(crate) fn init(format: Format, spans: Option<SpanLayer>) {
    if FORMAT.set(format).is_err() {
        return;
    }
    let levels =
        || EnvFilter::try_from_default_env().unwrap_or_else(|_| EnvFilter::new(DEFAULT_LEVELS));
    let log = tracing_subscriber::fmt::layer()
        .with_writer(move || LogWriter(format))
        .log_internal_errors(true);
    let log = match format {
        Format::Text => log.with_ansi(io::stderr().is_terminal()).boxed(),
        Format::Json => log.json().flatten_event(true).with_span_list(false).boxed(),
    };
    let Some(spans) = spans else {
        return Registry::default().with(log).with(levels()).init();
    };
    // Filter the layers separately: log lines omit span fields, and a high log level does not disable span export.
    let log = log.with_filter(levels().and(filter_fn(|it| it.is_event())));
    let spans = spans.with_filter(
        Targets::new()
            .with_target("keyway", Level::INFO)
            .or(levels()),
    );
    Registry::default().with(log.and_then(spans)).init();
}

/// Receives each log line in one write.
struct LogWriter(Format);

impl Write for LogWriter {
    fn write(&mut self, line: &[u8]) -> io::Result<usize> {
        match (self.0, str::from_utf8(line)) {
            (Format::Json, Ok(json)) => AboveProgress.write_all(escape::json(json).as_bytes())?,
            _ => AboveProgress.write_all(line)?,
        }
        Ok(line.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        AboveProgress.flush()
    }
}

/// Prints an error or a caveat about the result in the configured log format, regardless of the log level. It takes
/// one line, whatever the names in it contain.
pub(crate) fn print_error(error: impl Display) {
    print_error_lines(&escape::line(&error.to_string()));
}

/// Like [`print_error`], but keeps line breaks, for an error that quotes a file or a pattern.
pub(super) fn print_error_lines(error: &str) {
    stderr::write_result(&line(Level::ERROR, escape::lines(error)));
}

/// Returns the line that reports dropped lines.
pub(super) fn dropped_lines(count: usize) -> String {
    let message = format!("dropped {count} log lines, because stderr was full or not read");
    line(Level::WARN, message)
}

fn line(level: Level, message: impl Display) -> String {
    match FORMAT.get() {
        Some(Format::Json) => {
            let line = serde_json::json!({
                "timestamp": format!("{:.6}", jiff::Timestamp::now()),
                "level": level.as_str(),
                "message": message.to_string(),
                "target": "keyway",
            });
            format!("{}\n", escape::json(&line.to_string()))
        }
        _ => format!("keyway: {message}\n"),
    }
}

/// Warns that a setting is ignored.
pub(crate) fn warn_unused(setting: &str, needs: &str) {
    tracing::warn!(
        runbook = SETTINGS,
        "{setting} has no effect without {needs}"
    );
}
