//! Riders, the application bytes stored with each hole map: each partition's rider, and when riders are refreshed.
//!
//! There are three cases, one for each [`RiderSource`]:
//! - With riders off, a partition whose previous owner stored a rider is committed with a marker, so that the next
//!   reader detects the loss.
//! - With a supplier, the code that executes the commit plan gets the rider from that callback.
//! - With a state, the core owns the rider's value. Completions update it, and a commit plan carries its value as of
//!   the plan's snapshot.
//!
//! Beside a gate's rider, the application's is a section of the stored rider.

use std::any::Any;
use std::time::Duration;

use keyway_offsets::Offset;
use keyway_rider::{Rider, Sections, StateCell, StateFault, Update};

use super::state_size::StateSize;
use crate::base::{
    CommitAnswer, Missing, Mutant, PlannedRider, RiderSource, Staged, Timestamp, mutated,
};
#[cfg(doc)]
use crate::core::Core;

/// The backoff before a failed supplier is called again for an idle partition. It doubles with each failure.
const MIN_SUPPLIER_BACKOFF: Duration = Duration::from_secs(1);
const MAX_SUPPLIER_BACKOFF: Duration = Duration::from_secs(60);

/// The rider of one assignment.
#[derive(Debug, Default)]
pub(crate) struct PartitionRider {
    /// True if the restored commit had the application's rider or its marker.
    had_rider: bool,
    rewrite: Rewrite,
    state: Option<StateCell>,
    /// The rider state that the transaction in flight will commit.
    staged: Option<StateCell>,
    /// `None` until the driver reports a size.
    state_size: Option<StateSize>,
    /// True if the loss of the state was reported.
    is_loss_reported: bool,
    pub(crate) final_commit: FinalRider,
    /// The number of commits in a row that have not stored a rider, beginning with a failure of the supplier.
    supplier_failures: u32,
}

/// Progress of a commit for an outdated section of the stored rider.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
enum Rewrite {
    #[default]
    NotRequired,
    Required,
    Planned,
}

/// Progress of the partition's final commit. That commit calls the rider supplier even without new completions, since
/// the rider may have changed.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) enum FinalRider {
    #[default]
    NotRequired,
    Required,
    Supplied,
}

impl PartitionRider {
    /// `is_shard` is true if a rider without sections is the gate's, and not the application's.
    pub(crate) fn restored(rider: &Rider, is_shard: bool, has_ledger: bool) -> Self {
        let mut restored = Self::default();
        match rider.bytes().and_then(Sections::decode) {
            Some(sections) => {
                restored.had_rider = sections.application != Rider::None;
                // A ledger that nobody keeps up to date would mislead its next reader.
                if sections.ledger.is_some() && !has_ledger {
                    restored.require_rewrite();
                }
            }
            None => restored.had_rider = *rider != Rider::None && !is_shard,
        }
        restored
    }

    pub(crate) fn require_rewrite(&mut self) {
        self.rewrite = Rewrite::Required;
    }

    pub(crate) fn cancel_rewrite(&mut self) {
        self.rewrite = Rewrite::NotRequired;
    }

    pub(crate) fn owes_rewrite(&self) -> bool {
        self.rewrite != Rewrite::NotRequired
    }

    pub(crate) fn attach(&mut self, state: StateCell) {
        self.state = Some(state);
    }

    pub(crate) fn state_size(&self) -> Option<&StateSize> {
        self.state_size.as_ref()
    }

    pub(crate) fn record_state_size(&mut self, bytes: usize) {
        self.state_size.get_or_insert_default().record(bytes);
    }

    pub(crate) fn require_final(&mut self) {
        if self.final_commit == FinalRider::NotRequired {
            self.final_commit = FinalRider::Required;
        }
    }

    /// Applies the response to a plan that included this partition.
    pub(crate) fn apply_response(&mut self, response: CommitAnswer) {
        let is_retried = matches!(response, CommitAnswer::Repeat | CommitAnswer::TooLarge);
        if self.final_commit == FinalRider::Required && !is_retried {
            self.final_commit = FinalRider::Supplied;
        }
        if let (Rewrite::Planned, CommitAnswer::Stored | CommitAnswer::Unchanged) =
            (self.rewrite, response)
        {
            self.rewrite = Rewrite::NotRequired;
        }
    }

    /// Records whether the supplier has failed for a plan, and the plan's response.
    pub(crate) fn record_supplier_result(&mut self, has_failed: bool, response: CommitAnswer) {
        let is_stored = matches!(response, CommitAnswer::Stored | CommitAnswer::Unchanged);
        self.supplier_failures = if has_failed || (self.supplier_failures > 0 && !is_stored) {
            self.supplier_failures.saturating_add(1)
        } else {
            0
        };
    }

    /// Returns the backoff before the next call of the supplier, if it has failed.
    pub(crate) fn supplier_backoff(&self) -> Option<Duration> {
        let factor = 2_u32.saturating_pow(self.supplier_failures.checked_sub(1)?);
        Some(MAX_SUPPLIER_BACKOFF.min(MIN_SUPPLIER_BACKOFF * factor))
    }

    /// Returns the rider for a commit plan that is made now.
    pub(crate) fn plan(&mut self, source: RiderSource) -> PlannedRider {
        if self.owes_rewrite() {
            self.rewrite = Rewrite::Planned;
        }
        match source {
            RiderSource::None if self.had_rider => PlannedRider::Marker(Missing::NoSupplier),
            RiderSource::None => PlannedRider::Nothing,
            RiderSource::Supplier { .. } => PlannedRider::Ask,
            RiderSource::State => {
                let state = self.staged.as_ref().or(self.state.as_ref());
                state.and_then(StateCell::snapshot).map_or(
                    PlannedRider::Marker(Missing::StateLost),
                    PlannedRider::State,
                )
            }
        }
    }

    /// Applies a record's update to the rider state. If the update fails, the state is lost; only the first such error
    /// of an assignment is returned.
    pub(crate) fn apply(&mut self, update: &Update) -> Result<(), StateFault> {
        if mutated(Mutant::UpdateForgotten) {
            return Ok(());
        }
        let applied = match &mut self.state {
            Some(state) => state.apply(update),
            None => Err(StateFault::Lost),
        };
        self.keep_first_error(applied)
    }

    /// Applies the context of a stored commit to the state that continues: that of its transaction, if it has one.
    pub(crate) fn on_commit(&mut self, context: &dyn Any) -> Result<(), StateFault> {
        let state = self.staged.as_mut().or(self.state.as_mut());
        let applied = state.map_or(Ok(()), |state| state.on_commit(context));
        self.keep_first_error(applied)
    }

    /// Returns the first error of an assignment, and suppresses later ones.
    fn keep_first_error(&mut self, applied: Result<(), StateFault>) -> Result<(), StateFault> {
        if applied.is_err() && std::mem::replace(&mut self.is_loss_reported, true) {
            return Ok(());
        }
        applied
    }

    /// Computes the rider state that a transaction commits: the last committed state, plus the updates of exactly the
    /// records in `covered`.
    ///
    /// # Errors
    /// The first record whose update could not be applied, and the cause. Returned at most once per assignment.
    pub(crate) fn begin_transaction<P>(
        &mut self,
        covered: &[Staged<P>],
    ) -> Result<(), (Offset, StateFault)> {
        let updates = covered
            .iter()
            .filter_map(|staged| Some((staged, staged.update()?)));
        let mut updates = updates.peekable();
        if updates.peek().is_none() || mutated(Mutant::UpdateForgotten) {
            return Ok(());
        }
        let mut state = self
            .state
            .as_ref()
            .map_or(StateCell::lost(), StateCell::fork);
        let applied = updates.try_for_each(|(staged, update)| {
            let applied = state.apply(update);
            applied.map_err(|fault| (staged.at.offset, fault))
        });
        self.staged = Some(state);
        applied.or_else(|(offset, fault)| {
            self.keep_first_error(Err(fault))
                .map_err(|fault| (offset, fault))
        })
    }

    /// Adopts the transaction's rider state if the transaction was committed, and otherwise drops that state.
    pub(crate) fn end_transaction(&mut self, is_stored: bool) {
        let staged = self.staged.take();
        if is_stored && staged.is_some() {
            self.state = staged;
        }
    }
}

/// The schedule on which the riders of idle partitions are refreshed.
#[derive(Debug)]
pub(crate) struct RiderRefresh {
    /// The refresh interval; `None` if riders are not refreshed.
    interval: Option<Duration>,
    due_at: Timestamp,
    /// When a failed supplier is next called again.
    retry_at: Timestamp,
}

impl RiderRefresh {
    pub(crate) fn new(source: RiderSource) -> Self {
        let interval = match source {
            RiderSource::Supplier { refresh } => refresh,
            RiderSource::None | RiderSource::State => None,
        };
        Self {
            interval,
            due_at: Timestamp::ZERO,
            retry_at: Timestamp::NEVER,
        }
    }

    /// Starts a new interval at `now`.
    pub(crate) fn restart(&mut self, now: Timestamp) {
        if let Some(interval) = self.interval {
            self.due_at = now.after(interval);
        }
    }

    /// Schedules a refresh for a failed supplier, unless one is due earlier.
    pub(crate) fn retry_after(&mut self, backoff: Option<Duration>, now: Timestamp) {
        if let Some(backoff) = backoff {
            self.retry_at = self.retry_at.min(now.after(backoff));
        }
    }

    pub(crate) fn deadline(&self) -> Timestamp {
        let periodic = self.interval.map_or(Timestamp::NEVER, |_| self.due_at);
        periodic.min(self.retry_at)
    }

    /// Returns true if a rider refresh is due, so that the commit being planned includes idle partitions. Under steady
    /// load a commit is always in flight, so the refresh has to join one instead of waiting for a gap.
    pub(crate) fn take_due_refresh(&mut self, now: Timestamp) -> bool {
        let is_due = now >= self.deadline();
        if is_due {
            self.retry_at = Timestamp::NEVER;
            self.restart(now);
        }
        is_due
    }
}
