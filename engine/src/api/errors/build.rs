//! Configuration errors, and the range check that every setting uses.

use std::fmt;
use std::time::Duration;

use crate::base::debug_text::debug_as_display;
use crate::base::setting_names::{Advice, Setting, option_of};
use crate::kafka::ConfigError;

/// An invalid configuration, rejected by [`Builder::build`](crate::Builder::build). The message names the setting and
/// says what to do.
#[derive(Clone, PartialEq, thiserror::Error)]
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
        /// The parse error.
        fault: String,
    },
    /// A topic name is invalid.
    #[error("`{topic}` is not a valid topic name: {why}")]
    BadTopic {
        /// The name, truncated if it is long.
        topic: String,
        /// The reason, and what to write instead.
        why: String,
    },
    /// A handler that is not async was given a timeout.
    #[error("`timeout` needs an async handler: a blocking handler can't be cancelled")]
    TimeoutOfThread,
    /// A stream was given a timeout. The retry would run concurrently with the attempt that is still in the pipeline.
    #[error("`timeout` can't cancel a stream's pipeline: use `tokio::time::timeout` inside it")]
    TimeoutOfStream,
    /// [`Route::keyed`](crate::Route::keyed) keeps per-key state, but the route's ordering would let records of one key
    /// run concurrently.
    #[error(
        "`keyed` needs each key in order: use `Ordering::Key` or `Ordering::Partition`, and no `lane_by` or ordering by a header"
    )]
    KeyedWithoutOrder,
    /// The retry policy is [`Exhausted::DeadLetter`](crate::Exhausted::DeadLetter), and the route has no dead-letter topic.
    #[error(
        "`Exhausted::DeadLetter` without a dead-letter topic: name one with `dead_letters(DeadLetters::headers(..))`"
    )]
    NoDeadLetterTopic,
    /// The engine consumes its own dead-letter topic, so each dead letter would be consumed again.
    #[error(
        "the dead-letter topic `{topic}` is among the topics to consume: name another one, or a pattern that leaves it out"
    )]
    DeadLettersConsumed {
        /// The topic.
        topic: String,
    },
    /// Two of `rider`, `rider_state` and `serde_state` were set, or one of them twice. Riders can only have one source.
    #[error(
        "two sources of riders: give one of `rider`, `rider_state` and `serde_state`. A state gets the stream time in its `on_commit`"
    )]
    TwoRiders,
    /// [`Builder::rider_refresh`](crate::Builder::rider_refresh) needs a supplier, and there is none.
    #[error(
        "`rider_refresh` without `rider`: a rider state only changes with records, which trigger a commit anyway"
    )]
    RefreshWithoutSupplier,
    /// A setting is incompatible with causal delivery.
    #[error(
        "{} can't be used with causal delivery: {}",
        Setting(setting),
        Advice(why)
    )]
    NotWithCausal {
        /// The name of the builder's method, or of the property.
        setting: &'static str,
        /// The reason, and what to do.
        why: &'static str,
    },
    /// A setting contradicts another.
    #[error("{} can't be used this way: {}", Setting(setting), Advice(why))]
    Conflict {
        /// The name of the builder's method.
        setting: &'static str,
        /// The reason, and what to do.
        why: &'static str,
    },
    /// A value is outside its range.
    #[error("{}{setting} = {value}: {}", option_prefix(setting), Advice(expected))]
    OutOfRange {
        /// The name of the builder's method, or of the property.
        setting: &'static str,
        /// The value that was given.
        value: String,
        /// The range, often with its reason.
        expected: &'static str,
    },
    /// [`Builder::commit_outputs`](crate::Builder::commit_outputs) was set without transactional commits.
    #[error(
        "`commit_outputs` needs transactions: set `commit_mode(CommitMode::Transactional(..))`"
    )]
    CommitOutputsWithoutTransactions,
    /// With [`Builder::commit_outputs`](crate::Builder::commit_outputs) a record may fail because of state that is
    /// later rolled back. It must then be replayed, which is impossible once it is skipped.
    #[error(
        "`Exhausted::Skip` can't be used with folds or `commit_outputs`, since a skip is not rolled back with the \
         state that caused it: use `Exhausted::DeadLetter`"
    )]
    SkipWithCommitOutputs,
}

debug_as_display!(BuildError);

fn option_prefix(setting: &str) -> String {
    option_of(setting).map_or_else(String::new, |option| format!("{option}: "))
}

/// Ten years. Longer durations are clamped to this, so that adding one to any instant can't overflow.
pub(crate) const MAX_DURATION: Duration = Duration::from_secs(10 * 366 * 24 * 3_600);

/// Returns [`BuildError::OutOfRange`] unless `is_valid`. `expected` describes the valid range.
pub(crate) fn in_range(
    setting: &'static str,
    value: impl fmt::Display,
    is_valid: bool,
    expected: &'static str,
) -> Result<(), BuildError> {
    if is_valid {
        Ok(())
    } else {
        Err(BuildError::OutOfRange {
            setting,
            value: value.to_string(),
            expected,
        })
    }
}
