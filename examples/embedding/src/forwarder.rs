//! Copies each record to the topic of the same name in another cluster.

use keyway::{Builder, ClientConfig, Output, Record};

pub(crate) fn configure(builder: Builder, other_brokers: &str) -> Builder {
    let mut other = ClientConfig::new();
    other.set("bootstrap.servers", other_brokers);
    builder
        .write_to(other)
        .allow_output_loops()
        .handler(|record: &Record| Output::copy_of(record, record.topic()))
}
