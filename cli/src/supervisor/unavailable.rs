//! Detects when something that a run needs is unavailable: brokers, topics or ACLs.
//!
//! An unbounded run logs this and waits forever. A run with `--until-idle` gives up, since a misspelt topic would
//! otherwise look like an empty one. The timeout does not run while records are being processed. Joining the group gets
//! more time, since other members may have to finish their work first.

use std::time::{Duration, Instant};

use keyway::__private::is_fully_rejected;
use keyway::{NotReady, Status};

/// The timeout for problems that an operator has to fix: a missing topic or ACL, or brokers that were never reached.
/// The client has retried many times by then. If the brokers are still starting, use a longer `--until-idle`.
const MISCONFIGURATION_TIMEOUT: Duration = Duration::from_secs(10);

/// The timeout for an outage of something that was available before. It is longer than a broker restart or a leader
/// election.
const OUTAGE_TIMEOUT: Duration = Duration::from_secs(30);

/// How long client errors must persist before they, and not the other members, count as the cause of a slow group. The
/// status shows a single error for 30 s. It may also leave a stale member id, which blocks the group for a session
/// timeout.
const PERSISTENT_ERROR: Duration = Duration::from_secs(40);

/// How long something must be unavailable before that is logged.
const LOG_AFTER: Duration = Duration::from_secs(5);

/// librdkafka's default `max.poll.interval.ms`. Other members may take this long to revoke their partitions.
const JOIN_TIMEOUT: Duration = Duration::from_secs(300);

/// Tracks how long something required has been unavailable.
#[derive(Debug)]
pub(crate) struct AvailabilityMonitor {
    /// The `--until-idle` time, which is added to each timeout; `None` for a run that waits forever.
    idle: Option<Duration>,
    /// True if everything has been available at some point.
    was_available: bool,
    unavailable_since: Option<Instant>,
    /// Since when the status has shown a client error without interruption.
    errors_since: Option<Instant>,
    completed: u64,
    /// The names of the `NotReady` reasons that have already been logged.
    logged: Vec<&'static str>,
}

/// The result of an availability check.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum Availability {
    /// Everything is available.
    Available,
    /// Something is unavailable, and may still recover.
    Waiting,
    /// Something was unavailable for too long. Holds the error message.
    TimedOut(String),
}

impl AvailabilityMonitor {
    /// `idle` is the value of `--until-idle`; `None` for an unbounded run.
    pub(crate) fn new(idle: Option<Duration>) -> Self {
        Self {
            idle,
            was_available: false,
            unavailable_since: None,
            errors_since: None,
            completed: 0,
            logged: Vec::new(),
        }
    }

    pub(super) fn check(&mut self, status: &Status, now: Instant) -> Availability {
        // Rejections use no attempts, so nothing else would end the run.
        if self.idle.is_some() && is_fully_rejected(status) {
            let error = "gave up: every call has been rejected as overloaded for over 30 s. Run again when the server has capacity";
            return Availability::TimedOut(error.to_owned());
        }
        let not_ready = status.health.not_ready.iter();
        let (slow, missing): (Vec<_>, Vec<_>) = not_ready
            .filter(|why| is_blocking(why))
            .partition(|why| is_group_delay(why));
        // A missing broker, topic or ACL also slows the group down, so report that cause in preference to the slow
        // group.
        let needs_operator =
            |why: &&NotReady| !self.was_available || matches!(why, NotReady::Denied { .. });
        let errors_since = self.errors_since.unwrap_or(now);
        self.errors_since = status.client_error.is_some().then_some(errors_since);
        let has_persistent_errors = self
            .errors_since
            .is_some_and(|since| now.duration_since(since) >= PERSISTENT_ERROR);
        let (reasons, timeout) = if missing.iter().any(needs_operator) {
            (missing, MISCONFIGURATION_TIMEOUT)
        } else if !missing.is_empty() {
            (missing, OUTAGE_TIMEOUT)
        } else if has_persistent_errors {
            (slow, OUTAGE_TIMEOUT)
        } else {
            (slow, JOIN_TIMEOUT + OUTAGE_TIMEOUT)
        };
        let completed = std::mem::replace(&mut self.completed, status.completed);
        let is_progressing = completed != status.completed || has_running_work(status);
        let Some(reason) = reasons.first() else {
            self.unavailable_since = None;
            self.logged.clear();
            self.was_available = true;
            return Availability::Available;
        };
        if is_progressing {
            self.unavailable_since = None;
            return Availability::Waiting;
        }
        let elapsed = now.duration_since(*self.unavailable_since.get_or_insert(now));
        let why = |reason: &NotReady| match (reason, &status.client_error) {
            (
                NotReady::Denied { .. }
                | NotReady::Unreadable { .. }
                | NotReady::LeaseExpired { error: Some(_), .. },
                _,
            )
            | (_, None) => reason.to_string(),
            (_, Some(error)) => format!("{reason}. Client error: {error}"),
        };
        if elapsed >= LOG_AFTER {
            self.log_once(&reasons, why);
        }
        match self.idle {
            Some(idle) if elapsed >= timeout + idle => {
                Availability::TimedOut(format!("gave up after {elapsed:.0?}: {}", why(reason)))
            }
            _ => Availability::Waiting,
        }
    }

    fn log_once(&mut self, reasons: &[&NotReady], why: impl Fn(&NotReady) -> String) {
        for reason in reasons {
            if !self.logged.contains(&reason.name()) {
                self.logged.push(reason.name());
                tracing::warn!(runbook = reason.runbook(), "waiting: {}", why(reason));
            }
        }
    }
}

/// Returns true if records are running or will run. An attempt whose outputs can't be sent does not count, since
/// retrying it makes no progress.
fn has_running_work(status: &Status) -> bool {
    let mut reasons = status.health.not_ready.iter();
    // While the membership lease is expired, neither retries nor records queued at a worker start, so only in-flight
    // calls count.
    if reasons.any(|why| matches!(why, NotReady::LeaseExpired { .. })) {
        return status.calls() > 0;
    }
    match status.send_error {
        None => status.running > 0 || status.retries > 0,
        Some(_) => status.oldest_running >= Some(LOG_AFTER),
    }
}

/// Returns true if this reason prevents the run from working.
fn is_blocking(reason: &NotReady) -> bool {
    match reason {
        // A shutdown is requested by the user, and an open circuit breaker has its own recovery rules.
        NotReady::CircuitOpen { .. } | NotReady::Stopping | NotReady::Ended => false,
        // An overdue commit is only a delay, and the exit condition takes it into account.
        NotReady::CommitOverdue { .. } => false,
        _ => true,
    }
}

/// Returns true if the reason may just be a slow group. Before joining, a member fetches topic metadata, which only
/// needs a broker.
fn is_group_delay(reason: &NotReady) -> bool {
    match reason {
        NotReady::Unassigned => true,
        // A long rebalance delays the commits that renew the lease.
        NotReady::LeaseExpired { error, .. } => error.is_none(),
        NotReady::Restoring { partitions, .. } => !partitions.is_empty(),
        _ => false,
    }
}

#[cfg(test)]
mod tests {
    use keyway::testing::TestEngine;
    use keyway::{ClientConfig, ClientError, Failure, Keyway, Outcome, Record};

    use super::*;

    fn status(reasons: impl IntoIterator<Item = NotReady>) -> Status {
        let mut status = Status::default();
        status.health.not_ready = reasons.into_iter().collect();
        status
    }

    fn brokers_down() -> NotReady {
        NotReady::BrokersDown {
            lasting: Duration::ZERO,
        }
    }

    /// Checks once per second for `seconds`. Returns the second at which the check timed out.
    fn timed_out_at(
        availability: &mut AvailabilityMonitor,
        status: &Status,
        seconds: u64,
    ) -> Option<u64> {
        let begin = Instant::now();
        (0..=seconds).find(|second| {
            let check = availability.check(status, begin + Duration::from_secs(*second));
            matches!(check, Availability::TimedOut(_))
        })
    }

    #[test]
    fn never_available_times_out_after_10s_plus_idle() {
        let idle = |seconds| Some(Duration::from_secs(seconds));
        for (idle, after) in [(idle(0), Some(10)), (idle(60), Some(70)), (None, None)] {
            let mut availability = AvailabilityMonitor::new(idle);
            assert_eq!(
                timed_out_at(&mut availability, &status([brokers_down()]), 3_600),
                after
            );
        }
    }

    /// Joining gets a longer timeout, because another member may take minutes to revoke its partitions.
    #[test]
    fn slow_group_gets_longer_timeout() {
        let mut availability = AvailabilityMonitor::new(Some(Duration::from_secs(1)));
        let slow = status([NotReady::Unassigned]);
        assert_eq!(timed_out_at(&mut availability, &slow, 3_600), Some(331));
    }

    /// The group may seem slow because its coordinator can't be reached.
    #[test]
    fn client_error_shortens_group_timeout() {
        let mut availability = AvailabilityMonitor::new(Some(Duration::from_secs(1)));
        let mut slow = status([NotReady::Unassigned]);
        slow.client_error = Some(ClientError::Closed);
        assert_eq!(timed_out_at(&mut availability, &slow, 3_600), Some(40));
    }

    /// A coordinator that reloads during a join causes one error, and the next join may wait for a session timeout.
    #[test]
    fn single_client_error_keeps_group_timeout() {
        let mut availability = AvailabilityMonitor::new(Some(Duration::from_secs(1)));
        let (mut slow, begin) = (status([NotReady::Unassigned]), Instant::now());
        for second in 0..300 {
            slow.client_error = (3..33).contains(&second).then_some(ClientError::Closed);
            let check = availability.check(&slow, begin + Duration::from_secs(second));
            assert_eq!(check, Availability::Waiting, "after {second} s");
        }
    }

    #[test]
    fn no_timeout_while_records_run() {
        let mut availability = AvailabilityMonitor::new(Some(Duration::ZERO));
        let mut busy = status([brokers_down()]);
        busy.running = 1;
        assert_eq!(timed_out_at(&mut availability, &busy, 3_600), None);
        busy.running = 0;
        assert_eq!(timed_out_at(&mut availability, &busy, 3_600), Some(10));
    }

    #[test]
    fn retries_do_not_hide_an_expired_lease() {
        let builder = Keyway::builder(ClientConfig::new())
            .group("g")
            .topics(["t"]);
        let builder = builder.lease(Duration::from_secs(3));
        let failing = |_: &Record| Outcome::Failed("down".into());
        let mut engine = TestEngine::new(builder.handler(failing)).expect("a valid builder");
        engine.feed("t", 0, "a", "").run().hold_commits(true);
        let status = engine.advance(Duration::from_secs(5)).status();
        assert_eq!(status.retries, 1);
        let mut availability = AvailabilityMonitor::new(Some(Duration::ZERO));
        assert_eq!(timed_out_at(&mut availability, &status, 3_600), Some(330));
    }

    #[test]
    fn recovery_resets_the_timeout() {
        let mut availability = AvailabilityMonitor::new(Some(Duration::ZERO));
        assert_eq!(
            timed_out_at(&mut availability, &status([brokers_down()]), 9),
            None
        );
        assert_eq!(
            availability.check(&status([]), Instant::now()),
            Availability::Available
        );
        assert_eq!(
            timed_out_at(&mut availability, &status([brokers_down()]), 29),
            None
        );
        assert_eq!(
            timed_out_at(&mut availability, &status([brokers_down()]), 30),
            Some(30)
        );
    }

    #[test]
    fn endless_rejections_end_a_finite_run() {
        let builder = Keyway::builder(ClientConfig::new())
            .group("g")
            .topics(["t"]);
        let mut engine = TestEngine::new(
            builder.handler(|_: &Record| Outcome::Failed(Failure::overloaded("busy"))),
        )
        .expect("a valid configuration");
        let (mut finite, mut unbounded) = (
            AvailabilityMonitor::new(Some(Duration::ZERO)),
            AvailabilityMonitor::new(None),
        );
        let status = engine
            .feed("t", 0, "a", "")
            .advance(Duration::from_secs(20))
            .status();
        assert_eq!(
            finite.check(&status, Instant::now()),
            Availability::Available
        );
        let status = engine.advance(Duration::from_secs(100)).status();
        assert!(matches!(
            finite.check(&status, Instant::now()),
            Availability::TimedOut(_)
        ));
        assert_eq!(
            unbounded.check(&status, Instant::now()),
            Availability::Available
        );
    }
}
