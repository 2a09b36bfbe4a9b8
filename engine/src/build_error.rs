//! The errors of a configuration, and the range check that every setting uses.

use std::fmt;
use std::time::Duration;

use crate::kafka::ConfigError;

/// The error of a configuration that [`Builder::build`](crate::Builder::build) refuses. Its text names the setting and says what
/// to do.
#[derive(Clone, Debug, PartialEq, thiserror::Error)]
#[non_exhaustive]
pub enum BuildError {
    /// A property of librdkafka has a value that the engine can't work with.
    #[error(transparent)]
    Property(#[from] ConfigError),
    /// No handler was given.
    #[error(
        "no handler: give one with `handler`, `async_handler`, `route` or, for each topic, `topic`"
    )]
    NoHandler,
    /// The closure given to [`Builder::defaults`](crate::Builder::defaults) returned a route with a handler of its own.
    #[error(
        "`defaults` takes settings, and was given a handler: set the handler with `handler`, or for each topic with `topic`"
    )]
    HandlerInDefaults,
    /// No topic was given.
    #[error("no topic: name at least one with `topics`, `topic_pattern` or `topic`")]
    NoTopic,
    /// A topic pattern is not a regular expression, or could never match.
    #[error("the topic pattern `{pattern}` is not a regular expression: {fault}")]
    BadPattern {
        /// The pattern.
        pattern: String,
        /// The fault in it.
        fault: String,
    },
    /// No topic can have this name.
    #[error("`{topic}` can't be a topic: {why}")]
    BadTopic {
        /// The name, or its beginning.
        topic: String,
        /// The reason, and what to write instead.
        why: String,
    },
    /// A handler that is not async was given a timeout.
    #[error("`timeout` needs an async handler: a call on a thread can't be broken off")]
    TimeoutOfThread,
    /// A stream was given a timeout. The record's next attempt would run beside the one that the pipeline still has.
    #[error(
        "`timeout` can't break off the pipeline of a stream: use `tokio::time::timeout` inside it"
    )]
    TimeoutOfStream,
    /// Records of one key could run at once in a route that keeps a state for each key.
    #[error(
        "`keyed` needs each key in order: use `Ordering::Key` or `Ordering::Partition`, and no `lane_by`"
    )]
    KeyedWithoutOrder,
    /// The retry policy is [`Exhausted::DeadLetter`](crate::Exhausted::DeadLetter), and the route has no dead-letter topic.
    #[error(
        "`Exhausted::DeadLetter` without a dead-letter topic: name one with `dead_letters(DeadLetters::headers(..))`"
    )]
    NoDeadLetterTopic,
    /// The engine consumes its own dead-letter topic, so each letter would come back as a record.
    #[error(
        "the dead-letter topic `{topic}` is among the topics to consume: name another one, or a pattern that leaves it out"
    )]
    DeadLettersConsumed {
        /// The topic.
        topic: String,
    },
    /// Riders can have one source, and two were given.
    #[error("two sources of riders: give one of `rider` and `rider_state`")]
    TwoRiders,
    /// [`Builder::rider_refresh`](crate::Builder::rider_refresh) needs a supplier, and there is none.
    #[error(
        "`rider_refresh` without `rider`: a state changes with records only, and these are committed anyway"
    )]
    RefreshWithoutSupplier,
    /// A setting excludes causal delivery.
    #[error("`{setting}` can't be used with causal delivery: {why}")]
    NotWithCausal {
        /// The name of the builder's method, or of the property.
        setting: &'static str,
        /// The reason, and what to do.
        why: &'static str,
    },
    /// A value is outside its range.
    #[error("{setting} = {value}: {expected}")]
    OutOfRange {
        /// The name of the builder's method, or of the property.
        setting: &'static str,
        /// The value that was given.
        value: String,
        /// The range, often with its reason.
        expected: &'static str,
    },
    /// [`Builder::commit_outputs`](crate::Builder::commit_outputs) adds to transactions, and there are none.
    #[error(
        "`commit_outputs` needs transactions: set `commit_mode(CommitMode::Transactional(..))`"
    )]
    CommitOutputsWithoutTransactions,
    /// With [`Builder::commit_outputs`](crate::Builder::commit_outputs) a record may fail because of state that is then rolled
    /// back. It has to run again, which a skipped record can't.
    #[error(
        "`Exhausted::Skip` can't be used with folds or `commit_outputs`, since a skip is not taken back with the state that led to it: use `Exhausted::DeadLetter`"
    )]
    SkipWithCommitOutputs,
}

/// Ten years. Longer waits mean "for ever" and are cut to it, so that they can be added to any time.
pub(crate) const FOR_EVER: Duration = Duration::from_secs(10 * 366 * 24 * 3_600);

/// Returns [`BuildError::OutOfRange`] unless `holds`. `expected` is the range in words.
pub(crate) fn in_range(
    setting: &'static str,
    value: impl fmt::Display,
    holds: bool,
    expected: &'static str,
) -> Result<(), BuildError> {
    if holds {
        Ok(())
    } else {
        Err(BuildError::OutOfRange {
            setting,
            value: value.to_string(),
            expected,
        })
    }
}
