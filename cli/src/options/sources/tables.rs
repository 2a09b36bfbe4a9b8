//! The keys in the configuration file's tables. Environment variables accept the same names, in upper case with
//! underscores.

/// The prefix of librdkafka's properties.
pub(super) const KAFKA: &str = "kafka.";

/// Table keys, each with its option and the prefix for its value. Every option is also valid as a top-level key.
const OPTIONS: &[(&str, &str, &str)] = &[
    ("handler.url", "handler", "http:"),
    ("handler.exec", "handler", "exec:"),
    ("handler.builtin", "handler", ""),
    ("handler.concurrency", "concurrency", ""),
    ("handler.rate", "rate", ""),
    ("handler.adaptive", "adaptive", ""),
    ("handler.group-rate", "group-rate", ""),
    ("handler.timeout", "handler-timeout", ""),
    ("handler.quote-answers", "quote-answers", ""),
    ("handler.batch", "batch", ""),
    ("handler.batch-wait", "batch-wait", ""),
    ("handler.batch-bytes", "batch-bytes", ""),
    ("handler.batch-same-lane", "batch-same-lane", ""),
    ("handler.ca", "handler-ca", ""),
    ("handler.cert", "handler-cert", ""),
    ("handler.key", "handler-key", ""),
    ("handler.content-type", "content-type", ""),
    ("handler.headers", "header", ""),
    ("handler.forward-headers", "forward-headers", ""),
    ("handler.pass-headers", "pass-headers", ""),
    ("handler.skip-tombstones", "skip-tombstones", ""),
    ("handler.only-header", "only-header", ""),
    ("handler.key-rate", "key-rate", ""),
    ("handler.done-status", "done-status", ""),
    ("handler.retry-status", "retry-status", ""),
    ("handler.overloaded-status", "overloaded-status", ""),
    ("handler.reject-status", "reject-status", ""),
    ("handler.allow-incomplete-body", "allow-incomplete-body", ""),
    ("retry.strict", "retry-strict", ""),
    ("dead-letters.topic", "dead-letter", ""),
    ("dead-letters.at-most", "max-dead-letters", ""),
    ("dead-letters.in-a-row", "max-dead-letters-in-a-row", ""),
    ("dead-letters.form", "dead-letter-form", ""),
    ("dead-letters.settle", "dead-letters-settle", ""),
];

/// The keys of the `[retry]` table that are values of `--retry`, in their order.
pub(super) const RETRY: [&str; 4] = [
    "retry.first",
    "retry.factor",
    "retry.up-to",
    "retry.attempts",
];

/// Returns the names of all tables except `[kafka]`, each as `table.name`.
pub(super) fn names<'n>() -> impl Iterator<Item = &'n str> {
    let options = OPTIONS.iter().map(|(name, ..)| *name);
    RETRY.into_iter().chain(options)
}

/// Returns the option that `table.name` sets, and the prefix for its value.
pub(super) fn option(name: &str) -> Option<(&'static str, &'static str)> {
    let found = OPTIONS.iter().find(|(known, ..)| *known == name);
    found.map(|&(_, option, prefix)| (option, prefix))
}
