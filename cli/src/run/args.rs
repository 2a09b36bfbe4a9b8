//! The options of `keyway run`.

use std::path::PathBuf;
use std::time::Duration;

use clap::ValueEnum;
use keyway::Rate;
use keyway_rider::RiderBytes;

use super::generate::Generate;
use super::handlers::HandlerKind;
use super::start::Start;
use crate::properties::Properties;
use crate::units::{self, Retries};

/// The value of `--brokers` that stands for a broker inside this process.
pub(super) const MOCK: &str = "mock";

/// Process the records of topics as a member of a consumer group, many at a time while each key stays in order.
///
/// Runs until a signal comes, or until --until-idle or --records ends it. SIGTERM, SIGINT and, without --file, SIGHUP
/// end it in good order, within --grace: running handlers finish, their work is committed, and the member leaves the group. Records
/// that wait, also for a retry, are left to the next member; with --drain those that need no later retry are finished
/// too. A second signal gives up what still runs. A third one, or SIGQUIT, ends the process at once.
///
/// Each option can also be set in the --file, or by a variable: KEYWAY_COMMIT_INTERVAL for --commit-interval, and
/// KEYWAY_X_SASL_PASSWORD for -X sasl.password. Options win over variables, and these over the file.
///
/// If a broker does not answer, or a topic or a right is missing, the command waits. With --until-idle it waits at most
/// 10 s for something that was never there, or 30 s for something that went away, plus the idle time.
///
/// At the end it prints one JSON line on stdout.
///
/// Exit code 0: an orderly end, also if a signal left records to the next member.
///
/// Exit code 1: --until-idle found incomplete records or something missing, running work had to be given up or could
/// not be committed, or the engine had to stop.
///
/// Exit code 2: the options can't be used.
///
/// Try it without a broker: keyway run --brokers mock --handler sleep:2ms --concurrency 200 --until-idle 1s
#[derive(Debug, clap::Args)]
pub(crate) struct Args {
    /// Brokers to connect to first, or "mock" for a broker inside this process, which --generate fills
    #[arg(long, value_name = "HOST:PORT,..|mock", short_alias = 'b', aliases = ["bootstrap-server", "bootstrap-servers"])]
    pub(super) brokers: Option<String>,

    /// Consumer group [default with a mock broker: keyway-run]
    #[arg(long, short_alias = 'G')]
    pub(super) group: Option<String>,

    /// Topic to consume. Repeat the option or use commas for several. A value that begins with ^ is a pattern for the
    /// whole name, like '^orders-.*' [default with a mock broker: generated]
    #[arg(long = "topic", value_name = "TOPIC", short_alias = 't', alias = "topics", num_args = 1..)]
    pub(super) topics: Vec<String>,

    /// Records that run one after another
    #[arg(long, value_enum, ignore_case = true, default_value_t = Ordering::Key)]
    pub(super) ordering: Ordering,

    /// Most calls of the handler at once. For noop, spin and fail it is at most the number of cores
    #[arg(long, value_name = "N", default_value_t = 16, value_parser = units::count::<u32>)]
    pub(super) concurrency: u32,

    /// What to do with each record
    ///
    /// noop: nothing.
    ///
    /// sleep:2ms: wait.
    ///
    /// spin:50us: compute.
    ///
    /// fail:P: fail with probability P, from 0 to 1, at each attempt.
    ///
    /// exec:CMD: ask a child process that "sh -c CMD" starts, one for each concurrent call. It gets a JSON line on its
    /// stdin and answers with a JSON line on its stdout.
    ///
    /// http:URL: post the record. 2xx means done, 429 and 5xx a failed attempt, and any other status gives the record
    /// up.
    ///
    /// Failed attempts are repeated as --retry says. With --batch, sleep and spin take their time once for each batch.
    #[arg(long, value_name = "noop|sleep:2ms|spin:50us|fail:P|exec:CMD|http:URL", default_value = "noop", value_parser = HandlerKind::parse)]
    pub(crate) handler: HandlerKind,

    /// Longest wait for an answer of an exec:CMD child or the http:URL server. After that the attempt has failed, and
    /// the child is killed and replaced
    #[arg(long, value_name = "DURATION", default_value = "30s", value_parser = units::timeout)]
    pub(super) handler_timeout: Duration,

    /// Quote unexpected answers in logs, events and dead letters: up to 200 bytes of an exec:CMD answer that is not
    /// understood, or of an http:URL answer that refuses the record. They may contain parts of the record
    #[arg(long)]
    pub(super) quote_answers: bool,

    /// How to repeat failed attempts: the first delay, the factor for each further one, the longest delay, and the most
    /// attempts (0 for no limit). After the last attempt the record stays incomplete and its key waits, unless
    /// --dead-letter is given. A number alone is the most attempts, with the default delays [default: 1s,2,1m,0; with
    /// --dead-letter 1s,2,1m,5]
    #[arg(long, value_name = "INITIAL,FACTOR,MAX,ATTEMPTS|ATTEMPTS", value_parser = units::retry)]
    pub(super) retry: Option<Retries>,

    /// Write a record to this topic when its last attempt has failed (see --retry). Headers that begin with keyway.dlq
    /// tell what happened. The record is complete when the broker has acknowledged the dead letter
    #[arg(long, value_name = "TOPIC")]
    pub(crate) dead_letter: Option<String>,

    /// Where a dead letter tells what happened
    #[arg(long, value_enum, ignore_case = true, default_value_t = LetterForm::Headers, requires = "dead_letter")]
    pub(super) dead_letter_form: LetterForm,

    /// Send each handled record on to this topic, with its key, value, headers and timestamp. The record is complete
    /// when the broker has acknowledged that. If it can't be sent, the attempt has failed
    #[arg(long, value_name = "TOPIC")]
    pub(crate) output: Option<String>,

    /// Commit outputs, dead letters and offsets together, in one transaction at each --commit-interval. Consumers with
    /// isolation.level=read_committed see each output once
    #[arg(long)]
    pub(crate) exactly_once: bool,

    /// Start at most N records a second or a minute, over all partitions
    #[arg(long, value_name = "N/s|N/min", value_parser = units::rate)]
    pub(super) rate: Option<Rate>,

    /// Give the handler up to N records in one call
    #[arg(long, value_name = "N", value_parser = units::count::<usize>)]
    pub(super) batch: Option<usize>,

    /// Time between two commits of finished work. With 0s the next one follows as soon as the last is answered
    #[arg(long, value_name = "DURATION", default_value = "1s", value_parser = units::duration)]
    pub(super) commit_interval: Duration,

    /// Write these bytes, a rider, beside each commit's hole map. Every member of the group must know riders
    #[arg(long, value_name = "HEX", value_parser = units::rider)]
    pub(super) rider_hex: Option<RiderBytes>,

    /// Start a record only when everything named in its header parsley.causes is done, and add that header to records
    /// that are sent. Every member of the group must do this, over the same topics
    #[arg(long, conflicts_with = "rider_hex")]
    pub(super) causal: bool,

    /// With --causal: send even if commits of the group have no causal shard. Use it only if the group had learned
    /// nothing before
    #[arg(long, requires = "causal")]
    pub(super) accept_lost_frontier: bool,

    /// With --causal: if commits have no causal shard, read everything that the group has read once more before any
    /// record runs
    #[arg(long, requires = "causal")]
    pub(super) rebuild_lost_frontier: bool,

    /// With --causal: if a topic joins the group later, skip its records up to the last one whose effects the group has
    /// already processed
    #[arg(long, requires = "causal")]
    pub(super) skip_joined: bool,

    /// With --causal: run this record as one without causes although its header can't be read. May be repeated
    #[arg(long, value_name = "TOPIC-PARTITION@OFFSET", value_parser = units::record, requires = "causal")]
    pub(super) accept_undecodable: Vec<units::RecordName>,

    /// With --causal and --dead-letter: a record that became a dead letter counts as done for the records that depend
    /// on it
    #[arg(long, requires_all = ["causal", "dead_letter"])]
    pub(super) dead_letters_settle: bool,

    /// End when no record has arrived, run or waited for a retry for this long. Counted from the first assignment
    #[arg(long, value_name = "DURATION", value_parser = units::duration, conflicts_with = "records")]
    pub(super) until_idle: Option<Duration>,

    /// Start at most N records, over all partitions, and end when N are complete
    #[arg(long, value_name = "N", alias = "max-messages", value_parser = units::count::<u64>)]
    pub(super) records: Option<u64>,

    /// Where to start partitions without a committed offset: at the first record (earliest), after the last one
    /// (latest), or at the first record from a time on. Times: 2026-12-01T00:00:00Z, 2026-12-01 (without a zone it is
    /// UTC), -2h, or seconds or milliseconds since 1970 [default: the value of -X auto.offset.reset, else earliest]
    #[arg(long, value_name = "earliest|latest|TIME", value_parser = Start::parse, allow_hyphen_values = true)]
    pub(super) start: Option<Start>,

    /// As --start earliest
    #[arg(long, hide = true, conflicts_with = "start")]
    pub(super) from_beginning: bool,

    /// Append events to this file, one JSON object on each line
    #[arg(long, value_name = "FILE")]
    pub(super) events: Option<PathBuf>,

    /// Append each record to this file when its first attempt begins; "keyway record decode --file" reads the file. A
    /// file that ends within a record is refused
    #[arg(long, value_name = "FILE")]
    pub(super) record: Option<PathBuf>,

    #[command(flatten)]
    pub(crate) properties: Properties,

    /// Fill the mock broker with N records, with KEYS different keys (0 for null keys) and values of SIZE bytes
    /// [default: 10000,100,100]
    #[arg(long, value_name = "N,KEYS,SIZE", value_parser = Generate::parse)]
    pub(super) generate: Option<Generate>,
}

impl Args {
    /// Returns the start that an option asks for, if any.
    pub(super) fn wished_start(&self) -> Option<Start> {
        self.start
            .or(self.from_beginning.then_some(Start::Earliest))
    }
}

/// The records that run one after another.
#[derive(Clone, Copy, Debug, ValueEnum)]
pub(super) enum Ordering {
    /// Records with equal keys
    #[value(aliases = ["keys", "by-key"])]
    Key,
    /// Records of the same partition
    #[value(aliases = ["partitions", "by-partition"])]
    Partition,
    /// None: there is no order
    #[value(alias = "none")]
    Unordered,
}

/// The place in which a dead letter tells what happened.
#[derive(Clone, Copy, Debug, ValueEnum)]
pub(super) enum LetterForm {
    /// In headers that begin with keyway.dlq, after the record's own
    Headers,
    /// In the value, together with the whole record
    Envelope,
}
