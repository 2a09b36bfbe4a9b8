//! Settings and handlers with which a member defers keys within a second.

use std::path::PathBuf;
use std::sync::Arc;
use std::thread;
use std::time::Duration;

use keyway::{Builder, CommitMode, KeySelector, Outcome, Output, Record, Tenants};

/// The keys with a lower number are slow, and may fail.
const BAD_KEYS: u64 = 16;
const SLOW_RECORD: Duration = Duration::from_millis(40);

pub(crate) fn defer_early(builder: Builder) -> Builder {
    builder.defer_keys(true).partition_buffer(200)
}

/// Makes a key's prefix its tenant. With eight partitions, the bad tenant has enough lanes for a breaker of its own.
pub(crate) fn with_tenants(builder: Builder) -> Builder {
    builder.tenants(Tenants::by(KeySelector::KeyPrefix("/".into())).lanes(3))
}

/// Sleeps if this is a bad key, such as `key-3`, `3` or `t0/key-3`. Returns true if it is.
pub(crate) fn delay(key: &str) -> bool {
    let number = key.trim_start_matches("key-").parse::<u64>();
    let is_bad = number.is_ok_and(|number| number < BAD_KEYS) || key.starts_with("t0/");
    if is_bad {
        thread::sleep(SLOW_RECORD);
    }
    is_bad
}

/// Sets a handler whose bad keys fail while the file `outage` exists. With an `output` topic, it sends each record's
/// partition and offset there, in transactions.
pub(crate) fn configure(builder: Builder, outage: PathBuf, output: Option<Arc<str>>) -> Builder {
    let interval = Duration::from_millis(100);
    let builder = match output {
        Some(_) => builder.commit_mode(CommitMode::Transactional(interval)),
        None => builder,
    };
    let handler = move |record: &Record| {
        let key = String::from_utf8_lossy(record.key().unwrap_or_default());
        if delay(&key) && outage.exists() {
            return Outcome::Failed("the outage lasts".into());
        }
        output.as_ref().map_or(Outcome::Done, |topic| {
            let value = format!("{} {}", record.partition(), record.offset());
            Output::to(Arc::clone(topic))
                .key_of(record)
                .value(value)
                .into()
        })
    };
    defer_early(builder)
        .concurrency(32)
        .retry_delay(3 * interval)
        .handler(handler)
}
