//! Checks that run before a replay sends or commits anything, also in a dry run.

use keyway::group::{Group, Liveness};

use super::Args;
use crate::cluster::CommandError;
use crate::output::error::CliError;

/// Rejects a group that belongs to an application. A replay would rebalance it, leave commits in it, and resend what the real
/// progress group has sent.
pub(super) fn check_progress_group(group: &Group, topic: &str) -> Result<(), CommandError> {
    let (name, default) = (group.id(), super::default_group(topic));
    // No application uses the default progress group's name. Any members are other replays, possibly killed, which the
    // coordinator handles.
    if name == default || name == super::Pass::Again.group(&default) {
        return Ok(());
    }
    let advice = format!(
        "A replay commits its progress in a group of its own, never in the service's: use --progress-group {default}, \
         which is the default"
    );
    let mut commits = group.commits()?.into_iter();
    if let Some((other, _)) = commits.find(|(tp, commit)| commit.is_ok() && *tp.topic != *topic) {
        return Err(CommandError::Rejected {
            name: "group_in_use",
            error: CliError::BadInput(format!(
                "group {name} has commits for topic {}. {advice}",
                other.topic
            )),
        });
    }
    let state = group.state()?;
    if state.liveness() == Liveness::Live {
        return Err(CommandError::Rejected {
            name: "group_live",
            error: CliError::Failed(format!(
                "group {name} has {} member(s). {advice}. If the member is a replay that was killed, wait for its session timeout",
                state.members
            )),
        });
    }
    Ok(())
}

/// Rejects a replay to topics that only have the names of those in another cluster.
pub(super) fn check_cluster(args: &Args, from_other_cluster: u64) -> Result<(), CommandError> {
    if from_other_cluster == 0 || args.outputs.to.is_some() {
        return Ok(());
    }
    Err(CommandError::Rejected {
        name: "other_cluster",
        error: CliError::Failed(format!(
            "{from_other_cluster} of the dead letters came from topics in another cluster, so nothing was sent: \
             choose a topic of this cluster with --to"
        )),
    })
}

/// A first replay can't be told from one whose progress has expired.
pub(super) fn no_progress_warning(group: &str) -> String {
    format!(
        "Group {group} has no progress, so the replay begins with the oldest dead letter. Kafka deletes the progress after seven \
         idle days by default: if you have replayed this topic before, add --since with the time of that replay."
    )
}
