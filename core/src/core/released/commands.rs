//! The released channels for commands. [`Action`] replaces them.

use keyway_offsets::Offset;
use keyway_rider::StateFault;

use super::super::{Core, invariants};
use crate::base::{
    Action, CircuitState, CommitPlan, DeadLetter, Gate, KeepAlive, LaneIndex, PartitionSlot,
    RouteId, Sending, StopCause, TaskRef, Transaction, Work, WorkerIndex,
};

/// A command from the core. Execute commands in the order in which they are returned.
///
/// Match on every variant without a wildcard, so that an unhandled command is a compile error.
#[derive(Debug)]
pub enum Command<P> {
    /// Dispatch work to a route's worker, or to its pool.
    Dispatch {
        /// The route.
        route: RouteId,
        /// The worker, for a route whose lanes are pinned.
        worker: Option<WorkerIndex>,
        /// The records.
        work: Work<P>,
    },
    /// Let the worker run a lane again, after it stopped running that lane because of a failure.
    Reopen {
        /// The route.
        route: RouteId,
        /// The worker.
        worker: WorkerIndex,
        /// The lane.
        lane: LaneIndex,
    },
    /// Take back this worker's unstarted records, and pass them to [`Core::taken_back`](crate::Core::taken_back).
    TakeBack {
        /// The route.
        route: RouteId,
        /// The worker.
        worker: WorkerIndex,
    },
    /// This worker is idle and gets no more records: its thread may exit.
    Retire {
        /// The route.
        route: RouteId,
        /// The worker.
        worker: WorkerIndex,
    },
    /// Commit the offsets in this plan. Start no other commit until the core has the response.
    Commit(CommitPlan),
    /// Commit this plan in a transaction together with its records' outputs, and respond with
    /// [`Core::transaction_finished`](crate::Core::transaction_finished). Commit nothing else until then.
    Transact(Transaction<P>),
    /// Stop fetching a partition.
    Pause(PartitionSlot),
    /// Resume fetching a partition.
    Resume(PartitionSlot),
    /// Report that the state update of the record at `offset` could not be applied. From then on, the partition's
    /// commits carry no state. Emitted at most once per assignment.
    StateLost {
        /// The partition.
        slot: PartitionSlot,
        /// The offset of the record.
        offset: Offset,
        /// The error.
        fault: StateFault,
    },
    /// Report that this record's last attempt has failed and that it is skipped. Emitted before any commit that covers
    /// it. Also for a record that is shed without a call; its `attempt` is 0.
    #[doc(alias = "skipped")]
    PassedOver {
        /// The record.
        at: TaskRef,
        /// The payload for the report.
        payload: P,
    },
    /// Report that this record's last attempt has failed and that it is on hold: its lane is blocked until the
    /// assignment ends.
    OnHold {
        /// The record; `attempt` is the number of attempts made.
        at: TaskRef,
        /// True if the record should have become a dead letter, but its route has no dead-letter topic.
        without_topic: bool,
    },
    /// Report that a route's circuit breaker changed state.
    Circuit {
        /// The route.
        route: RouteId,
        /// The new state.
        state: CircuitState,
    },
    /// Produce the outputs in this record's payload. Within a lane, one record's outputs are in flight at a time.
    /// Respond with [`Core::outputs_acknowledged`](crate::Core::outputs_acknowledged),
    /// [`Core::outputs_failed`](crate::Core::outputs_failed) or
    /// [`Core::outputs_not_sent`](crate::Core::outputs_not_sent).
    Send(Sending<P>),
    /// Write this record to its route's dead-letter topic, and respond with
    /// [`Core::dead_letter_written`](crate::Core::dead_letter_written) or
    /// [`Core::dead_letter_failed`](crate::Core::dead_letter_failed).
    WriteDeadLetter(DeadLetter<P>),
    /// Stop the member.
    Stop(StopCause),
}

impl<P, G: Gate<P>> Core<P, G> {
    /// Returns the next command. Execute commands in this order.
    #[rustfmt::skip]
    pub fn next_command(&mut self) -> Option<Command<P>> {
        let Some(action) = self.actions.pop_front() else {
            invariants::debug_check(self);
            return None;
        };
        Some(match action {
            Action::Dispatch(route, worker, work) => Command::Dispatch { route, worker, work },
            Action::Reopen(route, worker, lane) => Command::Reopen { route, worker, lane },
            Action::TakeBack(route, worker) => Command::TakeBack { route, worker },
            Action::Retire(route, worker) => Command::Retire { route, worker },
            Action::Commit(plan) => Command::Commit(plan.commit),
            Action::Transact(plan, staged) => Command::Transact(Transaction { plan: plan.commit, staged }),
            Action::Send(sending) => Command::Send(sending),
            Action::WriteDeadLetter(letter) => Command::WriteDeadLetter(letter),
            Action::Pause(slot) => Command::Pause(slot),
            Action::Resume(slot) => Command::Resume(slot),
            Action::StateLost(slot, offset, fault) => Command::StateLost { slot, offset, fault },
            Action::Skipped(at, payload) => Command::PassedOver { at, payload },
            Action::OnHold { at, without_topic } => Command::OnHold { at, without_topic },
            Action::Circuit(route, state) => Command::Circuit { route, state },
            Action::Stop(cause) => Command::Stop(cause),
            // `Command` can't gain variants, so released programs don't get what it lacks.
            _ => return self.next_command(),
        })
    }

    /// Returns the keep-alive to send, if one was planned.
    pub fn next_keep_alive(&mut self) -> Option<KeepAlive> {
        self.keep_alives.take_planned()
    }
}

// Each dispatch moves one through the queue.
const _: () = assert!(size_of::<Action<usize>>() <= size_of::<Command<usize>>());
