//! Watches for things that a run needs and does not get: brokers, topics, rights.
//!
//! A run without an end waits for them for ever, and says so. A run with `--until-idle` gives up, since a misspelt
//! topic would otherwise look like an empty one. Nothing counts as missing while records run. The group may also take
//! its time to let a member in, until the others have finished their work.

use std::time::{Duration, Instant};

use keyway::{NotReady, Status};

/// The longest wait for things that a person has to fix: a missing topic or right, or brokers that were never reached.
/// The client has tried many times by then. If the brokers are only just starting, use a longer `--until-idle`.
const FOR_PEOPLE: Duration = Duration::from_secs(10);

/// The longest wait for things that were there before. It is longer than a broker takes to start, or a partition to get
/// a new leader.
const FOR_BROKERS: Duration = Duration::from_secs(30);

/// The time after which something missing is logged.
const WORTH_TELLING: Duration = Duration::from_secs(5);

/// librdkafka's default of `max.poll.interval.ms`. Members may take so long to give back their partitions.
const JOINING: Duration = Duration::from_secs(300);

/// The watch over missing things.
#[derive(Debug)]
pub(crate) struct Lacks {
    /// The idle time that is added to the limits above; `None` for a run that waits for ever.
    idle: Option<Duration>,
    /// True if everything was there at some time.
    had_all: bool,
    since: Option<Instant>,
    completed: u64,
    /// The reasons that were logged, by name.
    told: Vec<&'static str>,
}

/// The result of a look.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum Look {
    /// Nothing is missing.
    Fine,
    /// Something is missing, and may still come.
    Lacking,
    /// Something was missing for too long, with the reason.
    GivenUp(String),
}

impl Lacks {
    /// Returns a watch for a run that ends after being idle for `idle`; `None` for one without an end.
    pub(crate) fn new(idle: Option<Duration>) -> Self {
        Self {
            idle,
            had_all: false,
            since: None,
            completed: 0,
            told: Vec::new(),
        }
    }

    pub(super) fn look(&mut self, status: &Status, now: Instant) -> Look {
        let not_ready = status.health.not_ready.iter();
        let (slow, missing): (Vec<_>, Vec<_>) = not_ready
            .filter(|why| is_lack(why))
            .partition(|why| is_of_group(why));
        // If something else is missing, the group is slow because of that.
        let is_for_people =
            |why: &&NotReady| !self.had_all || matches!(why, NotReady::Denied { .. });
        let (lacking, patience) = if missing.iter().any(is_for_people) {
            (missing, FOR_PEOPLE)
        } else if !missing.is_empty() {
            (missing, FOR_BROKERS)
        } else if status.client_error.is_some() {
            (slow, FOR_BROKERS)
        } else {
            (slow, JOINING + FOR_BROKERS)
        };
        let completed = std::mem::replace(&mut self.completed, status.completed);
        let is_at_work = completed != status.completed || runs(status);
        let Some(reason) = lacking.first() else {
            self.since = None;
            self.told.clear();
            self.had_all = true;
            return Look::Fine;
        };
        if is_at_work {
            self.since = None;
            return Look::Lacking;
        }
        let lasting = now.duration_since(*self.since.get_or_insert(now));
        let why = |reason: &NotReady| match (reason, &status.client_error) {
            (NotReady::Denied { .. } | NotReady::Unreadable { .. }, _) | (_, None) => {
                reason.to_string()
            }
            (_, Some(error)) => format!("{reason}. The client says: {error}"),
        };
        if lasting >= WORTH_TELLING {
            self.tell(&lacking, why);
        }
        match self.idle {
            Some(idle) if lasting >= patience + idle => {
                Look::GivenUp(format!("given up after {lasting:.0?}: {}", why(reason)))
            }
            _ => Look::Lacking,
        }
    }

    fn tell(&mut self, lacking: &[&NotReady], why: impl Fn(&NotReady) -> String) {
        for reason in lacking {
            if !self.told.contains(&reason.name()) {
                self.told.push(reason.name());
                tracing::warn!(runbook = reason.runbook(), "waiting: {}", why(reason));
            }
        }
    }
}

/// Returns true if records run, or will run. An attempt whose outputs can't be sent does not count: it is repeated in
/// vain.
fn runs(status: &Status) -> bool {
    match status.send_error {
        None => status.running > 0 || status.retries > 0,
        Some(_) => status.oldest_running >= Some(WORTH_TELLING),
    }
}

/// Returns true if the run can't do its work for this reason.
fn is_lack(reason: &NotReady) -> bool {
    match reason {
        // The user has caused these, or a guard with rules of its own.
        NotReady::CircuitOpen { .. } | NotReady::Stopping | NotReady::Ended => false,
        // This only takes time, and the check for the end looks at it.
        NotReady::CommitOverdue { .. } => false,
        _ => true,
    }
}

/// Returns true if the group may simply be slow. A member asks the cluster for topics before it joins, which needs a
/// broker only.
fn is_of_group(reason: &NotReady) -> bool {
    match reason {
        NotReady::Unassigned => true,
        NotReady::Restoring { partitions, .. } => !partitions.is_empty(),
        _ => false,
    }
}

#[cfg(test)]
mod tests {
    use keyway::ClientError;

    use super::*;

    fn status(reasons: impl IntoIterator<Item = NotReady>) -> Status {
        let mut status = Status::default();
        status.health.not_ready = reasons.into_iter().collect();
        status
    }

    fn down() -> NotReady {
        let lasting = Duration::ZERO;
        NotReady::BrokersDown { lasting }
    }

    /// Looks once a second for this many seconds. Returns the second at which the run was given up.
    fn given_up(lacks: &mut Lacks, status: &Status, seconds: u64) -> Option<u64> {
        let begin = Instant::now();
        (0..=seconds).find(|second| {
            let look = lacks.look(status, begin + Duration::from_secs(*second));
            matches!(look, Look::GivenUp(_))
        })
    }

    #[test]
    fn what_was_never_there_is_given_up_after_ten_seconds_and_the_idle_time() {
        let idle = |seconds| Some(Duration::from_secs(seconds));
        for (idle, after) in [(idle(0), Some(10)), (idle(60), Some(70)), (None, None)] {
            let mut lacks = Lacks::new(idle);
            assert_eq!(given_up(&mut lacks, &status([down()]), 3_600), after);
        }
    }

    /// Another member may take minutes to let go of its partitions.
    #[test]
    fn a_slow_group_is_given_more_time() {
        let mut lacks = Lacks::new(Some(Duration::from_secs(1)));
        let slow = status([NotReady::Unassigned]);
        assert_eq!(given_up(&mut lacks, &slow, 3_600), Some(331));
    }

    /// The group may seem slow because its coordinator can't be reached.
    #[test]
    fn a_group_is_given_less_while_the_client_complains() {
        let mut lacks = Lacks::new(Some(Duration::from_secs(1)));
        let mut slow = status([NotReady::Unassigned]);
        slow.client_error = Some(ClientError::Closed);
        assert_eq!(given_up(&mut lacks, &slow, 3_600), Some(31));
    }

    #[test]
    fn while_records_run_nothing_is_given_up() {
        let mut lacks = Lacks::new(Some(Duration::ZERO));
        let mut busy = status([down()]);
        busy.running = 1;
        assert_eq!(given_up(&mut lacks, &busy, 3_600), None);
        busy.running = 0;
        assert_eq!(given_up(&mut lacks, &busy, 3_600), Some(10));
    }

    #[test]
    fn what_heals_in_between_is_waited_for_anew() {
        let mut lacks = Lacks::new(Some(Duration::ZERO));
        assert_eq!(given_up(&mut lacks, &status([down()]), 9), None);
        assert_eq!(lacks.look(&status([]), Instant::now()), Look::Fine);
        assert_eq!(given_up(&mut lacks, &status([down()]), 29), None);
        assert_eq!(given_up(&mut lacks, &status([down()]), 30), Some(30));
    }
}
