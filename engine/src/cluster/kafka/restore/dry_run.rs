//! Resolves start offsets without joining the group, to find the commits that would stop a member.

use std::collections::HashMap;

use keyway_rider::BadMetadata;

use super::RestorePolicy;
use super::epochs::find_missing_epochs;
use super::pre_join::PreJoinSnapshot;
use super::queries::fetch_commits;
use super::start_offset::resolve;
use super::topic_ids::fetch_topic_ids;
use crate::admin::Group;
use crate::api::errors::group::GroupError;
use crate::api::errors::stop::StopReason;
use crate::config::resolved::Settings;

/// Returns the stop reason for each partition with unusable metadata. Sends no request if the member would ignore it.
pub(crate) fn metadata_errors(
    settings: &Settings,
    group: &Group,
) -> Result<Vec<StopReason>, GroupError> {
    let policy = RestorePolicy::of(settings);
    if policy.bad_metadata != BadMetadata::Fail {
        return Ok(Vec::new());
    }
    let mut partitions =
        group.query_commits(&settings.subscription, move |client, names, timeout| {
            let pre_join = PreJoinSnapshot::default();
            let mut fetched = fetch_commits(
                client,
                names,
                &HashMap::new(),
                &pre_join,
                timeout,
                |bound| fetch_topic_ids(client, bound, timeout),
            )?;
            names
                .iter()
                .filter_map(|name| fetched.remove(name))
                .collect()
        })?;
    let unchecked = partitions
        .iter_mut()
        .filter(|it| it.needs_epoch_check(&policy));
    find_missing_epochs(group, unchecked.collect())?;
    let errors = partitions.iter().filter_map(|offsets| {
        let discarded = resolve(offsets, &policy).discarded?;
        Some(discarded.into_stop_reason(offsets))
    });
    Ok(errors.collect())
}
