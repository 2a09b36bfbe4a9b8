//! Keyway's sans-IO state machine. It decides which record runs when, and what each commit contains. It has no I/O,
//! clock, randomness or threads: the engine provides these, as does the simulator that tests it.
//!
//! **This crate is internal**: its names may change in any release. Applications use `keyway`, which re-exports the few
//! that they need.
//!
//! A *driver* builds one [`Core`] from a [`Config`], which has all its settings. It calls its methods for each event, and
//! then executes what [`Core::next_action`] returns, until that is `None`. Most actions end in another event:
//!
//! ```text
//!            event                 +------+        next_action
//!   driver ----------------------> | Core | ----------------------> driver
//!     assigned, records,           +------+   Dispatch, Send, Commit,
//!     reported, tick, ...                     Pause, Stop, ...
//! ```
//!
//! # From fetch to commit
//!
//! | event | in `src/core/` | what happens to a plain record | action |
//! |---|---|---|---|
//! | `records` | `arrival.rs` | it enters its partition's tracker, then its lane (under load, by way of the backlog), and starts when a worker has capacity | `Dispatch` |
//! | `reported` | `completion.rs` | the tracker marks it complete, and the records that are now ready start | `Dispatch` |
//! | `tick`, or a later event | `commits.rs` | once the commit interval has passed, a plan takes the tracker's base and hole map | `Commit` |
//! | `commit_finished` | `commits.rs` | it is committed, or else it is part of the next plan | |
//!
//! A record with outputs completes at `outputs_written` instead (`Send`, `writes.rs`). With transactions it is staged
//! until `transaction_ended` (`Transact`, `transactions.rs`).
//!
//! A new kind of action is a variant of [`Action`] in `src/base/action.rs`, with a large payload in a `Box`. The step
//! that decides on it pushes it to the core's queue `actions`. If time triggers it, `tick` calls that step, and
//! `next_deadline` includes its deadline. The compiler then lists the drivers that must execute it; the engine's is
//! `member/actions.rs`.
//!
//! The crate also has the structures that the engine's threads share: [`WorkQueue`] between the poll thread and a
//! pinned worker, [`ReadyQueue`] for the workers of a pool, and [`Leases`], which let a worker check that a partition is
//! still assigned to this member.
//!
//! # Terms
//!
//! | term | meaning |
//! |---|---|
//! | member | this process's consumer in the group |
//! | slot | a partition's index in the member's tables |
//! | epoch | one assignment of a partition; not Kafka's leader epoch |
//! | lane | a queue of records that run sequentially, usually those of one key |
//! | backlog | a partition's fetched records that are not in their lanes yet |
//! | route | a handler with its workers. Each *pinned* worker has its own queue; those of a *pool* share one |
//! | merge | runs the records of several topics in timestamp order |
//! | tracker | which offsets of a partition were received, and which are complete |
//! | base | the offset to commit: every record below it is complete |
//! | hole map | which records above the base are complete; stored in the commit's offset metadata |
//! | rider | application bytes stored with the hole map |
//! | plan | the offsets, hole maps and riders of one commit |
//! | staged | finished, and waiting for its transaction |
//! | pipeline | the finished records of a lane that wait for acknowledgements while the lane continues |
//! | deferred key | a key whose waiting records stay in the log, with its own committed offset |
//! | tenant | a failure domain whose keys share a fixed number of lanes |
//! | ledger | the crashes and failed attempts of a partition; a section of its rider |
//! | wave | in a crash loop, records that start together once the ledger lists them |
//! | gate | holds a record until its causes are done; open without causal delivery |
//! | cause | with causal delivery, a record that another record must wait for |

mod base;
mod core;
mod parts;
mod resilience;
mod shared;
mod state;
mod steps;

#[cfg(feature = "mutants")]
pub use base::mutate;
pub use base::{
    Action, Adaptive, Admission, Arrival, BatchConfig, BatchLimit, BufferConfig, Carried,
    CircuitPolicy, CircuitState, CommitAnswer, CommitConfig, CommitFinished, CommitPlan,
    CommitReason, Counters, CrashEvent, CrashLoop, DeadLetter, DeferredStatus, Epoch, Exhausted,
    FailureCause, Filter, Gate, IsComplete, KeepAlive, KeyDeferral, LaneId, LaneIndex, LetterBound,
    LimitReason, MergePlace, MergeSettings, Missing, Mutant, OpenGate, OverloadHooks,
    OverloadPolicy, PartitionAnswer, PartitionPlan, PartitionSlot, PartitionStatus, PlanId,
    PlannedRider, Pushback, Restored, RetryPolicy, RiderSource, RouteId, RouteSettings,
    RouteStatus, SLOW_ATTEMPT, Sending, Shape, Speed, Staged, Status, StopCause, Symptom, Task,
    TaskRef, TaskResult, TenantFn, TenantHealth, TenantStatus, Timestamp, Transaction,
    TransactionEnd, Verdict, WaitReason, Waits, Work, WorkerIndex, WorkerReport, mutated,
};
pub use core::{Config, Core, LedgerSetup, Pipelining, check_invariants};
pub use parts::catch_up::CatchUp;
pub use parts::flow_control::rate_limit::{RateLimitDecision, RateLimitPolicy, RateLimitScope};
pub use parts::ordering::{LaneNames, Ordering};
pub use parts::stats::histogram::Durations;
pub use parts::stats::{AttemptError, ErrorKind, PartitionStats, PayloadAccessors};
pub use resilience::MAX_TENANTS_IN_TROUBLE;
pub use shared::leases::{Leases, MAX_SLOTS};
pub use shared::ready_queue::{Next, Prefetch, QueueWorker, ReadyQueue, Staffing, TimedResult};
pub use shared::running::{Running, RunningCall};
pub use shared::work_queue::{Item, WorkQueue};
pub use state::partition::sequence::UpstreamBarrier;
pub use state::route::merge::MAX_MERGE_WAIT;
pub use steps::commits::CommitMark;
pub use steps::deferral::KeyHashFn;
pub use steps::deferral::reads::DeletedRecords;
pub use steps::failures::intervention::GivenUp;
pub use steps::lane_scan::LaneScan;
pub use steps::lane_snapshot::{FailingLane, LaneSnapshot, LongLane, NextAttempt, PartitionSurvey};
