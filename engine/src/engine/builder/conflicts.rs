//! Rejects features that can't be combined.

use keyway_core::Adaptive;

use crate::api::errors::build::BuildError;
use crate::api::rider::Riders;
use crate::config::resolved::Settings;
use crate::config::sequencing::Sequencing;
use crate::kafka::configured_duration;

pub(super) fn check_conflicts(settings: &Settings) -> Result<(), BuildError> {
    check_ledger(settings)?;
    check_statistics(settings)?;
    check_ordered_stream(settings)?;
    check_output_cluster(settings)?;
    check_stamp_outputs(settings)?;
    check_external_offsets(settings)
}

fn check_ledger(settings: &Settings) -> Result<(), BuildError> {
    let has_merge = settings
        .sequencing
        .as_ref()
        .is_some_and(Sequencing::has_merge);
    if settings.remembers_failures && has_merge {
        Err(BuildError::Conflict {
            setting: "remember_failures",
            why: "after a crash it would start a join's records out of timestamp order: leave it off for this stage",
        })
    } else {
        Ok(())
    }
}

fn check_statistics(settings: &Settings) -> Result<(), BuildError> {
    let interval = configured_duration(&settings.client.client, "statistics.interval.ms");
    if settings.hooks.on_statistics.is_some() && interval.unwrap_or_default().is_zero() {
        return Err(BuildError::Conflict {
            setting: "on_statistics",
            why: "librdkafka reports no statistics by default: set `statistics.interval.ms`",
        });
    }
    Ok(())
}

/// Returns the error for the first conflict that applies.
fn reject(setting: &'static str, conflicts: &[(bool, &'static str)]) -> Result<(), BuildError> {
    match conflicts.iter().find(|(applies, _)| *applies) {
        Some((_, why)) => Err(BuildError::Conflict { setting, why }),
        None => Ok(()),
    }
}

fn check_ordered_stream(settings: &Settings) -> Result<(), BuildError> {
    let Some(route) = settings
        .routes
        .iter()
        .find(|route| route.needs.is_ordered_stream)
    else {
        return Ok(());
    };
    let observes_calls = route.circuit.is_some()
        || route.tenants.is_some()
        || route.overload.adaptive != Adaptive::Off;
    reject(
        "ordered_stream",
        &[
            (
                settings.routes.len() > 1,
                "it takes all records of its engine: run the other routes in another group",
            ),
            (
                settings.commit.transactional,
                "it has no outputs for a transaction: use `CommitMode::Periodic`",
            ),
            (
                observes_calls,
                "`circuit`, `tenants` and `adaptive` judge by handler calls, and it has none: remove them, or use a batch handler",
            ),
            (
                settings.remembers_failures,
                "`remember_failures` runs handler calls alone, and it has none: leave that off",
            ),
        ],
    )
}

fn check_output_cluster(settings: &Settings) -> Result<(), BuildError> {
    if settings.output_cluster.is_none() {
        return Ok(());
    }
    reject(
        "write_to",
        &[
            (
                settings.commit.transactional,
                "a transaction can't span two clusters: use `CommitMode::Periodic`, outside a stage",
            ),
            (
                settings.causal.is_some(),
                "causal headers name offsets that the other cluster does not have: leave `causal` off",
            ),
        ],
    )
}

fn check_stamp_outputs(settings: &Settings) -> Result<(), BuildError> {
    if !settings.stamps_outputs {
        return Ok(());
    }
    reject(
        "stamp_outputs",
        &[
            (
                settings.causal.is_some(),
                "`causal` stamps the outputs itself: set `write_lineage` instead",
            ),
            (
                settings.output_cluster.is_some(),
                "stamps name offsets that the cluster of `write_to` does not have: leave it off",
            ),
            (
                settings.routes.iter().any(|route| route.needs.is_keyed),
                "a keyed handler's outputs depend on their key's earlier records: use `causal` with `per_key` instead",
            ),
            (
                settings.hooks.commit_outputs.is_some(),
                "the outputs of `commit_outputs` depend on many records: use `causal` instead",
            ),
        ],
    )
}

fn check_external_offsets(settings: &Settings) -> Result<(), BuildError> {
    if !settings.hooks.has_external_offsets {
        return Ok(());
    }
    let defers_keys = settings.key_isolation.defers_keys == Some(true)
        || settings.routes.iter().any(|route| route.tenants.is_some());
    reject(
        "external_offsets",
        &[
            (
                settings.hooks.prepare.is_none(),
                "nothing reads the store's offsets: call `Preparation::seek` in `prepare`",
            ),
            (
                settings.commit.transactional,
                "a seek would repeat or skip the outputs of transactions: use `CommitMode::Periodic`",
            ),
            (
                settings.causal.is_some(),
                "a seek would run causes after their effects: leave `causal` off",
            ),
            (
                matches!(settings.riders.riders, Riders::State(_)),
                "a seek would part a `rider_state` from its offset: keep that state in the store",
            ),
            (
                defers_keys,
                "a seek discards the offsets of deferred keys: leave `defer_keys` and `tenants` off",
            ),
            (
                settings.remembers_failures,
                "a seek discards the failure ledger: leave `remember_failures` off",
            ),
        ],
    )
}
