//! A member with a failure ledger, whose process dies at each record with the value `poison`.

use std::collections::HashMap;
use std::hint::black_box;
use std::process;
use std::thread;
use std::time::Duration;

use keyway::{Builder, CommitMode, DeadLetters, Exhausted, Record, Retry};

use crate::{bad_keys, crash};

/// Recurses until the stack overflows.
fn overflow(depth: u64) -> u64 {
    let frame = black_box([depth; 64]);
    if !black_box(true) {
        return 0;
    }
    overflow(depth + 1) + frame[7]
}

/// Applies the arguments `poison=abort|overflow|kill`, `dead=TOPIC`, and `with=` a list of `batches`, `transactions`,
/// `deferral` and `rider`.
pub(crate) fn configure(
    builder: Builder,
    arguments: &HashMap<String, String>,
    work: Duration,
) -> Builder {
    let has = |feature| {
        arguments
            .get("with")
            .is_some_and(|with| with.contains(feature))
    };
    let (death, has_slow_keys) = (arguments["poison"].clone(), has("deferral"));
    let handle = move |record: &Record| {
        thread::sleep(work);
        if has_slow_keys {
            bad_keys::delay(&String::from_utf8_lossy(record.key().unwrap_or_default()));
        }
        match (record.value(), death.as_str()) {
            (Some(b"poison"), "abort") => process::abort(),
            (Some(b"poison"), "overflow") => drop(overflow(0)),
            (Some(b"poison"), _) => crash(),
            _ => {}
        }
    };
    let mut builder = builder
        .remember_failures()
        .retry(Retry::every(work).attempts(3, Exhausted::DeadLetter))
        .dead_letters(DeadLetters::headers(arguments["dead"].as_str()));
    if has("transactions") {
        builder = builder.commit_mode(CommitMode::Transactional(Duration::from_millis(100)));
    }
    if has_slow_keys {
        builder = bad_keys::defer_early(builder);
    }
    if has("rider") {
        builder = builder.rider(|commit| Some(commit.offset.to_be_bytes().to_vec()));
    }
    if has("batches") {
        builder
            .batch_handler(move |records: Vec<Record>| records.iter().for_each(&handle))
            .batch_max(5)
    } else {
        builder.handler(handle)
    }
}
