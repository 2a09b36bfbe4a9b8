//! Health of an engine, for probes: is it alive, is it ready, does a handler hang?
//!
//! The engine's thread writes this down, and whoever asks reads it without waiting. If that thread stands still, the
//! answer is that the engine is not alive.

pub(crate) mod unreadable;

use std::fmt;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use keyway_core::Timestamp;

use crate::clock::Clock;
use crate::kafka::{ClientError, TopicPartition};

/// The longest turn of the member's thread. After that the thread counts as standing still. It sleeps for 100 ms at
/// most, and leaving the group at the end takes up to 6 s.
pub(crate) const ALIVE_WITHIN: Duration = Duration::from_secs(10);

/// The health of an engine, for the supervisor of its process.
#[derive(Clone, Debug, PartialEq)]
#[non_exhaustive]
pub struct Health {
    /// True while the engine runs and its own thread has made a turn within the last 10 s. If false, restart the
    /// process: nothing goes on, and the other fields are as old as the last turn.
    pub alive: bool,
    /// The time since the member's thread began its last turn.
    pub last_turn: Duration,
    /// The reasons for not being ready, empty if it is; see [`Health::is_ready`].
    pub not_ready: Vec<NotReady>,
    /// Calls of handlers that have lasted longer than [`Route::stuck_after`](crate::Route::stuck_after), the longest
    /// first; at most 100 of them. An engine with stuck calls is alive and ready.
    pub stuck: Vec<Stuck>,
    /// The stuck calls without another call in their place, since [`Route::replace_stuck`](crate::Route::replace_stuck)
    /// is used up. The capacity is smaller by this number.
    pub unreplaced: usize,
}

/// A call of a handler that does not return.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Stuck {
    /// The partition of its record; of a batch, that of the first record.
    pub partition: TopicPartition,
    /// The offset of that record.
    pub offset: i64,
    /// The time for which that has lasted.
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
    /// The health of an engine that has not begun.
    fn default() -> Self {
        Self {
            alive: true,
            last_turn: Duration::ZERO,
            not_ready: vec![NotReady::Unassigned],
            stuck: Vec::new(),
            unreplaced: 0,
        }
    }
}

impl Health {
    /// Returns true if the engine is alive, its group has settled and all partitions that it was assigned are restored
    /// and prepared, nothing is denied, and it is not stopping.
    pub fn is_ready(&self) -> bool {
        self.alive && self.not_ready.is_empty()
    }
}

/// A reason for not being ready.
#[derive(Clone, Debug, PartialEq)]
#[non_exhaustive]
pub enum NotReady {
    /// The group has assigned nothing to this member yet, or has revoked everything and not settled again. A member for
    /// which a settled group has no partition is ready.
    Unassigned,
    /// The committed offsets of these partitions are not known yet, so none of their records starts.
    Restoring {
        /// The partitions. Empty while the member asks for the group's topics before it joins.
        partitions: Vec<TopicPartition>,
        /// The time for which the first of them has waited.
        lasting: Duration,
        /// The reason why the latest question about one of them had no answer, if that is so.
        error: Option<ClientError>,
    },
    /// An access is denied until somebody changes rights, credentials or topics.
    Denied {
        /// The access, and librdkafka's words.
        error: ClientError,
        /// The time for which that has lasted.
        lasting: Duration,
    },
    /// A partition stands still, since the next records of its log can't be read. None of them is skipped, the other
    /// partitions go on, and reading is tried again every few seconds.
    Unreadable {
        /// The partition.
        partition: TopicPartition,
        /// The first offset that was not delivered.
        offset: i64,
        /// The reason in librdkafka's words.
        error: ClientError,
        /// The remedy, in one sentence or two.
        remedy: &'static str,
        /// The time for which that has lasted.
        lasting: Duration,
    },
    /// Commits of these partitions are refused until somebody changes rights or topics. Their records run all the same,
    /// and those since the last commit would run again after a crash.
    CommitDenied {
        /// The partitions.
        partitions: Vec<TopicPartition>,
    },
    /// Commits of these partitions have been due for more than 30 s, and none was stored, whatever the reason. Their
    /// records run all the same, and those since the last commit would run again after a crash.
    CommitOverdue {
        /// The partitions.
        partitions: Vec<TopicPartition>,
        /// The time for which the first of them has been due.
        lasting: Duration,
        /// The reason why its latest commit was not stored, if there was an answer.
        error: Option<ClientError>,
    },
    /// No broker can be reached.
    BrokersDown {
        /// The time for which that has lasted.
        lasting: Duration,
    },
    /// The circuits of these routes are open, so none of their records starts: attempts have failed, or too many
    /// records became dead letters.
    CircuitOpen {
        /// The topics of the routes; `None` is the default route.
        routes: Vec<Option<String>>,
    },
    /// The engine is stopping.
    Stopping,
    /// The engine has ended; [`Engine::ended`](crate::Engine::ended) tells how.
    Ended,
    /// The application [prepares](crate::Builder::prepare) these partitions, so none of their records starts.
    #[non_exhaustive]
    Preparing {
        /// The partitions.
        partitions: Vec<TopicPartition>,
        /// The time for which the first of them has waited.
        lasting: Duration,
        /// The work that is done for them, in the application's unit.
        done: u64,
        /// All their work, as far as it is known.
        total: u64,
    },
}

impl NotReady {
    /// All names, for a gauge of each.
    pub(crate) const NAMES: [&'static str; 11] = [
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
    ];

    /// Returns one word for the reason: the label of the metric `keyway_not_ready`.
    pub fn name(&self) -> &'static str {
        Self::NAMES[self.index()]
    }

    /// Returns the anchor in `docs/runbook.md` that says what to do.
    pub fn runbook(&self) -> &'static str {
        use crate::runbook::*;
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
                "{partition} has stood still for {lasting:.1?} at offset {offset}, which can't be read: {error}. {remedy}"
            ),
            Self::CommitDenied { partitions } => write!(f, "commits of {partitions:?} are refused"),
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
                write!(
                    f,
                    "attempts of the routes {routes:?} fail, or too many of their records became dead letters"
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
        }
    }
}

/// The time of the last turn of the engine's thread, for all threads to read.
#[derive(Debug)]
pub(crate) struct Pulse {
    clock: Clock,
    turned_at: AtomicU64,
}

impl Pulse {
    pub(crate) fn new(clock: Clock) -> Self {
        let turned_at = AtomicU64::new(clock.now().as_nanos());
        Self { clock, turned_at }
    }

    /// Notes that a turn begins.
    pub(crate) fn beat(&self, now: Timestamp) {
        // Relaxed: nothing else is read because of it.
        self.turned_at.store(now.as_nanos(), Ordering::Relaxed);
    }

    pub(crate) fn last(&self) -> Duration {
        let turned_at = Timestamp::from_nanos(self.turned_at.load(Ordering::Relaxed));
        self.clock.now().since(turned_at)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_reason_has_a_name_of_its_own() {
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
        ];
        for reason in &reasons {
            assert_eq!(reason.runbook(), reason.name().replace('_', "-"));
        }
        assert_eq!(reasons.map(|reason| reason.name()), NotReady::NAMES);
    }

    #[test]
    fn an_engine_that_has_not_begun_is_alive_and_not_ready() {
        let health = Health::default();
        assert!(health.alive && !health.is_ready());
    }
}
