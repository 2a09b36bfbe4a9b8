//! The options of `keyway run`.

use std::path::PathBuf;
use std::time::Duration;

use clap::ValueEnum;
use keyway::{KeySelector, Rate};
use keyway_rider::RiderBytes;

use super::mock_broker::Generate;
use crate::handlers::{HandlerKind, RequestOptions, Statuses};
use crate::login::Login;
use crate::parse::start::Start;
use crate::parse::{self, Retries, is_off};
use crate::properties::Properties;
use crate::registry::RegistryOption;

/// The value of `--brokers` that selects an in-process mock broker.
pub(crate) const MOCK: &str = "mock";

/// Process records as a member of a consumer group, concurrently while each key stays in order.
///
/// Runs until a signal arrives, or until --until-end, --until-idle or --records ends it. SIGTERM, SIGINT and, without --file, SIGHUP
/// start a graceful shutdown within --grace: in-flight handlers finish, their work is committed, and the member leaves
/// the group. Queued records and pending retries are left to the next member; with --drain, those that need no later
/// retry are finished too. A second signal abandons in-flight handlers. A third one, or SIGQUIT, exits immediately.
///
/// Each option can also be set in the --file or by an environment variable: KEYWAY_COMMIT_INTERVAL for
/// --commit-interval, and KEYWAY_X_SASL_PASSWORD for -X sasl.password. Options override variables, and variables
/// override the file.
///
/// If a broker does not respond, or a topic or an ACL is missing, the command waits. With --until-idle it waits at most
/// 10 s for something that was never available, or 30 s for something that became unavailable, plus the idle time.
/// With --until-end, --stall-timeout takes the place of the idle time.
///
/// On exit it prints a summary as one JSON line on stdout.
///
/// Exit code 0: a graceful shutdown, even if a signal left records to the next member.
///
/// Exit code 1: --until-end gave up, --until-idle found incomplete records or something unavailable, in-flight work was abandoned or could
/// not be committed, or the engine stopped with an error.
///
/// Exit code 2: the options are invalid.
#[derive(Debug, clap::Args)]
pub(crate) struct Args {
    /// Bootstrap brokers, or "mock" for an in-process broker that --generate fills
    #[arg(long, value_name = "HOST:PORT,..|mock", short_alias = 'b', aliases = ["bootstrap-server", "bootstrap-servers"])]
    pub(crate) brokers: Option<String>,

    /// Consumer group [default with a mock broker: keyway-run]
    #[arg(long, short_alias = 'G')]
    pub(crate) group: Option<String>,

    /// Topic to consume. Repeat the option or use commas for several. A value that begins with ^ is a pattern for the
    /// whole name, like '^orders-.*' [default with a mock broker: generated]
    #[arg(long = "topic", value_name = "TOPIC", short_alias = 't', alias = "topics", num_args = 1..)]
    pub(crate) topics: Vec<String>,

    /// Ordering guarantee: which records run sequentially
    #[arg(long, value_enum, ignore_case = true, default_value_t = Ordering::Key)]
    pub(crate) ordering: Ordering,

    /// Order records by a header or by the part of the key before a delimiter, such as a tenant id, instead of by the
    /// whole key. A record without the header is ordered by its key
    #[arg(long, value_name = "header:NAME|prefix:DELIMITER", value_parser = keyway::__private::key_selector, conflicts_with = "ordering")]
    pub(crate) order_by: Option<KeySelector>,

    /// Key isolation: leave the backlog of a stuck or slow key in Kafka, so that it never stalls its partition. Without
    /// this option, only failing or overloaded keys that block a partition of an uncompacted topic are deferred.
    /// The topic's retention must outlast the backlog
    #[arg(long, value_name = "true|false", num_args = 0..=1, require_equals = true, default_missing_value = "true", value_parser = crate::parse::switch)]
    pub(crate) defer_keys: Option<bool>,

    /// Ignore the timer records that a Keyway stage writes to its source topic, which look like tombstones. Set it to
    /// false for an exact copy of the topic
    #[arg(long, value_name = "true|false", action = clap::ArgAction::Set, num_args = 0..=1, require_equals = true, default_value = "true", default_missing_value = "true", value_parser = crate::parse::switch)]
    pub(crate) skip_wakes: bool,

    /// Rate limit for reading the backlog of deferred keys [default: 16MiB/s, or twice the group consumer's rate if
    /// that is higher]
    #[arg(long, value_name = "SIZE/s", value_parser = keyway::__private::bytes_per_second)]
    pub(crate) catch_up_rate: Option<u64>,

    /// Max concurrent handler calls. For spin it is capped at the number of cores, for noop and fail at 8 per core
    #[arg(long, value_name = "N", default_value_t = 16, value_parser = parse::count::<u32>)]
    pub(crate) concurrency: u32,

    /// What to do with each record. Required, except with --output or the mock broker
    ///
    /// noop: nothing.
    ///
    /// sleep:2ms: wait.
    ///
    /// spin:50us: compute.
    ///
    /// fail:P: fail with probability P, from 0 to 1, at each attempt.
    ///
    /// exec:CMD: send the record to a child process started with "sh -c CMD", one per concurrent call. The child reads
    /// a JSON line from stdin and responds with a line like {"offset":7,"outcome":"done"} on stdout.
    ///
    /// http:URL: post the record. 2xx means done. The statuses of --retry-status are a failed attempt, and any other
    /// rejects the record.
    ///
    /// Failed attempts are retried according to --retry. With --batch, sleep and spin take their time once per batch.
    #[arg(long, value_name = "noop|sleep:2ms|spin:50us|fail:P|exec:CMD|http:URL", default_value = "noop", hide_default_value = true, value_parser = HandlerKind::parse)]
    pub(crate) handler: HandlerKind,

    /// Timeout for a response from an exec:CMD child or the http:URL server. On timeout the attempt fails, and the
    /// child is killed and replaced
    #[arg(long, value_name = "DURATION", default_value = "30s", value_parser = parse::timeout)]
    pub(crate) handler_timeout: Duration,

    /// Quote unexpected responses in logs, events and dead letters: up to 200 bytes of an invalid exec:CMD response, or
    /// of an http:URL response that rejects the record. They may contain parts of the record
    #[arg(long)]
    pub(crate) quote_answers: bool,

    #[command(flatten)]
    pub(crate) statuses: Statuses,

    #[command(flatten)]
    pub(crate) tls: crate::handlers::TlsOptions,

    #[command(flatten)]
    pub(crate) requests: RequestOptions,

    #[command(flatten)]
    pub(crate) registry: RegistryOption,

    /// Retry policy with exponential backoff: initial delay, multiplier, max delay, and max attempts (0 for no limit).
    /// After the last attempt the record stays incomplete and blocks its key, unless --dead-letter is given. A single
    /// number sets the max attempts, with the default delays [default: 1s,2,1m,0; with --dead-letter 1s,2,1m,5]
    #[arg(long, value_name = "INITIAL,FACTOR,MAX,ATTEMPTS|ATTEMPTS", value_parser = parse::retry)]
    pub(crate) retry: Option<Retries>,

    /// Let each error of a call for one record use an attempt: also in an outage, as a probe, for a 503 without Retry-After,
    /// and during a stop or a rebalance. The circuit breaker then only pauses calls. Overload, a postponement, a refused
    /// connection and a batch that fails as a whole are treated as without it
    #[arg(long)]
    pub(crate) retry_strict: bool,

    /// Dead-letter topic (DLQ) for records whose last attempt has failed (see --retry). Headers that begin with
    /// keyway.dlq describe the failure. The record is complete when the broker has acknowledged the dead letter
    #[arg(long, value_name = "TOPIC")]
    pub(crate) dead_letter: Option<String>,

    /// Where a dead letter stores its failure metadata
    #[arg(long, value_enum, ignore_case = true, default_value_t = DeadLetterForm::Headers, requires = "dead_letter")]
    pub(crate) dead_letter_form: DeadLetterForm,

    /// Forward each handled record to this topic, with its key, value, headers and timestamp. The record is complete
    /// when the broker has acknowledged the copy. If sending fails, the attempt fails
    #[arg(long, value_name = "TOPIC")]
    pub(crate) output: Option<String>,

    /// Commit outputs, dead letters and offsets together, in one transaction at each --commit-interval. Consumers with
    /// isolation.level=read_committed see each output once
    #[arg(long)]
    pub(crate) exactly_once: bool,

    /// Rate limit: start at most N records per second or minute, across all partitions
    #[arg(long, value_name = "N/s|N/min", value_parser = parse::rate)]
    pub(crate) rate: Option<Rate>,

    /// Rate limit of each key
    #[arg(long, value_name = "N/s|N/min", value_parser = parse::rate)]
    pub(crate) key_rate: Option<Rate>,

    /// How long a rebalance waits for in-flight calls [default: a third of max.poll.interval.ms, so 100s]
    ///
    /// Calls that take longer overlap with the partition's next owner, which repeats them. It must be below half of max.poll.interval.ms.
    #[arg(long, value_name = "DURATION", value_parser = parse::duration)]
    pub(crate) revoke_wait: Option<Duration>,

    /// Memory for fetched and buffered records [default: 256MiB]
    #[arg(long, value_name = "SIZE", value_parser = keyway::__private::size)]
    pub(crate) memory_budget: Option<usize>,

    /// Give the handler up to N records in one call
    ///
    /// exec:CMD and http:URL get a JSON array of records. The child responds with an array of as many responses. The
    /// server's status counts for the whole batch, and a batch that fails is split until the bad record is isolated.
    #[arg(long, value_name = "N", value_parser = parse::count::<usize>)]
    pub(crate) batch: Option<usize>,

    /// With --batch: how long a record may wait for others to fill its batch, like linger.ms [default: 0s]
    ///
    /// Without it, a free worker takes whatever has arrived, so a live topic gives many small batches.
    #[arg(long, value_name = "DURATION", value_parser = parse::duration, requires = "batch")]
    pub(crate) batch_wait: Option<Duration>,

    /// With --batch: max size of a batch's records. A larger record forms a batch of its own [default: 1MiB]
    #[arg(long, value_name = "SIZE", value_parser = keyway::__private::size, requires = "batch")]
    pub(crate) batch_bytes: Option<usize>,

    /// With --batch: allow several records of one key in a batch. The handler must keep their order
    #[arg(long, requires = "batch")]
    pub(crate) batch_same_lane: bool,

    /// Interval between commits of finished work. With 0s the next commit follows as soon as the last is acknowledged.
    /// With --causal the default is 100ms, and shorter while a backlog waits for another member [default: 1s]
    #[arg(long, value_name = "DURATION", value_parser = parse::duration)]
    pub(crate) commit_interval: Option<Duration>,

    /// Start records only for this long after the group coordinator last confirmed the membership, so that a
    /// disconnected member does not process partitions that another has taken over. At least 1s, and below the session
    /// timeout [default: 30s with group.protocol=consumer, else session.timeout.ms minus heartbeat.interval.ms]
    #[arg(long, value_name = "DURATION|off", value_parser = lease)]
    pub(crate) lease: Option<Duration>,

    /// Format of the hole map in each commit; both are always read
    #[arg(long, value_enum, ignore_case = true, default_value_t = MapFormat::Compact)]
    pub(crate) map_format: MapFormat,

    /// The brokers' offset.metadata.max.bytes, which limits the hole map, the rider and causal state together [default: 4096]
    #[arg(long, value_name = "CHARS")]
    pub(crate) metadata_limit: Option<usize>,

    /// What to do with a hole map whose commit has no leader epoch [default: discard a compact map, as a copy from another
    /// cluster, and use one in Java's format]
    #[arg(long, value_enum, ignore_case = true)]
    pub(crate) maps_without_epoch: Option<MapsWithoutEpoch>,

    /// Store these bytes, a rider, with each commit's hole map. Every member of the group must support riders
    #[arg(long, value_name = "HEX", value_parser = parse::rider)]
    pub(crate) rider_hex: Option<RiderBytes>,

    /// Name each output's input and that input's ancestors in its headers, for readers with --causal. Nothing waits here. Use it
    /// only if an output depends on nothing but its input record, or the records of its batch
    #[arg(long, conflicts_with = "causal")]
    pub(crate) stamp_outputs: bool,

    /// Start a record only when everything named in its header parsley.causes is done, and add that header to records
    /// that are sent. Every member of the group must do this, over the same topics
    #[arg(long)]
    pub(crate) causal: bool,

    /// With --causal: the partitions in which a record waits for its causes [default: group]
    #[arg(
        long,
        value_enum,
        ignore_case = true,
        value_name = "SCOPE",
        requires = "causal"
    )]
    pub(crate) causal_scope: Option<CausalScope>,

    /// With --causal: name each output's ancestors in the header keyway.lineage. Use it only if an output depends on nothing
    /// but its input record, or the records of its batch
    #[arg(long, requires = "causal")]
    pub(crate) write_lineage: bool,

    /// With --causal: like --write-lineage, for a handler that keeps state for each key. The header also names the earlier
    /// records of the input's key
    #[arg(long, requires = "causal", conflicts_with = "write_lineage")]
    pub(crate) per_key: bool,

    /// With --causal: put a record of this topic on hold if it has no header parsley.causes. May be repeated. Without a
    /// topic, it says that no topic needs the header
    #[arg(long, value_name = "TOPIC", num_args = 0..=1, requires = "causal")]
    pub(crate) require_stamps: Option<Vec<String>>,

    /// With --causal: produce outputs even if the group's commits lack their part of the causal frontier (the causal
    /// shard). Use it only if the group had learned of no causes before
    #[arg(long, requires = "causal")]
    pub(crate) accept_lost_frontier: bool,

    /// With --causal: if commits lack their part of the causal frontier (the causal shard), rebuild it by rereading
    /// everything that the group has consumed, before any record runs
    #[arg(long, requires = "causal")]
    pub(crate) rebuild_lost_frontier: bool,

    /// With --causal: if a topic joins the group later, skip its records up to the last one whose effects the group has
    /// already processed
    #[arg(long, requires = "causal")]
    pub(crate) skip_joined: bool,

    /// With --causal: leave this deleted topic, which the group does not consume, out of commits and headers. May be repeated
    #[arg(long, value_name = "TOPIC-ID", requires = "causal")]
    pub(crate) forget_topic: Vec<keyway::causality::TopicId>,

    /// With --causal: treat this record, whose header can't be decoded, as having no causes. May be repeated
    #[arg(long, value_name = "TOPIC-PARTITION@OFFSET", value_parser = parse::record, requires = "causal")]
    pub(crate) accept_undecodable: Vec<keyway::RecordId>,

    /// With --causal and --dead-letter: a record that became a dead letter counts as done for the records that depend
    /// on it
    #[arg(long, requires_all = ["causal", "dead_letter"])]
    pub(crate) dead_letters_settle: bool,

    /// Exit when every partition is read to the end of its log, and no record has arrived, run or waited for a retry
    /// for this long
    #[arg(long, value_name = "DURATION", value_parser = parse::duration, conflicts_with = "records")]
    pub(crate) until_idle: Option<Duration>,

    /// Exit when the whole group has completed all records that the topics had at the start. Newer records may run
    /// too. Other options have the same defaults as with --until-idle
    #[arg(long, conflicts_with_all = ["records", "until_idle"])]
    pub(crate) until_end: bool,

    /// With --until-end: exit with 1 if the group commits no progress towards the end for this long, plus one
    /// --commit-interval. Allow for the session timeout of a member that crashes [default: no limit]
    #[arg(long, value_name = "DURATION", value_parser = stall_timeout, requires = "until_end")]
    pub(crate) stall_timeout: Option<Duration>,

    /// Start at most N records, across all partitions, and exit when N are complete
    #[arg(long, value_name = "N", alias = "max-messages", value_parser = parse::count::<u64>)]
    pub(crate) records: Option<u64>,

    /// Where to start partitions without a committed offset: at the first record (earliest), after the last one
    /// (latest), or at the first record from a time on. Times: 2026-12-01T00:00:00Z, 2026-12-01 (without a zone it is
    /// UTC), -2h, or seconds or milliseconds since 1970 [default: the value of -X auto.offset.reset, else earliest]
    #[arg(long, value_name = "earliest|latest|TIME", value_parser = Start::parse, allow_hyphen_values = true)]
    pub(crate) start: Option<Start>,

    /// Same as --start earliest
    #[arg(long, hide = true, conflicts_with = "start")]
    pub(crate) from_beginning: bool,

    /// Append events to this file, one JSON object on each line
    #[arg(long, value_name = "FILE")]
    pub(crate) events: Option<PathBuf>,

    /// Append each record to this file when its first attempt begins; "keyway record decode --file" reads the file. An
    /// incomplete last record, left by a kill, is removed
    #[arg(long, value_name = "FILE")]
    pub(crate) record: Option<PathBuf>,

    #[command(flatten)]
    pub(crate) properties: Properties,

    #[command(flatten)]
    pub(crate) login: Login,

    /// Fill the mock broker with N records, with KEYS different keys (0 for null keys) and values of SIZE bytes
    /// [default: 10000,100,100]
    #[arg(long, value_name = "N,KEYS,SIZE", value_parser = Generate::parse)]
    pub(crate) generate: Option<Generate>,
}

impl Args {
    /// Returns the start position given by an option, if any.
    pub(crate) fn requested_start(&self) -> Option<Start> {
        self.start
            .or(self.from_beginning.then_some(Start::Earliest))
    }
}

/// Parses `--lease`. Zero turns it off.
fn lease(text: &str) -> Result<Duration, String> {
    if is_off(text) || text.trim() == "0" {
        Ok(Duration::ZERO)
    } else {
        parse::duration(text)
    }
}

/// The ordering guarantee: which records run sequentially.
#[derive(Clone, Copy, Debug, ValueEnum)]
pub(crate) enum Ordering {
    /// Records with equal keys
    #[value(aliases = ["keys", "by-key"])]
    Key,
    /// Records of the same partition
    #[value(aliases = ["partitions", "by-partition"])]
    Partition,
    /// No ordering
    #[value(alias = "none")]
    Unordered,
}

/// The partitions in which a record waits for its causes.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub(crate) enum CausalScope {
    /// All partitions that the group consumes
    Group,
    /// Those with the record's own partition number. The topics need equal partition counts
    Partition,
}

/// The format of the hole map in a commit.
#[derive(Clone, Copy, Debug, ValueEnum)]
pub(crate) enum MapFormat {
    /// With a checksum that detects an offset translated by MirrorMaker 2
    Compact,
    /// For groups with members of Java's Parallel Consumer. A MirrorMaker 2 failover can lose records
    Java,
}

/// The policy for hole maps whose commit has no leader epoch.
#[derive(Clone, Copy, Debug, ValueEnum)]
pub(crate) enum MapsWithoutEpoch {
    /// Use the map. For a broker that does not store leader epochs with commits
    Accept,
    /// Reprocess all records from the committed offset, or stop with --exactly-once. For a group with maps in Java's
    /// format that was copied from another cluster
    Discard,
}

/// Where a dead letter stores its failure metadata.
#[derive(Clone, Copy, Debug, ValueEnum)]
pub(crate) enum DeadLetterForm {
    /// In headers that begin with keyway.dlq, after the record's own
    Headers,
    /// In the value, together with the whole record
    Envelope,
}

/// Parses `--stall-timeout`. Unlike a request's timeout it may exceed an hour, as `--delay` can.
fn stall_timeout(text: &str) -> Result<Duration, String> {
    const MIN: Duration = Duration::from_millis(100);
    let timeout = Some(parse::duration(text)?).filter(|timeout| *timeout >= MIN);
    timeout.ok_or_else(|| "must be at least 100ms".to_owned())
}
