//! Builds a commit plan: selects its partitions and takes a snapshot of each.
//!
//! ```text
//!   is a commit allowed now? -> where does the transaction end? -> snapshot each included partition -> action
//! ```

use keyway_offsets::Progress;
use keyway_rider::most_bytes;

use super::CommitHandler;
use super::bound::TransactionBound;
use crate::base::{
    Action, CommitPlan, CommitReason, Gate, Mutant, PartitionPlan, PartitionSlot, PlanId,
    StageOrder, Staged, StopCause, Timestamp, Transaction, mutated,
};
use crate::parts::commits::map_budget::HoleMapBudget;
use crate::parts::commits::overflow::OverflowWatch;
use crate::parts::staged_records::StagedSelection;

/// The parameters of a commit plan.
struct PlanRequest<'s> {
    reason: CommitReason,
    /// The partitions to commit; `None` for all.
    slots: Option<&'s [PartitionSlot]>,
    /// True if this commit also includes partitions without new completions, since their riders may have changed.
    refreshes_riders: bool,
}

/// Whether a partition is included in a plan.
enum Inclusion {
    Included {
        /// True if everything except the rider is already committed.
        rider_only: bool,
    },
    /// The partition has something to commit, but is left for a later commit.
    Postponed,
    /// The partition has nothing to commit.
    Unneeded,
}

/// A commit plan whose snapshots are taken, ready for [`CommitHandler::send_plan`].
pub(crate) struct PlanDraft<P> {
    reason: CommitReason,
    partitions: Vec<PartitionPlan>,
    staged: Vec<Vec<Staged<P>>>,
    /// True if the transaction leaves out staged records for a reason other than its byte limit, such as a full hole
    /// map. Those records may have to be rolled back.
    pub(crate) is_blocked_by_map: bool,
}

impl<P> PlanDraft<P> {
    pub(crate) fn includes(&self, slot: PartitionSlot) -> bool {
        self.partitions.iter().any(|part| part.slot == slot)
    }
}

impl<P, G: Gate<P>> CommitHandler<'_, P, G> {
    /// Returns the latest end of a commit backoff among the partitions with something to commit, or `None` if none is
    /// backing off. A consistent cut includes all of them, so it has to wait until then.
    fn consistent_cut_backoff_until(&self, now: Timestamp) -> Option<Timestamp> {
        let waits = self.slots().filter(|slot| self.needs_commit(*slot));
        let waits = waits.map(|slot| self.partitions[slot.index()].committed.not_before());
        waits.filter(|until| *until > now).max()
    }

    /// Returns when a commit is next possible while all dirty partitions are backing off.
    pub(crate) fn next_retry_at(&self, now: Timestamp) -> Option<Timestamp> {
        if self.gate.keeps_cut() {
            return self.consistent_cut_backoff_until(now);
        }
        let dirty = self.slots().filter(|slot| self.needs_commit(*slot));
        dirty
            .map(|slot| self.partitions[slot.index()].committed.not_before())
            .min()
    }

    /// Takes the snapshots for a commit of `slots`, or of all partitions. Returns `None` if no commit is allowed now.
    pub(crate) fn draft(
        &mut self,
        reason: CommitReason,
        slots: Option<&[PartitionSlot]>,
        refreshes_riders: bool,
        now: Timestamp,
    ) -> Option<PlanDraft<P>> {
        let keeps_cut = self.gate.keeps_cut() && !mutated(Mutant::SplitCut);
        if keeps_cut && self.consistent_cut_backoff_until(now).is_some() {
            self.commits.mark_changed();
            return None;
        }
        if self.commits.has_ended || !self.gate.riders_fit(most_bytes(self.commits.limits())) {
            return None;
        }
        let request = PlanRequest {
            reason,
            // A consistent cut must include the earlier completions of every partition, so `slots` is ignored.
            slots: if keeps_cut { None } else { slots },
            refreshes_riders,
        };
        let mut bounds = TransactionBound {
            staging: self.staging,
            partitions: self.partitions,
            commits: self.commits,
            gate: self.gate,
        };
        let size_bound = bounds.size_bound(request.slots, now);
        let bound = if self.config.transactional && keeps_cut {
            bounds.causal_bound(size_bound)
        } else {
            size_bound
        };
        let (mut covers, mut left_dirty) = (Vec::new(), false);
        for slot in self.slots() {
            match self.inclusion_of(slot, &request, now) {
                Inclusion::Included { rider_only } => {
                    covers.push((slot, rider_only, self.select_for_commit(slot, bound, now)));
                }
                Inclusion::Postponed => left_dirty = true,
                Inclusion::Unneeded => {}
            }
        }
        // Without transactions, a consistent cut can't leave out any completion. So it waits for a partition whose hole map
        // leaves no space for its rider state.
        let mut overflowing = covers
            .iter()
            .filter(|(.., cover)| cover.is_none())
            .peekable();
        if keeps_cut && !self.config.transactional && overflowing.peek().is_some() {
            if reason == CommitReason::Periodic {
                overflowing.for_each(|(slot, ..)| self.check_overflow(*slot, now));
            }
            self.commits.mark_changed();
            return None;
        }
        let (mut partitions, mut staged, mut stays_staged) = (Vec::new(), Vec::new(), false);
        for (slot, rider_only, cover) in covers {
            match &cover {
                Some(cover) if self.config.transactional && cover.staged.is_empty() => {}
                Some(_) => self.partitions[slot.index()].overflow = OverflowWatch::default(),
                None if rider_only && self.drop_state_rewrite(slot) => {}
                None if reason == CommitReason::Periodic => self.check_overflow(slot, now),
                None => {}
            }
            stays_staged |= !self.partitions[slot.index()].committed.covers_all_staged();
            let Some(StagedSelection {
                progress,
                staged: own,
                ..
            }) = cover
            else {
                left_dirty = true;
                continue;
            };
            partitions.push(self.plan_partition(slot, progress, &own, rider_only, now));
            staged.push(own);
        }
        self.commits.set_has_changes(left_dirty);
        // Records left staged only because of the size limit go with a later transaction and need no rollback.
        let is_cut_empty = bound < size_bound && staged.iter().all(Vec::is_empty);
        let is_blocked_by_map = stays_staged
            && (size_bound == StageOrder::END || partitions.is_empty() || is_cut_empty);
        Some(PlanDraft {
            reason,
            partitions,
            staged,
            is_blocked_by_map,
        })
    }

    /// Drops the rewrite of a rider state that has no space beside the restored map. Without progress, the stored commit is
    /// still accurate. Returns false if the partition has no state.
    fn drop_state_rewrite(&mut self, slot: PartitionSlot) -> bool {
        let rider = &mut self.partitions[slot.index()].rider;
        let has_state = rider.state_size().is_some();
        if has_state {
            rider.cancel_rewrite();
            self.commits.clear_pending_commit(slot);
        }
        has_state
    }

    fn map_budget(&self, slot: PartitionSlot) -> HoleMapBudget {
        let state = self.partitions[slot.index()].rider.state_size();
        HoleMapBudget::new(self.commits, self.gate.rider_chars(slot), state)
    }

    /// Decides whether a commit plan made now includes this partition.
    fn inclusion_of(
        &self,
        slot: PartitionSlot,
        request: &PlanRequest<'_>,
        now: Timestamp,
    ) -> Inclusion {
        let partition = &self.partitions[slot.index()];
        let rider_only = !partition.is_dirty();
        let owes_rider = self.owes_rider(slot);
        if rider_only
            && !owes_rider
            && !(request.refreshes_riders && partition.wants_rider_refresh(self.rider_source))
        {
            return Inclusion::Unneeded;
        }
        if !rider_only && request.reason == CommitReason::Refresh {
            // The partition's next regular commit will include the rider.
            return Inclusion::Postponed;
        }
        let is_left_out = request.slots.is_some_and(|slots| !slots.contains(&slot));
        match is_left_out || partition.committed.not_before() > now {
            false => Inclusion::Included { rider_only },
            true if !rider_only || owes_rider => Inclusion::Postponed,
            true => Inclusion::Unneeded,
        }
    }

    /// Selects what a commit includes of one partition: its hole map, and its records staged before `bound`. Returns
    /// `None` if the map does not fit: the partition then waits for more completions.
    fn select_for_commit(
        &mut self,
        slot: PartitionSlot,
        bound: StageOrder,
        now: Timestamp,
    ) -> Option<StagedSelection<P>> {
        let budget = self.map_budget(slot);
        let partition = &mut self.partitions[slot.index()];
        let cover = if self.config.transactional {
            let finished = (&partition.tracker, &partition.deferred);
            let staged = &mut partition.staged_records;
            // The record that would shorten the map may wait for the ledger.
            let is_awaited = partition.ledger.is_awaited();
            staged
                .select_for_commit(finished, &budget, bound)
                .or_else(|| is_awaited.then(|| staged.select_none(finished, &budget))?)
        } else {
            // Without a rider state, a map that is too long is omitted, which only repeats work.
            let progress = partition.progress();
            let fits = partition.rider.state_size().is_none() || budget.fits(&progress);
            fits.then(|| StagedSelection {
                progress,
                staged: Vec::new(),
                includes_all_staged: true,
            })
        };
        // Once writes are disabled, the remaining staged records can never be committed.
        let writes_disabled = self.staging.writes_disabled();
        let cover = cover.filter(|cover| {
            !writes_disabled || cover.includes_all_staged || !cover.staged.is_empty()
        });
        let covers_all_staged = cover.as_ref().map(|cover| cover.includes_all_staged);
        let retry_at = now.after(self.config.backoff);
        partition
            .committed
            .record_coverage(covers_all_staged, retry_at);
        cover
    }

    /// Gives up on a partition that commits nothing, if waiting or running its records again has not helped.
    fn check_overflow(&mut self, slot: PartitionSlot, now: Timestamp) {
        let budget = self.map_budget(slot);
        let partition = &mut self.partitions[slot.index()];
        let finished = (&partition.tracker, &partition.deferred);
        let chars = if self.config.transactional {
            partition
                .staged_records
                .overflowing_chars(finished, &budget)
        } else {
            // A plain commit can wait for its holes at no cost to others, unless they share its consistent cut.
            self.gate
                .keeps_cut()
                .then(|| budget.chars(&partition.progress()))
        };
        let is_active = partition.in_flight > 0 || partition.paused_by_user;
        let version = partition.version();
        let gives_up = partition
            .overflow
            .record_plan(chars.is_some(), is_active, version, now);
        if gives_up && let Some(chars) = chars {
            let limit = self.commits.limits().cap_chars;
            self.actions
                .push_back(Action::Stop(StopCause::CommitTooLarge {
                    slot,
                    chars,
                    limit,
                }));
        }
    }

    /// Builds one partition's part of the commit plan, and marks the partition's commit as in flight.
    fn plan_partition(
        &mut self,
        slot: PartitionSlot,
        mut progress: Progress,
        staged: &[Staged<P>],
        rider_only: bool,
        now: Timestamp,
    ) -> PartitionPlan {
        let partition = &mut self.partitions[slot.index()];
        if let Err((offset, fault)) = partition.rider.begin_transaction(staged) {
            self.actions
                .push_back(Action::StateLost(slot, offset, fault));
        }
        // The version is read together with the snapshot, so that offset, hole map and version are consistent.
        if mutated(Mutant::BaseFromLater)
            && let Some(hole) = progress.map().holes().first()
        {
            progress = progress.clip_below(hole.last.next());
        }
        let (version, committed) = (partition.version(), progress.committed());
        partition.committed.begin_plan(version, committed, now);
        PartitionPlan {
            slot,
            epoch: partition.epoch,
            progress,
            leader_epoch: partition.leader_epochs.newest(),
            rider: partition.rider.plan(self.rider_source),
            shard: self.gate.rider(slot),
            ledger: self
                .has_ledgers
                .then(|| partition.plan_ledger(committed))
                .flatten(),
            rider_only,
        }
    }

    /// Emits the action for a plan and returns its id, or `None` if the plan is empty.
    pub(crate) fn send_plan(&mut self, draft: PlanDraft<P>, now: Timestamp) -> Option<PlanId> {
        let PlanDraft {
            reason,
            partitions,
            staged,
            ..
        } = draft;
        if partitions.is_empty() {
            return None;
        }
        let slots = partitions.iter().map(|part| part.slot);
        let id = self.commits.begin(slots);
        self.commits.mark_commits_pending(now);
        self.counters.plans += 1;
        let plan = CommitPlan {
            id,
            reason,
            limits: *self.commits.limits(),
            format: self.commits.format(),
            partitions,
        };
        self.actions.push_back(if self.config.transactional {
            Action::Transact(Box::new(Transaction { plan, staged }))
        } else {
            Action::Commit(Box::new(plan))
        });
        Some(id)
    }
}
