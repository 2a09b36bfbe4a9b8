//! Dead letters: records that are written to a dead-letter queue (DLQ) instead of being retried.
//!
//! [`DeadLetters`] configures a route's dead-letter topic. [`DeadLetter::open`] decodes a dead letter into the original
//! record and its failure metadata ([`Story`]): where it came from and why it failed. A failed write of a dead letter
//! is retried indefinitely, with backoff.

mod envelope;
mod read;
mod replay;
mod write;

use std::sync::Arc;
use std::time::Duration;

use crate::api::errors::build::MAX_DURATION;

use keyway_core::LetterBound;

pub use self::read::{DeadLetter, NoDeadLetter, Story};
pub(crate) use self::write::header_names::{REPLAYS as REPLAYS_HEADER, TOPIC as TOPIC_HEADER};
pub(crate) use self::write::{Origin, OutgoingDeadLetter};

/// A route's dead-letter queue (DLQ): the topic and the format of its records.
///
/// ```
/// use std::time::Duration;
/// use keyway::{DeadLetters, Exhausted, Record, Retry, Route};
///
/// # fn charge(_: &Record) -> Result<(), String> { Ok(()) }
/// let route = Route::handler(charge)
///     .retry(Retry::exponential(Duration::from_secs(1)).attempts(5, Exhausted::DeadLetter))
///     .dead_letters(DeadLetters::headers("orders.dead"));
/// ```
#[derive(Clone, Debug, PartialEq, Eq)]
#[doc(alias("DLQ", "dead_letter_queue"))]
pub struct DeadLetters {
    topic: Arc<str>,
    form: DeadLetterFormat,
    bound: Option<LetterBound>,
    max_in_a_row: Option<u32>,
}

/// Where a dead letter stores its failure metadata.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum DeadLetterFormat {
    /// The metadata is in headers, appended to the record's own.
    Headers,
    /// The metadata is in the dead letter's value, together with the original record.
    Envelope,
}

impl DeadLetters {
    /// Keeps the record's key, value and headers, and appends the failure metadata as headers: text in UTF-8, numbers
    /// in decimal, times in milliseconds since the Unix epoch.
    ///
    /// | header | value |
    /// |---|---|
    /// | `keyway.dlq.topic`, `keyway.dlq.partition`, `keyway.dlq.offset` | the original topic, partition and offset |
    /// | `keyway.dlq.topic_id` | the original topic's id in 32 hexadecimal digits; absent if it is unknown |
    /// | `keyway.dlq.timestamp` | the record's timestamp; absent if it has none |
    /// | `keyway.dlq.attempts` | attempts made since its partition was assigned |
    /// | `keyway.dlq.first_failure`, `keyway.dlq.last_failure` | the times of the first and the last failed attempt |
    /// | `keyway.dlq.error` | the last attempt's error, at most 4 KiB of it |
    /// | `keyway.dlq.group`, `keyway.dlq.member` | the group and the member that dead-lettered the record |
    /// | `keyway.dlq.other_cluster` | `true` with [`Builder::write_to`](crate::Builder::write_to); absent otherwise |
    /// | `keyway.dlq.had_outputs` | `true` if an attempt returned outputs, which were not sent; absent otherwise |
    /// | `keyway.dlq.headers_unreadable` | why the record's own headers are omitted; only if they are malformed |
    ///
    /// A replayed record ([`DeadLetter::replay`]) also has the header `keyway.dlq.replays` with its replay count.
    ///
    /// A dead letter's timestamp is the time of the write, so the topic's retention starts then. It is partitioned by
    /// key, as in the Java client. It may be written twice after a crash, a rebalance or a lost response.
    pub fn headers(topic: impl Into<String>) -> Self {
        Self {
            topic: topic.into().into(),
            form: DeadLetterFormat::Headers,
            bound: None,
            max_in_a_row: None,
        }
    }

    /// Keeps the record's key and headers, and replaces the value with an envelope: the whole record plus its failure
    /// metadata, named as in [`DeadLetters::headers`]. For consumers that can't handle extra headers.
    ///
    /// The envelope is a record block of the crate `keyway-records`. Its headers are the failure metadata, and its
    /// value is the record's own block. [`DeadLetter::open`] reads both formats.
    ///
    /// A record block can't hold header names that are not UTF-8, or more than 65,535 headers. Such headers are omitted
    /// from the envelope, which `keyway.dlq.headers_unreadable` reports, but the dead letter itself keeps them.
    /// Everything else is as with [`DeadLetters::headers`].
    pub fn envelope(topic: impl Into<String>) -> Self {
        Self {
            form: DeadLetterFormat::Envelope,
            ..Self::headers(topic)
        }
    }

    /// Limits the number of dead letters per time window, which starts with the first of them. Default: no limit.
    ///
    /// Some errors fail every record permanently: a wrong URL, an unsupported format, an expired licence. The [circuit
    /// breaker](crate::Circuit) does not treat them as an outage, so without a limit they dead-letter a whole topic
    /// within minutes.
    ///
    /// A record that would exceed the limit is not dead-lettered: it is retried when the window ends, and only its key
    /// waits. The first such record opens the route's circuit breaker, and other records run as probes. The breaker
    /// closes as soon as one succeeds. Until then no record is dead-lettered and no attempt is counted. The log and
    /// [`RouteStatus::circuit`](crate::RouteStatus::circuit) report this, with the latest error.
    ///
    /// If only bad records remain, those beyond the limit wait until a good record arrives, the limit is raised, or the
    /// engine restarts.
    ///
    /// ```
    /// use std::time::Duration;
    /// use keyway::DeadLetters;
    ///
    /// let dead_letters = DeadLetters::headers("orders.dead").at_most(100, Duration::from_secs(60));
    /// ```
    #[must_use]
    #[doc(alias = "limit")]
    pub fn at_most(self, letters: u32, per: Duration) -> Self {
        Self {
            bound: Some(LetterBound {
                letters,
                per: per.min(MAX_DURATION),
            }),
            ..self
        }
    }

    /// Limits the number of dead letters without a success between them. Default: no limit.
    ///
    /// It stops a route whose every record fails, even at a rate below [`at_most`](Self::at_most), and in the same way.
    #[must_use]
    #[doc(alias = "consecutive")]
    pub fn at_most_in_a_row(self, letters: u32) -> Self {
        Self {
            max_in_a_row: Some(letters),
            ..self
        }
    }

    pub(crate) fn max_in_a_row(&self) -> Option<u32> {
        self.max_in_a_row
    }

    pub(crate) fn bound(&self) -> Option<LetterBound> {
        self.bound
    }

    /// Returns the dead-letter topic.
    pub fn topic(&self) -> &str {
        &self.topic
    }

    pub(crate) fn form(&self) -> DeadLetterFormat {
        self.form
    }
}
