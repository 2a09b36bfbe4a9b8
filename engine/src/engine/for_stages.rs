//! What `keyway-stages` needs of the engine beyond its public API. Not under semver.

use crate::admin::Group;
use crate::api::errors::group::GroupError;
pub use crate::api::output::schema_ids::CopiedSchemaIds;
use crate::api::record::Record;
pub use crate::api::wake::WAKE_HEADER;
pub use crate::config::sequencing::{Sequencing, UpstreamGroup};
use crate::engine::builder::Builder;
pub use crate::kafka::crc32_partition_of;

/// Enables sequential dispatch. Without a merge, it does not apply to `Ordering::Unordered`.
pub fn sequence(mut builder: Builder, sequencing: Sequencing) -> Builder {
    builder.sequencing = Some(sequencing);
    builder
}

/// Declares that the handler processes wake records, so that their failures are its own.
pub fn handle_wakes(mut builder: Builder) -> Builder {
    builder.handles_wakes = true;
    builder.skip_wakes(false)
}

/// Sets the property `partitioner` for the transactional outputs to one topic.
pub fn set_partitioner(mut builder: Builder, topic: &str, partitioner: &'static str) -> Builder {
    builder.partitioners.insert(topic.into(), partitioner);
    builder
}

/// Returns the scheduled time in Unix milliseconds, if the record is a wake.
pub fn wake_time(record: &Record) -> Option<i64> {
    record.wake_time()
}

/// Returns a client property as it is set so far.
pub fn property<'b>(builder: &'b Builder, name: &str) -> Option<&'b str> {
    builder.client.get(name)
}

/// Creates a topic with the brokers' default replication factor. Returns false if it exists.
pub fn create_topic(
    group: &Group,
    name: &str,
    partitions: u32,
    settings: &[(&'static str, &'static str)],
) -> Result<bool, GroupError> {
    group.create_topic(name, partitions, settings)
}
