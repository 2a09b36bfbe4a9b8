//! What `keyway-stages` needs of the engine beyond its public API. Not under semver.

use std::ops::{ControlFlow, Range};
use std::sync::Arc;

use crate::admin::Group;
use crate::api::errors::group::GroupError;
use crate::api::errors::stop::StopReason;
use crate::api::hooks::Preparation;
pub use crate::api::output::schema_ids::CopiedSchemaIds;
use crate::api::record::Record;
pub use crate::api::wake::WAKE_HEADER;
pub use crate::cluster::retention::Retention;
pub use crate::cluster::retention::outputs::{NO_TIME_ROLL, max_emission_age, max_output_age};
pub use crate::config::causal::OutputCauses;
pub use crate::config::sequencing::{Sequencing, UpstreamGroup};
use crate::engine::Engine;
use crate::engine::builder::Builder;
pub use crate::kafka::crc32_partition_of;
use crate::kafka::{TopicPartition, assignor};

/// Enables sequential dispatch. Without a merge, it does not apply to `Ordering::Unordered`.
pub fn sequence(mut builder: Builder, sequencing: Sequencing) -> Builder {
    builder.sequencing = Some(sequencing);
    builder
}

/// Declares that the state hooks ask about records with their keys, so that the member can resume from key offsets.
pub fn honour_key_offsets(mut builder: Builder) -> Builder {
    builder.key_isolation.has_stage_hooks = true;
    builder
}

/// Declares that `source` has a fold, and whether its store is durable. Its `prepare` hook must call [`check_changelog`].
pub fn declare_fold(
    mut builder: Builder,
    source: Arc<str>,
    changelog: Arc<str>,
    is_durable: bool,
) -> Builder {
    builder.hooks.folds.is_durable = is_durable;
    builder.hooks.folds.changelogs.insert(source, changelog);
    builder
}

/// Checks that a changelog with this topic id and end offset has the state that belongs to the partition's commit.
///
/// # Errors
/// The outer one if the changelog can't be read, and the inner one for a loss that is not accepted.
pub fn check_changelog(
    preparation: &Preparation,
    changelog: &TopicPartition,
    id: Option<[u8; 16]>,
    end: i64,
) -> Result<Result<(), StopReason>, GroupError> {
    preparation.check_changelog(changelog, id, end)
}

/// Reads like [`Preparation::read`], within a range that [`Preparation::log_range`] has returned. The result starts later if
/// records were deleted during the read.
pub fn read_log(
    preparation: &Preparation,
    partition: &TopicPartition,
    log: Range<i64>,
    from: i64,
    visit: impl FnMut(&Record) -> ControlFlow<()>,
) -> Result<Range<i64>, GroupError> {
    preparation.read_log(partition, log, from, visit)
}

/// Returns the current id of a topic that has had one. Waits out an outage, as [`Preparation::read`] does.
pub fn current_topic_id(
    preparation: &Preparation,
    partition: &TopicPartition,
) -> Result<Option<[u8; 16]>, GroupError> {
    let id = preparation.with_retries(|logs| logs.current_id(partition))?;
    Ok(id.map(|id| id.bytes()))
}

/// Sets what a causal stage's outputs depend on.
pub fn set_output_causes(mut builder: Builder, causes: OutputCauses) -> Builder {
    if let Some(causal) = &mut builder.causal {
        causal.output_causes = causes;
    }
    builder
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

/// Chooses the assignor that keeps co-partitioned topics together.
///
/// # Errors
/// If the user has chosen another: the property that names it.
pub fn use_range_assignor(mut builder: Builder) -> Result<Builder, &'static str> {
    assignor::use_range_assignor(&mut builder.client).map(|()| builder)
}

/// Chooses an assignor that moves few partitions, unless the user has chosen one. The brokers' default already does.
pub fn prefer_sticky_assignor(builder: Builder) -> Builder {
    // Co-partitioned causal delivery needs `range`, which the builder's validation sets.
    if builder
        .causal
        .as_ref()
        .is_some_and(|causal| causal.config.scope.is_copartitioned)
    {
        return builder;
    }
    let property = assignor::assignor_property(&builder.client);
    match builder.client.get(property) {
        None if property == assignor::CLASSIC_ASSIGNOR => {
            builder.property(property, "cooperative-sticky")
        }
        _ => builder,
    }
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

/// Keeps a client until the engine ends. If the engine is its last owner, it closes the client with its own.
pub fn adopt_client(engine: &Engine, group: Arc<Group>) {
    engine.clients.adopt(group);
}
