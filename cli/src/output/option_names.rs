//! Rewrites the engine's errors for the command's users, who have options and no Rust methods.

/// The engine's settings whose option has the same name, with hyphens.
const SAME_NAME: &[&str] = &[
    "accept_lost_frontier",
    "batch_bytes",
    "batch_same_lane",
    "batch_wait",
    "catch_up_rate",
    "commit_interval",
    "concurrency",
    "defer_keys",
    "delay",
    "expire_after",
    "group_rate",
    "key_rate",
    "latest_wins",
    "lease",
    "map_format",
    "memory_budget",
    "order_by",
    "ordering",
    "pipeline_outputs",
    "rate",
    "remember_failures",
    "revoke_wait",
    "skip_wakes",
];

/// The engine's other words for settings. An earlier entry wins.
const PHRASES: &[(&str, &str)] = &[
    (
        "Keyway's `CommitMode::Transactional`, or --exactly-once",
        "--exactly-once",
    ),
    ("Keyway's `batch_handler`, or --batch", "--batch"),
    ("Keyway's `topics`, or --topic", "--topic"),
    ("to `Engine::drain`, or as", "as"),
    ("to `Engine::stop`, or as", "as"),
    ("Keyway's `oauth_token`", "--oauth-token-command"),
    (
        "`Builder::oauth_token`",
        "--oauth-token-file or --oauth-token-command",
    ),
    (
        "use Keyway's `observer`",
        "leave it out: --events logs each record's events",
    ),
    ("use Keyway's `commit_timeout`", "leave it out"),
    (
        "use Keyway's `bad_metadata`",
        "leave it out: `keyway group scrub` clears unusable metadata",
    ),
    ("Keyway's `partition_buffer`", "--memory-budget"),
    ("`partition_buffer`", "--memory-budget"),
    (", or set `bad_metadata` to `Ignore`", ""),
    ("the builder's `", "`"),
    ("Keyway's `", "`"),
    ("`order_by`, `lane_by` or", "--order-by or"),
    ("`defer_keys(false)`", "--defer-keys=false"),
    ("`CommitMode::Transactional`", "--exactly-once"),
    ("`Ordering::Key`", "--ordering key"),
    ("`allow_output_loops`", "--allow-loop"),
    ("`batch_max`", "--batch"),
    ("`commit_mode`", "--exactly-once"),
    ("`retry`", "--retry"),
    ("`start_at`", "--start"),
    ("`tenants`", "--tenant"),
];

/// Returns the text of an error of the engine, with the names of options.
pub(crate) fn with_option_names(error: &impl ToString) -> String {
    let mut text = error.to_string();
    for (phrase, replacement) in PHRASES {
        text = text.replace(phrase, replacement);
    }
    for name in SAME_NAME {
        let option = format!("--{}", name.replace('_', "-"));
        text = text.replace(&format!("`{name}`"), &option);
        // A value that is out of range.
        if text.starts_with(&format!("{name} = ")) {
            text = format!("{option}: {text}");
        }
    }
    match text.strip_prefix("`bootstrap.servers` ") {
        Some(rest) => format!("--brokers, or `bootstrap.servers`, {rest}"),
        None => text,
    }
}
