//! Checks whether the destination topic of a copy is compacted. Compaction keeps only the newest record of each key.

use keyway::group::{Group, GroupError};

use super::{CommandError, retention};
use crate::output::error::CliError;

/// Returns true if the topic's `cleanup.policy` includes `compact`; `None` if this client can't read it.
pub(crate) fn is_compacted(group: &Group, topic: &str) -> Result<Option<bool>, GroupError> {
    Ok(retention::read(group, topic)?.is_compacted)
}

/// Rejects a compacted `--to` topic. Returns a warning if the policy can't be checked.
pub(crate) fn check_target(group: &Group, topic: &str) -> Result<Option<String>, CommandError> {
    match is_compacted(group, topic)? {
        Some(false) => Ok(None),
        Some(true) => Err(CommandError::Rejected {
            name: "compacted_topic",
            error: CliError::Failed(format!(
                "nothing was copied: topic {topic} is compacted, so it would keep only the last record of each key. \
                 Use a topic with cleanup.policy=delete"
            )),
        }),
        None => Ok(Some(format!(
            "Make sure that {topic} is not compacted: its cleanup.policy can't be read without the topic and its DescribeConfigs ACL."
        ))),
    }
}
