//! `exec:CMD`: child processes handle the records. Each gets a record as a line, and answers with a line.
//!
//! There are as many *places* as concurrent calls. A call takes a place, and with it the child that belongs there:
//!
//! ```text
//!   call --> place { child, failures } --line--> sh -c CMD --line--> answer --> place is free again
//!                      '-- broken: killed; the next call waits out the pause, then starts another
//! ```
//!
//! A child may write more than it was asked for, and a late line looks like the answer about the next record. So a
//! child that has written unasked gets no more records, and an answer that names a record must name the right one.
//!
//! If a call is abandoned, its place goes with it, and the child is killed.

mod child;
mod line;

use std::collections::VecDeque;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError, Weak};
use std::time::{Duration, Instant};

use keyway::{Outcome, Record};
use tokio::sync::watch;

use super::Finish;
use child::{Broken, Exit, Fault, Group, Talk};

/// The pause before a broken child is replaced. It doubles each time that the new one breaks before a good answer.
const FIRST_PAUSE: Duration = Duration::from_millis(100);
const LONGEST_PAUSE: Duration = Duration::from_secs(5);

/// The time that children have to end after their stdin was closed. Then they are killed.
const LEAVE_TIME: Duration = Duration::from_secs(2);
const LEAVE_POLL: Duration = Duration::from_millis(5);

/// All children of a run.
#[derive(Debug)]
pub(in crate::run) struct Children {
    command: String,
    timeout: Duration,
    finish: Finish,
    /// True if answers that are not understood are quoted.
    quotes: bool,
    /// Free places. Those with a child are at the back, and the one that was used last is the very last.
    free: Mutex<VecDeque<Place>>,
    living: Mutex<Living>,
    /// True once a child has given a good answer: the command works.
    works: AtomicBool,
    /// Ends the pauses before new children: the run is ending, and waits for calls that have begun.
    hurries: watch::Sender<bool>,
}

/// All children, including those whose calls were abandoned.
#[derive(Debug, Default)]
struct Living {
    groups: Vec<Weak<Group>>,
    /// True when the run is over.
    closed: bool,
}

#[derive(Debug, Default)]
struct Place {
    child: Option<Talk>,
    /// Children that have broken since the last good answer.
    failures: u32,
    not_before: Option<Instant>,
}

impl Children {
    pub(super) fn new(command: &str, timeout: Duration, finish: Finish, quotes: bool) -> Self {
        Self {
            command: command.to_owned(),
            timeout,
            finish,
            quotes,
            free: Mutex::default(),
            living: Mutex::default(),
            works: AtomicBool::new(false),
            hurries: watch::Sender::default(),
        }
    }

    /// Ends the pauses before new children.
    pub(in crate::run) fn hurry(&self) {
        self.hurries.send_replace(true);
    }

    async fn pause(&self, until: Instant) {
        let mut hurries = self.hurries.subscribe();
        let hurried = hurries.wait_for(|hurries| *hurries);
        // The pause ends when its time is over or the run is ending.
        let _ = tokio::time::timeout_at(until.into(), hurried).await;
    }

    /// Lets a child handle a record.
    pub(super) async fn handle(&self, record: &Record) -> Outcome {
        let question = match line::question(record) {
            Ok(question) => question,
            // Another attempt could not read it either.
            Err(unreadable) => return Outcome::GiveUp(unreadable.into()),
        };
        let mut place = lock(&self.free).pop_back().unwrap_or_default();
        let outcome = place.ask(self, record, &question).await;
        {
            let mut free = lock(&self.free);
            match place.child {
                Some(_) => free.push_back(place),
                // No call waits out a pause while another child is free.
                None => free.push_front(place),
            }
        }
        outcome.unwrap_or_else(|reason| Outcome::Failed(format!("exec: {reason}").into()))
    }

    fn outcome(&self, answer: &[u8], record: &Record, names: &mut bool) -> Result<Outcome, String> {
        match line::outcome(answer, record.into(), names, self.finish.output.as_ref()) {
            Ok(Outcome::Done) => Ok(self.finish.of(record)),
            Ok(outcome) => Ok(outcome),
            Err(reason) if self.quotes => Err(format!("{}: {reason}", line::beginning(answer))),
            Err(reason) => Err(format!("an answer of {} bytes: {reason}", answer.len())),
        }
    }

    fn has_worked(&self) -> bool {
        self.works.load(Ordering::Relaxed)
    }

    /// Returns the reason for an attempt that had no answer in time.
    fn late(&self) -> String {
        let late = format!("no answer within {:?} (--handler-timeout)", self.timeout);
        match self.has_worked() {
            true => late,
            // Most programs keep what they write into a pipe until it is some thousand bytes.
            false => format!(
                "{late}; does the child flush each line at once, as with jq --unbuffered, python3 -u or sed -u?"
            ),
        }
    }

    fn start(&self) -> Result<Talk, String> {
        let mut living = lock(&self.living);
        if living.closed {
            return Err("the run is over".to_owned());
        }
        let talk = Talk::start(&self.command)?;
        living.groups.retain(|group| group.strong_count() > 0);
        living.groups.push(Arc::downgrade(&talk.group));
        Ok(talk)
    }

    /// Ends the children. They see the end of their stdin, and are killed if that is not enough.
    pub(in crate::run) fn end(&self) {
        let mut leaving = self.close();
        // Closes their pipes.
        lock(&self.free).clear();
        let deadline = Instant::now() + LEAVE_TIME;
        while !leaving.is_empty() && Instant::now() < deadline {
            leaving.retain(|group| !group.has_ended());
            std::thread::sleep(LEAVE_POLL);
        }
        kill(&leaving);
    }

    /// Kills the children.
    pub(in crate::run) fn kill(&self) {
        kill(&self.close());
    }

    /// Prevents new children, and returns those that exist.
    fn close(&self) -> Vec<Arc<Group>> {
        let mut living = lock(&self.living);
        living.closed = true;
        living.groups.iter().filter_map(Weak::upgrade).collect()
    }
}

impl Place {
    /// Returns the outcome for the record, or the reason why the attempt failed.
    async fn ask(
        &mut self,
        children: &Children,
        record: &Record,
        question: &[u8],
    ) -> Result<Outcome, String> {
        self.look_after();
        loop {
            let is_new = self.child.is_none();
            let child = self.child(children).await?;
            let asked = tokio::time::timeout(children.timeout, child.ask(question)).await;
            let said = match asked {
                Ok(Ok(answer)) => children.outcome(&answer, record, &mut child.names),
                // The child had ended before it was asked. Only an old one can have done that.
                Ok(Err(Broken { unread: true, .. })) if !is_new => {
                    self.child = None;
                    continue;
                }
                Ok(Err(broken)) => match broken.fault {
                    Fault::Other(reason) => Err(reason),
                    Fault::Closed => match child.group.exit().await {
                        Some(exit) if exit.is_of_no_command() && !children.has_worked() => {
                            let reason = self.broke(ended(exit));
                            return Ok(Outcome::Stop(format!("exec: {reason}").into()));
                        }
                        Some(exit) => Err(ended(exit)),
                        None => Err("the child closed its stdin or stdout".to_owned()),
                    },
                },
                Err(_) => Err(children.late()),
            };
            return match said {
                Ok(outcome) => {
                    self.failures = 0;
                    // Relaxed: nothing else is read because of it.
                    children.works.store(true, Ordering::Relaxed);
                    Ok(outcome)
                }
                // A child whose line was not understood may be about to write another, which would not be believed.
                Err(reason) => Err(self.broke(reason)),
            };
        }
    }

    /// Returns the child of this place, and starts one if there is none.
    async fn child(&mut self, children: &Children) -> Result<&mut Talk, String> {
        let child = match self.child.take() {
            Some(child) => child,
            None => {
                if let Some(not_before) = self.not_before.take() {
                    children.pause(not_before).await;
                }
                children.start().map_err(|reason| self.broke(reason))?
            }
        };
        Ok(self.child.insert(child))
    }

    /// Drops a child that has written without being asked.
    fn look_after(&mut self) {
        if self.child.as_ref().is_some_and(Talk::has_spoken) {
            tracing::warn!(
                runbook = crate::log::SETTINGS,
                "exec: a child wrote more than one line for a record and is replaced: its next line would be \
                 taken for the answer about the next record"
            );
            self.broke(String::new());
        }
    }

    /// Kills the child, and sets when the next one may start.
    fn broke(&mut self, reason: String) -> String {
        self.child = None;
        let pause = FIRST_PAUSE.saturating_mul(1 << self.failures.min(16));
        self.failures = self.failures.saturating_add(1);
        self.not_before = Some(Instant::now() + pause.min(LONGEST_PAUSE));
        reason
    }
}

fn ended(exit: Exit) -> String {
    format!("the child ended before it answered, with {exit}")
}

/// Kills each of them, even if others still refer to it.
fn kill(groups: &[Arc<Group>]) {
    for group in groups {
        group.kill();
    }
}

fn lock<T>(shared: &Mutex<T>) -> MutexGuard<'_, T> {
    shared.lock().unwrap_or_else(PoisonError::into_inner)
}
