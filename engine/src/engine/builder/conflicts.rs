//! Rejects features that can't be combined.

use crate::api::errors::build::BuildError;
use crate::config::resolved::Settings;
use crate::config::sequencing::Sequencing;
use crate::kafka::configured_duration;

pub(super) fn check_conflicts(settings: &Settings) -> Result<(), BuildError> {
    check_ledger(settings)?;
    check_statistics(settings)?;
    check_pipelining(settings)
}

fn check_ledger(settings: &Settings) -> Result<(), BuildError> {
    let has_merge = settings
        .sequencing
        .as_ref()
        .is_some_and(Sequencing::has_merge);
    match settings.remembers_failures && has_merge {
        true => Err(BuildError::Conflict {
            setting: "remember_failures",
            why: "after a crash it would start a join's records out of timestamp order: leave it off for this stage",
        }),
        false => Ok(()),
    }
}

fn check_pipelining(settings: &Settings) -> Result<(), BuildError> {
    let why = match settings {
        _ if !settings.pipelines_outputs => return Ok(()),
        _ if settings.routes.iter().any(|route| route.needs.is_keyed) => {
            "a keyed handler's state can't be rewound when an output fails: use `CommitMode::Transactional` instead"
        }
        _ if settings.sequencing.is_some() => {
            "a stage's records can't run again out of sequence when an output fails: use `CommitMode::Transactional` instead"
        }
        _ => return Ok(()),
    };
    let setting = "pipeline_outputs";
    Err(BuildError::Conflict { setting, why })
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
