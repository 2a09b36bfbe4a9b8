//! Compares the fold that a commit describes with the changelog that this member has.
//!
//! A changelog's entries show when its state is ahead of the commit. They can't show that it is behind, since a step that changes
//! nothing writes none. The state descriptor can.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::ControlFlow;
use std::sync::Arc;

use keyway_offsets::Offset;
use keyway_rider::descriptor::{FoldMark, FoldState, fingerprint};

use super::Preparation;
use crate::api::errors::group::GroupError;
use crate::api::errors::stop::StopReason;
use crate::base::runbook;
use crate::kafka::{TopicId, TopicPartition};

#[derive(Clone, Debug, Default)]
pub(crate) struct FoldSettings {
    /// The changelog topic of each source that has a fold.
    pub(crate) changelogs: BTreeMap<Arc<str>, Arc<str>>,
    /// True if the stores outlast an assignment, so that a restore may need only the end of a changelog.
    pub(crate) is_durable: bool,
    pub(crate) accepted_losses: BTreeSet<String>,
}

/// What a partition's commit says of its fold.
#[derive(Debug)]
pub(crate) struct FoldCheck {
    pub(crate) partition: TopicPartition,
    pub(crate) committed: Option<Offset>,
    pub(crate) has_leader_epoch: bool,
    pub(crate) stored: Option<FoldState>,
    pub(crate) accepted_losses: BTreeSet<String>,
}

/// A fold whose partition may start.
#[derive(Clone, Copy, Debug)]
pub(crate) struct CheckedFold {
    pub(crate) state: FoldState,
    /// The committed offset, if it looks like that of a reset by another tool.
    pub(crate) reset_to: Option<Offset>,
}

/// The changelog partition of this member's fold.
pub(crate) struct Changelog<'a> {
    name: &'a TopicPartition,
    state: FoldState,
    /// Read only if there is no commit, or it may be that of a reset.
    has_entries: bool,
}

struct Loss {
    kind: &'static str,
    /// Set for a loss of this partition alone, with the changelog offset that tells it from the next. Other losses have the same name
    /// in all partitions.
    at: Option<Offset>,
    detail: String,
}

impl FoldCheck {
    /// Returns what the partition's commits say of its fold from now on. `changelog` is `None` if this member has no fold.
    ///
    /// # Errors
    /// If state is missing, and that loss is not accepted.
    pub(crate) fn decide(
        &self,
        changelog: Option<&Changelog<'_>>,
    ) -> Result<Option<FoldState>, StopReason> {
        let (partition, own) = (&self.partition, changelog.map(|it| it.state));
        let mut losses = self.stored.map_or(0, |stored| stored.losses);
        if let Some(found) = self.find_loss(changelog) {
            let (loss, detail) = (self.name_of(&found, own), found.detail);
            if !self.accepted_losses.contains(&loss) {
                let partition = partition.clone();
                return Err(StopReason::StateLoss {
                    partition,
                    loss,
                    detail,
                });
            }
            tracing::warn!(topic = &*partition.topic, %partition, loss, runbook = runbook::STAGES, "continuing after an accepted loss of a fold's state");
            losses = losses.wrapping_add(1);
        } else if own.is_some() && self.committed.is_some() && self.stored.is_none() {
            tracing::info!(
                %partition,
                "the commit describes no fold, as after an upgrade, another program's commit, or for a new fold: continuing with the changelog as it is"
            );
        }
        // The mark stays, so that the fold can't return to its outdated changelog unnoticed.
        let removed = self.stored.map(|stored| FoldState {
            mark: Some(FoldMark::Removed),
            ..stored
        });
        Ok(own.or(removed).map(|fold| FoldState { losses, ..fold }))
    }

    fn find_loss(&self, changelog: Option<&Changelog<'_>>) -> Option<Loss> {
        let loss = |kind, at, detail| Some(Loss { kind, at, detail });
        let Some(&Changelog {
            name,
            state: own,
            has_entries,
        }) = changelog
        else {
            let stored = self
                .stored
                .filter(|it| it.mark != Some(FoldMark::Removed))?;
            let detail = format!(
                "its commit belongs to a fold with a changelog{}, which this program lacks. Run the previous version",
                with_id(stored)
            );
            return loss("removed", None, detail);
        };
        let Some(stored) = self.stored else {
            let detail = format!(
                "the changelog {name} has state, but the group has no offset, as after an expiry or a rename. Use the stage's previous \
                 name, or set the offsets of all partitions with `keyway group reset`"
            );
            return loss("offsets", Some(own.end), detail)
                .filter(|_| self.committed.is_none() && has_entries);
        };
        let is_same = stored.name == own.name
            && stored
                .id
                .zip(own.id)
                .is_none_or(|(stored, own)| stored == own);
        match stored.mark {
            // The state is being rebuilt from the first record.
            Some(_) if self.committed == Some(Offset::ZERO) && !has_entries => None,
            Some(FoldMark::Removed) if !is_same && !has_entries => None,
            Some(FoldMark::Removed) => {
                let detail = format!(
                    "the changelog {name} lacks the records since the fold was removed. Run the previous version, or use a new changelog"
                );
                loss("outdated", None, detail)
            }
            _ if stored.name != own.name => {
                let detail = format!(
                    "its state is in another changelog{}, not in {name}. Use the state's previous name",
                    with_id(stored)
                );
                loss("renamed", None, detail)
            }
            _ if !is_same => loss(
                "deleted",
                None,
                format!("the changelog {name} was deleted and created again. {REBUILD}"),
            ),
            _ if stored.end > own.end => {
                let detail = format!(
                    "the changelog {name} ends at offset {}, but had reached {}. {REBUILD}",
                    own.end, stored.end
                );
                loss("truncated", Some(stored.end), detail)
            }
            Some(FoldMark::Reset {
                from,
                has_lost_map: true,
                ..
            }) if self.committed != Some(from) => {
                let detail = format!(
                    "its offset was reset from {from}, which erased its hole map. The changelog {name} includes some later records, \
                     so resetting back would count those twice. {REBUILD}"
                );
                loss("reset", None, detail)
            }
            Some(FoldMark::Reset { from, .. }) if self.committed != Some(from) => {
                let detail = format!(
                    "its offset was reset, but the changelog {name} has the state at offset {from}. Reset it to {from} again"
                );
                loss("reset", None, detail)
            }
            _ => None,
        }
    }

    /// Returns a name that stays the same across restarts and releases, and differs from that of the next loss.
    fn name_of(&self, loss: &Loss, own: Option<FoldState>) -> String {
        let mut bytes = Vec::new();
        for fold in self.stored.into_iter().chain(own) {
            bytes.extend(fold.name.to_be_bytes());
            bytes.extend(fold.id.unwrap_or_default());
            bytes.extend(fold.losses.to_be_bytes());
            if let Some(FoldMark::Reset { nonce, .. }) = fold.mark {
                bytes.extend(nonce.to_be_bytes());
            }
        }
        if let Some(offset) = loss.at {
            bytes.extend(self.partition.partition.to_be_bytes());
            bytes.extend(offset.get().to_be_bytes());
        }
        format!("{}-{:08x}", loss.kind, fingerprint(&bytes))
    }
}

const REBUILD: &str = "To rebuild the state, fold again with a new stage name and a new changelog";

fn with_id(fold: FoldState) -> String {
    fold.id
        .and_then(TopicId::new)
        .map_or(String::new(), |id| format!(" (topic id {id})"))
}

impl Preparation {
    /// Checks a fold's changelog, which has this topic id and end offset, against the partition's commit.
    pub(crate) fn check_changelog(
        &self,
        name: &TopicPartition,
        id: Option<[u8; 16]>,
        end: i64,
    ) -> Result<Result<(), StopReason>, GroupError> {
        let Some(check) = &self.fold else {
            return Ok(Ok(()));
        };
        // A member's commit has a descriptor, or if it predates them at least the leader epoch of a record. Kafka's reset commits neither.
        let is_bare = check.stored.is_none() && !check.has_leader_epoch;
        let (mut has_entries, mut has_epochs) = (false, false);
        // An aborted transaction moves the end offset too.
        if end > 0 && (is_bare || check.stored.is_some_and(|it| it.mark.is_some())) {
            self.read(name, 0, |entry| {
                has_entries = true;
                has_epochs = entry.message.native().leader_epoch().is_some();
                ControlFlow::Break(())
            })?;
        }
        let reset_to = check.committed.filter(|_| is_bare && has_epochs);
        let state = FoldState {
            name: fingerprint(name.topic.as_bytes()),
            id,
            end: Offset::new(end).unwrap_or(Offset::ZERO),
            losses: 0,
            mark: None,
        };
        let decided = check.decide(Some(&Changelog {
            name,
            state,
            has_entries,
        }));
        let checked = |state| CheckedFold { state, reset_to };
        Ok(decided.map(|fold| _ = self.checked_fold.set(fold.map(checked))))
    }
}
