//! Writes a topic to Parquet files of 50,000 records or 30 s, whichever comes first.
//!
//! `parquet-sink BROKERS GROUP TOPIC FOLDER [PROPERTY=VALUE]...`
//!
//! A record is complete only once its file is on disk. After a crash, the rows of the last files may be written again, so
//! readers deduplicate by partition and offset.

mod file;

use std::path::PathBuf;
use std::time::Duration;

use anyhow::{Context as _, bail};
use keyway::{Failure, Keyway, Record};

#[tokio::main]
async fn main() -> anyhow::Result<()> {
    tracing_subscriber::fmt()
        .with_writer(std::io::stderr)
        .init();
    let arguments: Vec<String> = std::env::args().skip(1).collect();
    let [brokers, group, topic, folder, properties @ ..] = &arguments[..] else {
        bail!("usage: parquet-sink BROKERS GROUP TOPIC FOLDER [PROPERTY=VALUE]...");
    };
    let properties: Option<Vec<_>> = properties.iter().map(|pair| pair.split_once('=')).collect();
    let folder = PathBuf::from(folder);
    std::fs::create_dir_all(&folder)
        .with_context(|| format!("can't create {}", folder.display()))?;

    let engine = Keyway::connect(brokers)
        .properties(properties.context("a property has the form NAME=VALUE")?)
        .group(group)
        .topics([topic])
        // Any record fits the schema, so an error is the disk's. The batch then waits, and is not split.
        .batch_handler(move |records: Vec<Record>| {
            file::write(&folder, &records).map_err(Failure::unavailable)
        })
        .batch_max(50_000)
        .batch_wait(Duration::from_secs(30))
        .batch_bytes(128 << 20)
        .batch_same_lane(true)
        .concurrency(1)
        .memory_budget(1_536 << 20)
        .build()?
        .start()?;
    // On SIGTERM or Ctrl-C, write what is buffered, commit, and leave the group.
    engine.run_until_signal(Duration::from_secs(25)).await?;
    Ok(())
}
