//! Errors from starting an engine.

use crate::base::debug_text::debug_as_display;
use crate::kafka::ClientError;
use crate::workers::WorkersError;

/// Why [`Keyway::start`](crate::Keyway::start) could not start an engine.
#[derive(thiserror::Error)]
#[non_exhaustive]
pub enum StartError {
    /// librdkafka rejects the configuration.
    #[error("could not create the Kafka client: {0}")]
    Client(#[from] ClientError),
    /// The engine's producer, which sends outputs and dead letters, rejects a property that the consumer ignores.
    /// Remove the property.
    #[error(
        "`{property}` can't be used with the engine's producer, which sends outputs and dead letters: {reason}. Leave it out"
    )]
    ProducerProperty {
        /// The property's name.
        property: String,
        /// librdkafka's error message.
        reason: String,
    },
    /// The operating system can't create more threads, usually because of a process or memory limit.
    #[error("could not start a thread or a runtime: {0}")]
    Threads(#[source] std::io::Error),
    /// The threads or the runtime for handlers can't be started, usually because of a process or memory limit.
    #[error("could not start the workers: {0}")]
    Workers(String),
}

debug_as_display!(StartError);

impl From<WorkersError> for StartError {
    fn from(error: WorkersError) -> Self {
        StartError::Workers(error.to_string())
    }
}
