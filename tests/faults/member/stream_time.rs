//! A service with the README's rider supplier, which notes the times that it restores and the records that it runs.

#[path = "../../../engine/tests/behaviour/stream_time/supplier.rs"]
mod supplier;

use std::fs::File;
use std::io::Write;
use std::sync::Arc;
use std::thread;
use std::time::Duration;

use keyway::{Builder, Record};

use self::supplier::{stream_time, time_of};

/// Appends lines `PROCESS restored PARTITION MILLIS` and `PROCESS ran PARTITION MILLIS` to a file. No time is 0.
pub(crate) fn configure(builder: Builder, path: &str, work: Duration) -> Builder {
    let file = File::options().create(true).append(true).open(path);
    let file = Arc::new(file.expect("the file can be written"));
    let note = move |event: &str, partition: i32, time: Option<i64>| {
        let line = format!(
            "{} {event} {partition} {}\n",
            std::process::id(),
            time.unwrap_or(0)
        );
        (&*file)
            .write_all(line.as_bytes())
            .expect("the line is written");
    };
    let note_restored = note.clone();
    builder
        .rider(stream_time)
        .on_assigned(move |assigned| {
            note_restored(
                "restored",
                assigned.partition.partition,
                time_of(&assigned.rider),
            );
        })
        .handler(move |record: &Record| {
            note("ran", record.partition(), record.timestamp());
            thread::sleep(work);
        })
}
