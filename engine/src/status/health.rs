//! Liveness, readiness and stuck handlers, for health probes.
//!
//! The member loop publishes this, and any thread reads it without blocking. If the loop stalls, the engine is reported
//! as not alive.

pub(crate) mod unreadable;

use std::fmt;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use keyway_core::Timestamp;

use crate::base::clock::Clock;
use crate::kafka::{ClientError, TopicPartition};

/// Maximum duration of one loop iteration, beyond which the member thread counts as stalled. It sleeps for at most 100
/// ms, and leaving the group at shutdown takes up to 6 s.
pub(crate) const LIVENESS_TIMEOUT: Duration = Duration::from_secs(10);

/// The health of an engine, for the supervisor of its process.
#[derive(Clone, Debug, PartialEq)]
#[non_exhaustive]
pub struct Health {
    /// If false, restart the process. Either the engine has ended, or its loop has not iterated for 10 s and the other
    /// fields date from the last iteration, or it has logged a fault that only a restart fixes, such as a renewed
    /// certificate or CA.
    #[doc(alias = "liveness")]
    pub alive: bool,
    /// Time since the member loop began its last iteration.
    #[doc(alias = "last_iteration")]
    pub last_turn: Duration,
    /// The reasons why the engine is not ready; empty if it is ready. See [`Health::is_ready`].
    pub not_ready: Vec<NotReady>,
    /// Calls of handlers that have lasted longer than [`Route::stuck_after`](crate::Route::stuck_after), the longest
    /// first; at most 100 of them. An engine with stuck calls is alive and ready.
    pub stuck: Vec<Stuck>,
    /// Stuck calls that have no replacement, because [`Route::replace_stuck`](crate::Route::replace_stuck) is used up.
    /// The effective concurrency is lower by this number.
    pub unreplaced: usize,
    pub(crate) restart: Option<RestartReason>,
}

/// Why an engine whose loop runs is not alive.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub(crate) enum RestartReason {
    #[error(
        "connections to the brokers fail, and the file of a TLS certificate, key or CA has changed: restart the process to load it"
    )]
    RenewedCertificate,
    #[error(
        "too many Kafka producers are hung in librdkafka, so no new one is created: restart the process"
    )]
    HungProducers,
}

/// A handler call that has been running for too long.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Stuck {
    /// The record's partition; for a batch, that of its first record.
    pub partition: TopicPartition,
    /// The record's offset; for a batch, that of its first record.
    pub offset: i64,
    /// How long the call has been running.
    pub lasting: Duration,
    /// The number of the worker, for handlers on threads: the thread is called `keyway-worker-` and this number.
    pub worker: Option<u32>,
}

impl fmt::Display for Stuck {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (partition, offset) = (&self.partition, self.offset);
        write!(f, "{partition}, offset {offset}, for {:.1?}", self.lasting)?;
        match self.worker {
            Some(worker) => write!(f, " on keyway-worker-{worker}"),
            None => Ok(()),
        }
    }
}

impl Default for Health {
    /// The health of an engine that has just started.
    fn default() -> Self {
        Self {
            alive: true,
            restart: None,
            last_turn: Duration::ZERO,
            not_ready: vec![NotReady::Unassigned],
            stuck: Vec::new(),
            unreplaced: 0,
        }
    }
}

impl Health {
    /// Returns true if the engine is alive, no rebalance is pending, all assigned partitions are restored and prepared,
    /// no access is denied, and the engine is not stopping.
    #[doc(alias = "readiness")]
    pub fn is_ready(&self) -> bool {
        self.alive && self.not_ready.is_empty()
    }
}

/// A reason for not being ready.
#[derive(Clone, Debug, PartialEq)]
#[non_exhaustive]
pub enum NotReady {
    /// The member has no assignment yet, or all its partitions were revoked and the rebalance has not finished. A
    /// member with an empty assignment in a stable group is ready.
    Unassigned,
    /// The committed offsets of these partitions are not known yet, so none of their records starts.
    Restoring {
        /// The affected partitions. Empty while the member fetches topic metadata before it joins the group.
        partitions: Vec<TopicPartition>,
        /// The longest time that any of the partitions has waited.
        lasting: Duration,
        /// The error of the latest offset request for one of the partitions, if it failed.
        error: Option<ClientError>,
    },
    /// Access is denied until an operator changes ACLs, credentials or topics.
    Denied {
        /// What was denied, with librdkafka's message.
        error: ClientError,
        /// How long access has been denied.
        lasting: Duration,
    },
    /// A partition is stalled because its next records can't be read. None of them is skipped, the other partitions
    /// continue, and the fetch is retried every few seconds.
    Unreadable {
        /// The stalled partition.
        partition: TopicPartition,
        /// The first offset that was not delivered.
        offset: i64,
        /// librdkafka's error.
        error: ClientError,
        /// What the operator should do, in one or two sentences.
        remedy: &'static str,
        /// How long the partition has been stalled.
        lasting: Duration,
    },
    /// Commits of these partitions are rejected until an operator changes ACLs or topics. Their records run for as long
    /// as the [lease](crate::Builder::lease) lasts, and those since the last commit would run again after a crash.
    CommitDenied {
        /// The partitions whose commits are rejected.
        partitions: Vec<TopicPartition>,
    },
    /// Commits of these partitions have been due for more than 30 s, and none was stored, whatever the reason. Their
    /// records run for as long as the lease lasts, and those since the last commit would run again after a crash.
    CommitOverdue {
        /// The partitions whose commits are overdue.
        partitions: Vec<TopicPartition>,
        /// How long the oldest pending commit has been due.
        lasting: Duration,
        /// The error of that partition's latest commit, if the broker responded.
        error: Option<ClientError>,
    },
    /// No broker can be reached.
    BrokersDown {
        /// How long the brokers have been unreachable.
        lasting: Duration,
    },
    /// The circuit breakers of these routes are open, so none of their records starts: too many attempts failed, or too
    /// many records became dead letters.
    CircuitOpen {
        /// The topics of the routes; `None` is the default route.
        routes: Vec<Option<String>>,
    },
    /// The engine is stopping.
    Stopping,
    /// The engine has ended; [`Engine::ended`](crate::Engine::ended) tells how.
    Ended,
    /// The application's [`prepare`](crate::Builder::prepare) hook is still running for these partitions, so none of
    /// their records starts.
    #[non_exhaustive]
    Preparing {
        /// The partitions that are being prepared.
        partitions: Vec<TopicPartition>,
        /// The longest time that any of the partitions has waited.
        lasting: Duration,
        /// The completed work, in the application's unit.
        done: u64,
        /// The total work, as far as it is known.
        total: u64,
    },
    /// The group coordinator has not confirmed this member for the length of its [lease](crate::Builder::lease). Another
    /// member may have its partitions, so no record starts until a commit succeeds.
    #[non_exhaustive]
    LeaseExpired {
        /// The time since the expiry.
        lasting: Duration,
        /// The error of a recent commit, if there was one.
        error: Option<ClientError>,
    },
}

impl NotReady {
    /// The names of all reasons. Each has its own gauge.
    pub(crate) const NAMES: [&'static str; 12] = [
        "unassigned",
        "restoring",
        "denied",
        "unreadable",
        "commit_denied",
        "commit_overdue",
        "brokers_down",
        "circuit_open",
        "stopping",
        "ended",
        "preparing",
        "lease_expired",
    ];

    /// Returns one word for the reason: the label of the metric `keyway_not_ready`.
    pub fn name(&self) -> &'static str {
        Self::NAMES[self.index()]
    }

    /// Returns the anchor in `docs/runbook.md` that says what to do.
    pub fn runbook(&self) -> &'static str {
        use crate::base::runbook::*;
        [
            UNASSIGNED,
            RESTORING,
            DENIED,
            UNREADABLE,
            COMMIT_DENIED,
            COMMIT_OVERDUE,
            BROKERS_DOWN,
            CIRCUIT_OPEN,
            STOPPING,
            ENDED,
            PREPARING,
            LEASE_EXPIRED,
        ][self.index()]
    }

    fn index(&self) -> usize {
        match self {
            Self::Unassigned => 0,
            Self::Restoring { .. } => 1,
            Self::Denied { .. } => 2,
            Self::Unreadable { .. } => 3,
            Self::CommitDenied { .. } => 4,
            Self::CommitOverdue { .. } => 5,
            Self::BrokersDown { .. } => 6,
            Self::CircuitOpen { .. } => 7,
            Self::Stopping => 8,
            Self::Ended => 9,
            Self::Preparing { .. } => 10,
            Self::LeaseExpired { .. } => 11,
        }
    }
}

impl fmt::Display for NotReady {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Unassigned => {
                f.write_str("the group has not assigned anything to this member yet")
            }
            Self::Restoring {
                partitions,
                lasting,
                error,
            } => {
                write!(
                    f,
                    "the committed offsets of {partitions:?} are not known yet, after {lasting:.1?}"
                )?;
                error.iter().try_for_each(|error| write!(f, ": {error}"))
            }
            Self::Denied { error, lasting } => write!(f, "{error}, for {lasting:.1?}"),
            Self::Unreadable {
                partition,
                offset,
                error,
                remedy,
                lasting,
            } => write!(
                f,
                "{partition} has been stalled for {lasting:.1?} at offset {offset}, which can't be read: {error}. \
                 {remedy}"
            ),
            Self::CommitDenied { partitions } => {
                write!(f, "commits of {partitions:?} are rejected")
            }
            Self::CommitOverdue {
                partitions,
                lasting,
                error,
            } => {
                write!(
                    f,
                    "commits of {partitions:?} have been due for {lasting:.1?}, and none was stored"
                )?;
                error.iter().try_for_each(|error| write!(f, ": {error}"))
            }
            Self::BrokersDown { lasting } => {
                write!(f, "no broker can be reached, for {lasting:.1?}")
            }
            Self::CircuitOpen { routes } => {
                let names = Vec::from_iter(
                    routes
                        .iter()
                        .map(|topic| topic.as_deref().unwrap_or("the default route")),
                );
                write!(
                    f,
                    "circuit breaker open for {}: too many attempts failed or were rejected, or too many records became \
                     dead letters",
                    names.join(", ")
                )
            }
            Self::Stopping => f.write_str("the engine is stopping"),
            Self::Ended => f.write_str("the engine has ended"),
            Self::Preparing {
                partitions,
                lasting,
                done,
                total,
            } => {
                write!(f, "{partitions:?} are being prepared, for {lasting:.1?}")?;
                match total {
                    0 => Ok(()),
                    _ => write!(f, ": {done} of {total} done"),
                }
            }
            Self::LeaseExpired { lasting, error } => {
                write!(
                    f,
                    "the membership lease expired {lasting:.1?} ago: no record starts until the group coordinator accepts a commit"
                )?;
                error.iter().try_for_each(|error| write!(f, ": {error}"))
            }
        }
    }
}

/// The start of the member loop's last iteration, readable from any thread.
#[derive(Debug)]
pub(crate) struct LoopHeartbeat {
    clock: Clock,
    iterated_at: AtomicU64,
}

impl LoopHeartbeat {
    pub(crate) fn new(clock: Clock) -> Self {
        let iterated_at = AtomicU64::new(clock.now().as_nanos());
        Self { clock, iterated_at }
    }

    /// Records the start of a loop iteration.
    pub(crate) fn beat(&self, now: Timestamp) {
        // Relaxed: the value guards no other data.
        self.iterated_at.store(now.as_nanos(), Ordering::Relaxed);
    }

    pub(crate) fn since_last_beat(&self) -> Duration {
        let iterated_at = Timestamp::from_nanos(self.iterated_at.load(Ordering::Relaxed));
        self.clock.now().since(iterated_at)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn reason_names_match_runbook_anchors() {
        let lasting = Duration::ZERO;
        let partitions = Vec::new;
        let reasons = [
            NotReady::Unassigned,
            NotReady::Restoring {
                partitions: partitions(),
                lasting,
                error: None,
            },
            NotReady::Denied {
                error: ClientError::Closed,
                lasting,
            },
            NotReady::Unreadable {
                partition: TopicPartition::new("t", 0),
                offset: 0,
                error: ClientError::Closed,
                remedy: "",
                lasting,
            },
            NotReady::CommitDenied {
                partitions: partitions(),
            },
            NotReady::CommitOverdue {
                partitions: partitions(),
                lasting,
                error: None,
            },
            NotReady::BrokersDown { lasting },
            NotReady::CircuitOpen { routes: Vec::new() },
            NotReady::Stopping,
            NotReady::Ended,
            NotReady::Preparing {
                partitions: partitions(),
                lasting,
                done: 0,
                total: 0,
            },
            NotReady::LeaseExpired {
                lasting,
                error: None,
            },
        ];
        for reason in &reasons {
            assert_eq!(reason.runbook(), reason.name().replace('_', "-"));
        }
        assert_eq!(reasons.map(|reason| reason.name()), NotReady::NAMES);
    }

    #[test]
    fn new_engine_is_alive_but_not_ready() {
        let health = Health::default();
        assert!(health.alive && !health.is_ready());
    }
}
