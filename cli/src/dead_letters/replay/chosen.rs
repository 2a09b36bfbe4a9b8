//! Replays the letters that filters have chosen.
//!
//! The other letters stay as holes in the commits of the replay's group, so a later replay sends exactly those. An engine
//! would have to keep them all in its buffers. So this replay reads, sends and commits from outside the group.

use std::collections::BTreeMap;
use std::ops::ControlFlow;
use std::sync::mpsc::Receiver;
use std::time::{Duration, Instant};

use keyway::dead_letters::DeadLetter;
use keyway::group::{Group, OpenTransactions, Sender};
use keyway::{Rate, Record};
use keyway_offsets::OffsetRange;

use super::ledger::Ledger;
use super::{Answer, Args, Pass, output};
use crate::cluster::Fault;
use crate::cluster::standing::offset;
use crate::run::Signal;

/// The time between two commits, as in the engine. A replay that is killed repeats what it has sent since the last one.
const COMMIT_EVERY: Duration = Duration::from_secs(1);

/// The most time that is made up for after a delay, as with the engine's rates.
const BURST: Duration = Duration::from_millis(100);

/// The offsets of letters in each partition, in order.
#[derive(Debug, Default)]
pub(super) struct Chosen(pub(super) BTreeMap<i32, Vec<OffsetRange>>);

impl Chosen {
    /// Adds a letter that follows all others of its partition.
    pub(super) fn push(&mut self, letter: &Record) {
        let at = offset(letter.offset());
        let ranges = self.0.entry(letter.partition()).or_default();
        match ranges.last_mut() {
            Some(range) if range.last.next() == at => range.last = at,
            _ => ranges.push(OffsetRange::single(at)),
        }
    }

    fn has(&self, letter: &Record) -> bool {
        let at = offset(letter.offset());
        self.0.get(&letter.partition()).is_some_and(|ranges| {
            let next = ranges.get(ranges.partition_point(|range| range.last < at));
            next.is_some_and(|range| range.contains(at))
        })
    }
}

/// The chosen letters of one pass, ready to be sent.
pub(super) struct Replay<'a> {
    args: &'a Args,
    chosen: &'a Chosen,
    group: Group,
    /// `None` with --no-commit.
    ledger: Option<Ledger>,
}

impl<'a> Replay<'a> {
    /// Checks that no other replay is a member of the group, and that the progress can be committed.
    pub(super) fn prepare(
        args: &'a Args,
        pass: Pass,
        chosen: &'a Chosen,
        group: &str,
    ) -> Result<Self, Fault> {
        // Such a group reads records with a second client, so it can commit meanwhile.
        let group = args
            .letters
            .target
            .open_named(&pass.group(group), OpenTransactions::LookPast)?;
        let ledger = match args.no_commit {
            true => None,
            false => Some(Ledger::open(&group, &args.letters.topic, chosen)?),
        };
        Ok(Self {
            args,
            chosen,
            group,
            ledger,
        })
    }

    /// Sends the letters. Returns false if a signal came first.
    pub(super) fn send(
        self,
        signals: &Receiver<Signal>,
        whole: &mut Answer,
    ) -> Result<bool, Fault> {
        let Self {
            args,
            chosen,
            group,
            ledger,
        } = self;
        let ranges = chosen.0.iter().filter_map(|(&partition, ranges)| {
            let at = keyway::TopicPartition::new(&*args.letters.topic, partition);
            Some((
                at,
                ranges.first()?.first.get()..ranges.last()?.last.next().get(),
            ))
        });
        let mut sending = Sending {
            group: &group,
            sender: group.sender()?,
            ledger,
            uncommitted: Chosen::default(),
            committed_at: Instant::now(),
        };
        let (mut due, mut goes_on) = (Instant::now(), Ok(true));
        let read = group.read_ranges(&ranges.collect::<Vec<_>>(), |letter| {
            let dead = chosen.has(letter).then(|| DeadLetter::open(letter));
            let wait = args
                .rate
                .filter(|_| dead.is_some())
                .map(|rate| turn(&mut due, rate));
            if signals.recv_timeout(wait.unwrap_or_default()).is_ok() {
                goes_on = Ok(false);
            } else if let Some(Ok(dead)) = dead {
                goes_on = sending.send(letter, &dead, args).map(|()| true);
                whole.replayed += 1;
            }
            match goes_on {
                Ok(true) => ControlFlow::Continue(()),
                _ => ControlFlow::Break(()),
            }
        });
        let is_whole = goes_on?;
        sending.commit()?;
        read?;
        Ok(is_whole)
    }
}

/// Returns the wait for the next letter's turn, and sets the turn after it.
fn turn(due: &mut Instant, rate: Rate) -> Duration {
    let wait = due.saturating_duration_since(Instant::now());
    let each = Duration::from_secs(60).div_f64(rate.records_per_minute().max(1) as f64);
    *due += due.elapsed().saturating_sub(BURST) + each;
    wait
}

/// Letters on their way.
struct Sending<'a> {
    group: &'a Group,
    sender: Sender,
    ledger: Option<Ledger>,
    uncommitted: Chosen,
    committed_at: Instant,
}

impl Sending<'_> {
    fn send(&mut self, letter: &Record, dead: &DeadLetter<'_>, args: &Args) -> Result<(), Fault> {
        self.sender.send(&output(dead, args.to.as_deref()))?;
        self.uncommitted.push(letter);
        if self.committed_at.elapsed() >= COMMIT_EVERY {
            self.commit()?;
        }
        Ok(())
    }

    /// Waits for the acknowledgements, and only then commits the letters as sent.
    fn commit(&mut self) -> Result<(), Fault> {
        self.sender.flush()?;
        let sent = std::mem::take(&mut self.uncommitted);
        if let Some(ledger) = &mut self.ledger {
            ledger.commit(self.group, &sent)?;
        }
        self.committed_at = Instant::now();
        Ok(())
    }
}
