//! Keyway's sans-IO state machine. It decides which record runs when, and what each commit contains. It has no I/O,
//! clock, randomness or threads: the engine provides these, as does the simulator that tests it.
//!
//! ```text
//!                 events                                 commands
//!   assigned, records, completed, ...  --> Core<P> -->  Dispatch, Commit, Pause, ...
//!                                            |
//!        partition: Tracker, commit state, map pressure      (keyway-offsets)
//!                   the rider stored with the hole map       (keyway-rider)
//!        lanes:     records that run one after another
//!        routes:    workers and their capacity
//! ```
//!
//! The crate also has the structures that the engine's threads share: [`WorkQueue`] between the poll thread and a
//! pinned worker, a ready queue for the workers of a pool, and [`Leases`], which let a worker check that a partition is still assigned to this member.
//!
//! # Terms
//!
//! | term | meaning |
//! |---|---|
//! | member | this process's consumer in the group |
//! | slot | a partition's index in the member's tables |
//! | lane | a queue of records that run sequentially, usually those of one key |
//! | route | a handler with its workers |
//! | base | the offset to commit: every record below it is complete |
//! | hole map | which records above the base are complete; stored in the commit's offset metadata |
//! | rider | application bytes stored with the hole map |
//! | plan | the offsets, hole maps and riders of one commit |
//! | staged | finished, and waiting for its transaction |
//! | deferred key | a key whose backlog stays in the log, with its own committed offset |
//! | cause | with causal delivery, a record that another record must wait for |

mod back_pressure;
mod command;
mod commits;

mod config;
mod core;
mod deferral;
mod failures;
mod gate;
mod ids;

mod membership;
mod mutant;
mod overload;
mod partition;
mod scheduling;
mod shared;
mod stats;
mod status;
mod transactions;
mod work;
mod writes;

pub use command::{
    Arrival, Command, CommitAnswer, CommitFinished, CommitPlan, CommitReason, PartitionAnswer,
    PartitionPlan, Restored, StopCause,
};
#[doc(hidden)]
pub use commits::CommitOverflow;
pub use commits::rider::{Missing, PlannedRider, RiderSource};
pub use commits::{CommitMark, KeepAlive};
pub use config::{BatchConfig, BufferConfig, CommitConfig, CoreConfig, RouteConfig, Shape};
pub use core::Core;
#[doc(hidden)]
pub use core::{KeyIsolation, OverloadControl};
pub use deferral::keys::DeferredStatus;
#[doc(hidden)]
pub use deferral::{DeletedRecords, KeyHashFn, catch_up::CatchUp};
pub use failures::circuit::{CircuitPolicy, CircuitState, LetterBound};
pub use failures::dead_letter::{DeadLetter, LETTER_RETRY};
pub use failures::intervention::GivenUp;
pub use failures::retry::{Exhausted, RetryPolicy};
pub use gate::{Admission, Gate, OpenGate};
pub use ids::{Epoch, LaneId, LaneIndex, PartitionSlot, PlanId, RouteId, Timestamp, WorkerIndex};
#[cfg(feature = "mutants")]
pub use mutant::mutate;
#[doc(hidden)]
pub use mutant::{Mutant, mutated};
pub use overload::{Adaptive, LimitReason};
#[doc(hidden)]
pub use overload::{OverloadHooks, OverloadPolicy, Pushback};
pub use scheduling::ordering::{LaneNames, Ordering};
pub use scheduling::picker::merge::{MAX_MERGE_WAIT, MergePlace, UpstreamBarrier};
pub use scheduling::rate_limit::{Pace, Turn, Whose};
pub use shared::leases::{Leases, MAX_SLOTS};
#[doc(hidden)]
pub use shared::ready_queue::{Next, Prefetch, QueueWorker, ReadyQueue, Staffing, TimedResult};
pub use shared::running::{Running, RunningCall};
pub use shared::work_queue::{Item, WorkQueue};
pub use stats::{
    AttemptError, Durations, ErrorKind, FailingLane, Lens, LongLane, NextAttempt, PartitionSurvey,
    Survey, Tally,
};
pub use status::{Counters, PartitionStatus, RouteStatus, Status};
pub use transactions::{Carried, Staged, Transaction};
pub use work::{Finished, Report, SLOW_ATTEMPT, Task, TaskRef, Verdict, Work};
pub use writes::outputs::{Sending, Sent};
