//! A handler whose keys run ahead of their outputs, some of which the broker rejects.

use std::sync::Arc;
use std::thread;
use std::time::Duration;

use keyway::{Builder, Output, Record};
use keyway_tests::checker::outputs::Source;

/// Larger than the `max.message.bytes` of the test's output topic.
const TOO_LARGE: usize = 200_000;

/// Sends each record's [`Source`] to `topic`, unless the record has no value. The first attempt at the value `large` is rejected.
pub(crate) fn configure(builder: Builder, topic: Arc<str>, work: Duration) -> Builder {
    let builder = builder.retry_delay(Duration::from_millis(20));
    builder
        .property("compression.type", "none")
        .handler(move |record: &Record| {
            thread::sleep(work);
            let output = Output::to(Arc::clone(&topic)).key_of(record);
            Some(match record.value()? {
                b"large" if record.attempt() == 1 => output.value(vec![0; TOO_LARGE]),
                _ => output.value(Source::of(record).to_string()),
            })
        })
}
