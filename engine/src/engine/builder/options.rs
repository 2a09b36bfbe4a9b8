//! Engine-wide builder methods: the group, its topics, commits, memory and observability.

use std::fmt;
use std::future::Future;
use std::sync::Arc;
use std::time::Duration;

use keyway_rider::{BadMetadata, MapFormat};

use super::Builder;
use crate::api::observer::Observer;
use crate::config::causal::Causal;
use crate::config::limits::Rate;
use crate::config::resolved::{CommitMode, MapsWithoutEpoch};
use crate::kafka::{OauthToken, token_provider};

/// # Connection and topics
impl Builder {
    /// Sets properties of librdkafka from a map, or any pairs of name and value. A later value replaces an earlier one.
    ///
    /// The properties may be shared with another consumer: `enable.auto.commit=true` and `enable.partition.eof=false`
    /// are accepted and have no effect.
    pub fn properties<K: AsRef<str>, V: AsRef<str>>(
        mut self,
        properties: impl IntoIterator<Item = (K, V)>,
    ) -> Self {
        for (name, value) in properties {
            self.client.set(name.as_ref(), value.as_ref());
        }
        self
    }

    /// Sets the provider of tokens for `sasl.mechanism=OAUTHBEARER`. Default: none, so that librdkafka gets them in its own
    /// ways, such as `sasl.oauthbearer.method=oidc`.
    ///
    /// The provider is called when the client starts, and again after 80 % of a token's lifetime. It runs on the tokio
    /// runtime in which the engine was started, which must have its time driver enabled. Without a runtime it gets a
    /// thread and a runtime of its own. It must not block.
    ///
    /// After an error, a panic, an expired token, or 30 s without a result, the failure is logged and the provider is
    /// called again 10 s later. Until then the old token is used as long as it is valid.
    ///
    /// OAUTHBEARER needs this crate's feature `ssl` or `ssl-vendored`, even without TLS. Otherwise
    /// [`Keyway::start`](crate::Keyway::start) returns [`StartError::Client`](crate::StartError::Client) with
    /// librdkafka's message.
    ///
    /// ```no_run
    /// use keyway::{ClientConfig, Keyway, OauthToken, Outcome};
    ///
    /// # async fn fetch() -> Result<(String, i64), std::io::Error> { Ok((String::new(), 0)) }
    /// # fn main() -> Result<(), Box<dyn std::error::Error>> {
    /// let engine = Keyway::builder(ClientConfig::new())
    ///     .property("security.protocol", "SASL_SSL")
    ///     .property("sasl.mechanism", "OAUTHBEARER")
    ///     .oauth_token(|| async {
    ///         let (value, lifetime_ms) = fetch().await?;
    ///         Ok::<_, std::io::Error>(OauthToken {
    ///             value,
    ///             principal: "orders".to_owned(),
    ///             lifetime_ms,
    ///             extensions: Vec::new(),
    ///         })
    ///     })
    /// #   .group("orders").topics(["orders"]).handler(|_| Outcome::Done)
    ///     // ..
    ///     .build()?
    ///     .start()?;
    /// # Ok(())
    /// # }
    /// ```
    pub fn oauth_token<F, E>(mut self, provider: impl Fn() -> F + Send + Sync + 'static) -> Self
    where
        F: Future<Output = Result<OauthToken, E>> + Send + 'static,
        E: fmt::Display,
    {
        self.token_provider = Some(token_provider(provider));
        self
    }

    /// Adds all topics whose *whole* name matches a regular expression, with the default route: `orders-.*`,
    /// `orders|payments`, `(eu|us)-orders-\d+`. The syntax is that of the crate `regex`, under every group protocol.
    ///
    /// New topics are picked up within `topic.metadata.refresh.interval.ms`, by default 5 minutes. Kafka's own topics, such
    /// as `__consumer_offsets`, never match.
    ///
    /// Wherever a topic is named, a name that begins with `^` is a pattern too. There a plain prefix such as `^orders-`
    /// matches all topics that begin with `orders-`.
    pub fn topic_pattern(mut self, pattern: &str) -> Self {
        let begin = if pattern.starts_with('^') { "" } else { "^" };
        let end = if pattern.ends_with('$') { "" } else { "$" };
        self.topics.push(format!("{begin}{pattern}{end}"));
        self
    }

    /// Ignores the timer records that a stage with wakes writes to its source topic: those with a null value and the header
    /// `keyway.wake`. They are committed without reaching the handler. Default: on, since a handler would take them for
    /// tombstones. Turn it off for an exact copy of the topic.
    pub fn skip_wakes(mut self, skips: bool) -> Self {
        self.skips_wakes = skips;
        self
    }

    /// Starts at most this many records, all partitions together, and ends the engine when they are complete. Default: no
    /// limit.
    pub fn record_limit(mut self, records: u64) -> Self {
        self.record_limit = Some(records);
        self
    }
}

/// # Commits and the hole map
impl Builder {
    /// Sets when to commit, and whether in transactions with the outputs. Default: [`CommitMode::Periodic`] with 1 s,
    /// or 100 ms with [causal delivery](Self::causal).
    pub fn commit_mode(mut self, mode: CommitMode) -> Self {
        self.commit = Some(mode);
        self
    }

    /// Commits at this interval. [`CommitMode::Transactional`] stays on; any other mode becomes [`CommitMode::Periodic`].
    /// Default: 1 s, or 100 ms with [causal delivery](Self::causal). A causal member also commits early, up to 200 times a
    /// second, while its backlog waits for another member. Setting an interval or a mode turns that off.
    pub fn commit_interval(self, interval: Duration) -> Self {
        match self.commit {
            Some(CommitMode::Transactional(_)) => {
                self.commit_mode(CommitMode::Transactional(interval))
            }
            _ => self.commit_mode(CommitMode::Periodic(interval)),
        }
    }

    /// Sets how long to wait for the broker's response to a commit. After that the commit's outcome is unknown.
    /// Default: 10 s; at least 100 ms.
    pub fn commit_timeout(mut self, timeout: Duration) -> Self {
        self.commit_timeout = timeout;
        self
    }

    /// Sets the format in which commits store the hole map; both are always read. Default: [`MapFormat::Compact`], which
    /// detects that MirrorMaker 2 has copied it to another cluster.
    ///
    /// Choose [`MapFormat::Java`] while the group may return to Java's Parallel Consumer
    /// without `keyway group scrub`, and for a broker that counts `offset.metadata.max.bytes` in bytes.
    pub fn map_format(mut self, format: MapFormat) -> Self {
        self.map_format = format;
        self
    }

    /// Sets the policy for committed metadata that can't be read, or does not fit the log. Default:
    /// [`BadMetadata::Ignore`], which runs records again that were complete above the committed offset. With
    /// [`CommitMode::Transactional`] it is [`BadMetadata::Fail`], since their outputs would be written twice.
    pub fn bad_metadata(mut self, policy: BadMetadata) -> Self {
        self.bad_metadata = Some(policy);
        self
    }

    /// Sets the policy for hole maps whose commit carries no leader epoch. By default a compact map is discarded as a copy
    /// from another cluster, and one in Java's format is used.
    pub fn maps_without_epoch(mut self, policy: MapsWithoutEpoch) -> Self {
        self.maps_without_epoch = Some(policy);
        self
    }

    /// Sets the broker's limit on offset metadata, `offset.metadata.max.bytes`, in UTF-16 units. Default: 4,096, as in
    /// the broker. A lower limit is learned from the broker's responses.
    #[doc(alias = "offset.metadata.max.bytes")]
    pub fn metadata_limit(mut self, chars: usize) -> Self {
        self.metadata_limit = chars;
        self
    }

    /// Sets how large the hole map may grow, as a fraction of [`Builder::metadata_limit`]. Above it a partition is
    /// *blocked by the map*: its records above the highest complete one wait until the map shrinks. Default: 0.75;
    /// from 0 to 1.
    pub fn metadata_threshold(mut self, share: f64) -> Self {
        self.metadata_threshold = share;
        self
    }

    /// Sets how many offsets may lie between the lowest incomplete and the highest complete one. Default: 2^28.
    pub fn max_window(mut self, offsets: u64) -> Self {
        self.max_window = offsets;
        self
    }
}

/// # Memory and rate limits
impl Builder {
    /// Sets the memory for all records, in bytes: librdkafka's prefetch, the engine's buffers, and the fetches that running
    /// records keep in memory. Default: 256 MiB; at least 16 MiB.
    #[doc(alias = "backpressure")]
    pub fn memory_budget(mut self, bytes: usize) -> Self {
        self.memory_budget = bytes;
        self
    }

    /// Sets how many records of one partition the engine buffers. A partition with more is paused. Default: 49,152 with
    /// the default memory budget, and up to 100,000 with a larger one.
    pub fn partition_buffer(mut self, records: usize) -> Self {
        self.partition_records = Some(records);
        self
    }

    /// Limits how many records of the whole engine start in a second. Default: no limit.
    /// [`Limits::set_rate`](crate::Limits::set_rate) changes it while the engine runs.
    #[doc(alias = "rate_limit")]
    pub fn rate(mut self, rate: Rate) -> Self {
        self.rate = Some(rate);
        self
    }

    /// Limits how many records of the whole consumer group start in a second. Each member takes the share of its partitions
    /// among all that are subscribed, and follows rebalances. Give all members the same value. Default: no limit.
    ///
    /// The share of an idle partition goes unused.
    pub fn group_rate(mut self, rate: Rate) -> Self {
        self.group_rate = Some(rate);
        self
    }

    /// Limits how fast this member reads the log again for [deferred keys](Self::defer_keys), in bytes of keys and values
    /// per second. Default: 16 MiB/s or twice the rate of the group consumer, whichever is higher; at least 1 KiB/s.
    pub fn catch_up_rate(mut self, bytes_per_second: u64) -> Self {
        self.key_isolation.catch_up_rate = Some(bytes_per_second);
        self
    }
}

/// # Rebalances
impl Builder {
    /// Sets how long a revoke waits for running handlers and their writes, and then as long again for its final commit. It must be
    /// below half of `max.poll.interval.ms`. **A call that takes longer overlaps with the partition's next owner**, which runs
    /// its record again.
    ///
    /// Default: a third of `max.poll.interval.ms`, so 100 s, for running calls and a stream's unacknowledged records. Those that
    /// are already older than that get 10 s, and so do the writes and the final commit.
    ///
    /// During the wait, librdkafka fetches none of this member's partitions, under every group protocol.
    pub fn revoke_wait(mut self, wait: Duration) -> Self {
        self.revoke_wait = Some(wait);
        self
    }

    /// Sets the membership lease: how long records may still start after the group coordinator last confirmed this
    /// member. It keeps a member that is disconnected or suspended from running records that another member has taken
    /// over. Keep it below the session timeout minus the heartbeat interval. At least 1 s; zero turns it off.
    ///
    /// Default: 30 s with `group.protocol=consumer`, which suits the broker's default `group.consumer.session.timeout.ms` of 45 s.
    /// Under the classic protocol it follows from `session.timeout.ms`. A [`TestEngine`](crate::testing::TestEngine) has a lease
    /// only if this is set.
    ///
    /// Commits renew the lease, at least every 10 s and three times in each lease. While it is expired no record starts, running
    /// handlers are [cancelled](crate::Record::cancelled) without using an attempt, and the member is
    /// [not ready](crate::NotReady::LeaseExpired). It resumes by itself.
    #[doc(alias = "session_timeout")]
    pub fn lease(mut self, lease: Duration) -> Self {
        self.lease = Some(lease);
        self
    }
}

/// # Causal delivery
impl Builder {
    /// Turns on causal delivery: a record starts only when everything that caused it is done, and every record that is sent
    /// names its causes. It needs all topics by name, no patterns. Default: off.
    ///
    /// Only records with a stamp wait. So their senders need [`stamp_outputs`](Self::stamp_outputs), or causal delivery too.
    pub fn causal(mut self, causal: Causal) -> Self {
        self.causal = Some(causal);
        self
    }

    /// Stamps each output with its causes, so that a [causal](Self::causal) reader runs it only after its input and that
    /// input's ancestors. Default: off.
    ///
    /// The engine waits for nothing and stores nothing, so a rolling deploy turns it on. This is a promise that an output
    /// depends only on its input record, or on the records of its batch. If the handler keeps state, use [`Causal::per_key`].
    ///
    /// A record whose stamp can't be read is given up without a call. Dead letters keep their record's stamp.
    /// It needs Kafka 2.8, and can't be combined with `causal`, `write_to`, keyed handlers or `commit_outputs`.
    #[doc(alias("lineage", "causes"))]
    pub fn stamp_outputs(mut self) -> Self {
        self.stamps_outputs = true;
        self
    }
}

/// # Observability
impl Builder {
    /// Sets an observer, which is called as records start and end, and as partitions come and go. Default: none.
    ///
    /// A second call replaces this observer. For several, use [`add_observer`](Self::add_observer).
    pub fn observer(mut self, observer: impl Observer) -> Self {
        self.observer = Some(Arc::new(observer));
        self
    }

    /// Adds a label to every [metric](crate::metrics) of this engine, to tell several engines of one process apart. Without
    /// one they write into the same series, and each gauge shows the value that was written last. May be called more than
    /// once; a later value replaces an earlier one of the same name. Default: none.
    ///
    /// [`Builder::build`] rejects the names of the engine's own labels: `topic`, `partition`, `reason`, `kind`,
    /// `answer` and `outcome`. It also rejects `le` and `quantile`, which Prometheus reserves.
    ///
    /// ```
    /// # let _ = keyway::Keyway::builder(keyway::ClientConfig::new())
    /// // Keyway::builder(..)
    ///     .metric_label("engine", "billing")
    /// #   ;
    /// ```
    pub fn metric_label(mut self, name: impl Into<String>, value: impl Into<String>) -> Self {
        self.metric_labels.set(name.into(), value.into());
        self
    }

    /// Shows the keys of failing records in the log, in [`Status::troubles`](crate::Status::troubles) and on the status
    /// page. Default: false, since keys often contain personal data.
    pub fn log_keys(mut self, show: bool) -> Self {
        self.log_keys = show;
        self
    }
}
