//! The layout of `keyway run -h`: headings, and one short line for each option. `--help` shows its doc comment.

use clap::{Arg, Command};

/// Each heading with its options and their summaries.
#[rustfmt::skip]
const SECTIONS: &[(&str, &[(&str, &str)])] = &[
    ("Connection", &[
        ("file", "Read options from a TOML file"),
        ("brokers", "Bootstrap brokers, or \"mock\""),
        ("group", "Consumer group"),
        ("topic", "Topic, or a pattern like '^orders-.*'"),
        ("start", "earliest, latest or a time, without a commit"),
        ("skip-wakes", "Ignore the timer records of stages"),
        ("config", "File of client properties"),
        ("X", "Set a librdkafka property"),
        ("oauth-token-file", "File with an OAUTHBEARER token"),
        ("oauth-token-command", "Command that prints such a token"),
        ("schema-registry", "Decode values into JSON"),
        ("decode-keys", "Decode keys too"),
        ("avro-unions", "tagged names the record in a union"),
    ]),
    ("Handler", &[
        ("handler", "exec:CMD, http:URL, noop or sleep:2ms"),
        ("concurrency", "Max concurrent calls"),
        ("handler-timeout", "Timeout of one call"),
        ("skip-tombstones", "Skip records with a null value"),
        ("only-header", "Skip records without this header"),
        ("batch", "Max records per call"),
        ("batch-wait", "Max wait for a batch to fill"),
        ("batch-bytes", "Max size of a batch"),
        ("batch-same-lane", "Allow several records of a key in a batch"),
        ("output", "Forward each handled record to this topic"),
        ("exactly-once", "Commit outputs and offsets in transactions"),
        ("quote-answers", "Quote unexpected responses in errors"),
    ]),
    ("HTTP handler", &[
        ("content-type", "Content type of the values; required"),
        ("header", "Add a header to each request"),
        ("forward-headers", "Send these record headers too"),
        ("pass-headers", "Send these under their own names, like ce_*"),
        ("handler-ca", "Trust these certificates"),
        ("handler-cert", "Client certificate"),
        ("handler-key", "Its private key"),
        ("done-status", "Further statuses that mean done"),
        ("retry-status", "Statuses that are retried"),
        ("overloaded-status", "Statuses that lower the concurrency"),
        ("reject-status", "Statuses that are not retried"),
        ("allow-incomplete-body", "Accept a 2xx whose body does not end"),
    ]),
    ("Ordering", &[
        ("ordering", "What runs sequentially"),
        ("order-by", "Order by header:NAME or prefix:DELIMITER"),
        ("defer-keys", "Leave a key's burst in Kafka too"),
        ("catch-up-rate", "Rate limit for reading that backlog"),
    ]),
    ("Tenants", &[
        ("tenant", "Isolate by header:NAME or prefix:DELIMITER"),
        ("tenant-lanes", "Lanes per tenant [default: 16]"),
        ("tenant-rate", "Rate limit of each tenant"),
    ]),
    ("Failures", &[
        ("retry", "Max attempts, or a backoff like 1s,2,1m,5"),
        ("retry-strict", "Count every error as an attempt"),
        ("circuit", "Circuit breaker, like 50%/20, or off"),
        ("dead-letter", "Dead-letter topic (DLQ)"),
        ("dead-letter-form", "Where the failure metadata goes"),
        ("max-dead-letters", "Rate limit of dead letters"),
        ("max-dead-letters-in-a-row", "Max dead letters without a success"),
        ("remember-failures", "Keep attempts; isolate crashing records"),
        ("accept-state-loss", "Go on without a fold's state"),
    ]),
    ("Load", &[
        ("rate", "Rate limit of this member"),
        ("group-rate", "Rate limit of the whole group"),
        ("key-rate", "Rate limit of each key"),
        ("adaptive", "Lower the concurrency when latency rises"),
        ("delay", "Min age of a record at its start"),
        ("expire-after", "Shed records older than this"),
        ("expired", "What happens to those"),
        ("latest-wins", "Skip a record if its key has a newer one"),
        ("memory-budget", "Memory for records [default: 256MiB, less in a small container]"),
    ]),
    ("Commits", &[
        ("commit-interval", "Interval between commits [default: 1s]"),
        ("revoke-wait", "How long a rebalance waits for calls"),
        ("lease", "How long a confirmed membership lasts"),
        ("map-format", "Format of the hole map"),
        ("metadata-limit", "The brokers' limit on offset metadata"),
        ("maps-without-epoch", "Policy for foreign maps"),
        ("rider-hex", "Bytes to store with each commit"),
    ]),
    ("Causal delivery", &[
        ("stamp-outputs", "Name each output's causes, for causal readers"),
        ("causal", "Start a record only after its causes"),
        ("causal-scope", "Wait for causes in all partitions, or in those of one number"),
        ("write-lineage", "Name each output's ancestors"),
        ("per-key", "Also name the earlier records of its key"),
        ("require-stamps", "Hold this topic's records if they name no causes"),
        ("accept-lost-frontier", "Continue without a lost causal frontier"),
        ("rebuild-lost-frontier", "Rebuild a lost causal frontier"),
        ("skip-joined", "Skip what a joined topic has already caused"),
        ("forget-topic", "Leave a deleted topic out of the causes"),
        ("accept-undecodable", "Ignore this record's causes"),
        ("dead-letters-settle", "Count a dead letter as a finished cause"),
    ]),
    ("Stopping", &[
        ("grace", "Timeout of the graceful shutdown"),
        ("drain", "Also finish the buffered records"),
        ("until-end", "Exit after the records that exist at the start"),
        ("stall-timeout", "Give up --until-end without progress"),
        ("until-idle", "Exit after being idle for this long"),
        ("records", "Exit after N records"),
    ]),
    ("Monitoring", &[
        ("http", "Serve the status page, metrics and probes"),
        ("http-admin", "Enable the admin API, with this token"),
        ("http-host", "Further allowed Host names"),
        ("log", "Log format"),
        ("log-keys", "Show keys in the log and the status"),
        ("trace-parent", "Continue each producer's trace"),
        ("trace-keys", "Show keys in spans"),
        ("events", "Append events to a file, as JSON lines"),
        ("record", "Append each record to a file"),
    ]),
    ("Testing", &[
        ("generate", "Records for the mock broker"),
        ("allow-loop", "Accept an --output that is also consumed"),
    ]),
];

/// Short names for the values whose syntax would widen a whole section. The summary or the long text has the syntax.
const VALUE_NAMES: &[(&str, &str)] = &[
    ("brokers", "HOST:PORT"),
    ("start", "WHERE"),
    ("X", "NAME=VALUE"),
    ("handler", "HANDLER"),
    ("order-by", "PART"),
    ("tenant", "PART"),
    ("retry", "POLICY"),
    ("circuit", "RULE"),
    ("dead-letter-form", "FORM"),
    ("adaptive", "MODE"),
    ("expired", "ACTION"),
    ("map-format", "FORMAT"),
    ("maps-without-epoch", "POLICY"),
    ("accept-undecodable", "RECORD"),
];

const EXAMPLES: &str = "\
Examples:
  keyway run --brokers mock --handler sleep:2ms --concurrency 200 --until-idle 1s
  keyway run --brokers kafka:9092 --group billing --topic orders --handler 'exec:./charge'
  keyway run --file keyway.toml --handler http://localhost:8080/orders --content-type json";

fn name_of(option: &Arg) -> String {
    let short = || option.get_short().map(String::from);
    option
        .get_long()
        .map(str::to_owned)
        .or_else(short)
        .unwrap_or_default()
}

/// Sorts the options under their headings.
pub(super) fn arrange(mut command: Command) -> Command {
    let options = SECTIONS
        .iter()
        .flat_map(|(heading, options)| options.iter().map(move |option| (*heading, *option)));
    for (order, (heading, (name, summary))) in options.enumerate() {
        let Some(id) = command
            .get_arguments()
            .find(|option| name_of(option) == name)
            .map(|option| option.get_id().clone())
        else {
            continue;
        };
        command = command.mut_arg(id, |mut option| {
            let mut long = option
                .get_long_help()
                .or(option.get_help())
                .map(ToString::to_string)
                .unwrap_or_default();
            if let Some((_, value)) = VALUE_NAMES.iter().find(|(other, _)| *other == name) {
                let syntax = option
                    .get_value_names()
                    .and_then(<[_]>::first)
                    .filter(|syntax| syntax.contains('|'));
                long.extend(syntax.map(|syntax| format!("\n\n{value}: {syntax}")));
                option = option.value_name(value);
            }
            option
                .help_heading(heading)
                .display_order(order)
                .help(summary)
                .long_help(long)
        });
    }
    command.after_help(EXAMPLES)
}
