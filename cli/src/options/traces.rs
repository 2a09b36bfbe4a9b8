//! Span export, in builds with the `otel` feature.

use std::time::Instant;

use keyway::Builder;

use crate::output::error::CliError;
use crate::output::log::SpanLayer;

// Not a doc comment: clap would use it as the command's help.
#[derive(Clone, Copy, Debug, clap::Args)]
pub(crate) struct Traces {
    /// Continue the trace of each record's producer. By default an attempt begins a trace that links to it. Spans are
    /// exported if the command is built with the feature "otel" and OTEL_EXPORTER_OTLP_ENDPOINT is set
    #[arg(long)]
    trace_parent: bool,

    /// Show the key of each record in its span. Keys may be personal data
    #[arg(long)]
    trace_keys: bool,
}

#[cfg(feature = "otel")]
mod exported {
    use std::sync::LazyLock;
    use std::time::Duration;

    use keyway_otel::{ExportError, Exporter};
    use tracing_subscriber::Layer;

    use super::{Builder, CliError, Instant, SpanLayer, Traces};
    use crate::login::secret_variables;

    /// How long to wait for the collector at shutdown. A healthy one accepts a full queue within a second.
    const FLUSH_TIMEOUT: Duration = Duration::from_secs(5);

    /// The span exporter. It is global, like the tracing subscriber that feeds it.
    static EXPORTER: LazyLock<Result<Option<Exporter>, ExportError>> =
        LazyLock::new(|| Exporter::from_env("keyway"));

    impl Traces {
        /// Returns the layer that exports spans.
        pub(crate) fn layer() -> Option<SpanLayer> {
            let exporter = EXPORTER.as_ref().ok()?.as_ref()?;
            for signal in ["", "TRACES_", "METRICS_"] {
                secret_variables::add(&format!("OTEL_EXPORTER_OTLP_{signal}HEADERS"));
            }
            Some(exporter.layer().boxed())
        }

        /// Turns on tracing if spans are exported.
        pub(crate) fn apply(self, builder: Builder) -> Result<Builder, CliError> {
            match &*EXPORTER {
                Ok(Some(exporter)) => {
                    let tracing = exporter.tracing().parent(self.trace_parent);
                    Ok(builder.tracing(tracing.keys(self.trace_keys)))
                }
                Ok(None) => Ok(builder),
                Err(error) => Err(CliError::BadInput(error.to_string())),
            }
        }

        /// Flushes the remaining spans, until `deadline` at the latest.
        pub(crate) fn finish(deadline: Option<Instant>) {
            let Ok(Some(exporter)) = &*EXPORTER else {
                return;
            };
            let left = deadline.map(|end| end.saturating_duration_since(Instant::now()));
            if let Err(error) = exporter.shutdown(left.unwrap_or(FLUSH_TIMEOUT).min(FLUSH_TIMEOUT))
            {
                tracing::warn!(runbook = "spans-are-lost", "{error}");
            }
        }
    }
}

#[cfg(not(feature = "otel"))]
impl Traces {
    pub(crate) fn layer() -> Option<SpanLayer> {
        None
    }

    pub(crate) fn apply(self, builder: Builder) -> Result<Builder, CliError> {
        if self.trace_parent || self.trace_keys {
            Err(CliError::BadInput(
                "--trace-parent and --trace-keys need a command that is built with --features otel"
                    .to_owned(),
            ))
        } else {
            Ok(builder)
        }
    }

    pub(crate) fn finish(_deadline: Option<Instant>) {}
}
