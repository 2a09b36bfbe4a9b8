//! Replays the dead letters that match the filters.
//!
//! Dead letters that don't match stay as holes in the progress group's commits, so a later replay sends exactly those.
//! An engine would have to buffer them all, so a filtered replay reads, sends and commits without joining the group.

use std::collections::BTreeMap;
use std::ops::ControlFlow;
use std::sync::mpsc::Receiver;
use std::time::{Duration, Instant};

use keyway::dead_letters::DeadLetter;
use keyway::group::{Group, OpenTransactions, Sender};
use keyway::{Output, Rate, Record};
use keyway_offsets::OffsetRange;

use super::commits::ProgressCommits;
use super::outputs::Outputs;
use super::{Args, Pass, Report};
use crate::cluster::CommandError;
use crate::cluster::position::offset;
use crate::supervisor::signals::Signal;

/// The commit interval, as in the engine. A killed replay resends everything since its last commit.
const COMMIT_INTERVAL: Duration = Duration::from_secs(1);

/// The rate limiter's burst allowance: how much time it catches up on after a delay, as in the engine.
const BURST_ALLOWANCE: Duration = Duration::from_millis(100);

/// The sorted offset ranges of dead letters, by partition.
#[derive(Debug, Default)]
pub(super) struct Selection(pub(super) BTreeMap<i32, Vec<OffsetRange>>);

impl Selection {
    /// Adds a dead letter, whose offset must be the highest of its partition so far.
    pub(super) fn push(&mut self, dlq_record: &Record) {
        let letter_offset = offset(dlq_record.offset());
        let ranges = self.0.entry(dlq_record.partition()).or_default();
        match ranges.last_mut() {
            Some(range) if range.last.next() == letter_offset => range.last = letter_offset,
            _ => ranges.push(OffsetRange::single(letter_offset)),
        }
    }

    fn includes(&self, dlq_record: &Record) -> bool {
        let letter_offset = offset(dlq_record.offset());
        self.0.get(&dlq_record.partition()).is_some_and(|ranges| {
            let next = ranges.get(ranges.partition_point(|range| range.last < letter_offset));
            next.is_some_and(|range| range.contains(letter_offset))
        })
    }
}

/// The selected dead letters of one pass, ready to be sent.
pub(super) struct Replay<'a> {
    args: &'a Args,
    selection: &'a Selection,
    group: Group,
    /// `None` with --no-commit.
    progress: Option<ProgressCommits>,
}

impl<'a> Replay<'a> {
    /// Checks that no other replay is a member of the group, and that the progress can be committed.
    pub(super) fn prepare(
        args: &'a Args,
        pass: Pass,
        selection: &'a Selection,
        group: &str,
    ) -> Result<Self, CommandError> {
        // With `LookPast`, `Group` reads records through a second client, so it can commit while reading.
        let group = args
            .topic_args
            .target
            .open_named(&pass.group(group), OpenTransactions::LookPast)?;
        let progress = if args.no_commit {
            None
        } else {
            Some(ProgressCommits::open(
                &group,
                &args.topic_args.topic,
                selection,
            )?)
        };
        Ok(Self {
            args,
            selection,
            group,
            progress,
        })
    }

    /// Sends the dead letters. Returns false if a signal interrupted it.
    pub(super) fn send(
        self,
        outputs: &Outputs,
        signals: &Receiver<Signal>,
        report: &mut Report,
    ) -> Result<bool, CommandError> {
        let Self {
            args,
            selection,
            group,
            progress,
        } = self;
        let ranges = selection.0.iter().filter_map(|(&partition, ranges)| {
            let tp = keyway::TopicPartition::new(&*args.topic_args.topic, partition);
            Some((
                tp,
                ranges.first()?.first.get()..ranges.last()?.last.next().get(),
            ))
        });
        let mut sending = ReplaySender {
            group: &group,
            sender: group.sender()?,
            progress,
            uncommitted: Selection::default(),
            committed_at: Instant::now(),
        };
        let (mut due, mut should_continue) = (Instant::now(), Ok(true));
        let read = group.read_ranges(&ranges.collect::<Vec<_>>(), |dlq_record| {
            let dead_letter = selection
                .includes(dlq_record)
                .then(|| DeadLetter::open(dlq_record));
            let wait = args
                .rate
                .filter(|_| dead_letter.is_some())
                .map(|rate| throttle(&mut due, rate));
            if signals.recv_timeout(wait.unwrap_or_default()).is_ok() {
                should_continue = Ok(false);
            } else if let Some(Ok(dead_letter)) = dead_letter {
                should_continue = sending
                    .send(dlq_record, &outputs.output(dead_letter))
                    .map(|()| true);
                report.replayed += 1;
            }
            match should_continue {
                Ok(true) => ControlFlow::Continue(()),
                _ => ControlFlow::Break(()),
            }
        });
        let is_finished = should_continue?;
        sending.commit()?;
        read?;
        Ok(is_finished)
    }
}

/// Rate limiter: returns how long to wait before the next send, and advances `due`.
fn throttle(due: &mut Instant, rate: Rate) -> Duration {
    let wait = due.saturating_duration_since(Instant::now());
    let each = Duration::from_secs(60).div_f64(rate.records_per_minute().max(1) as f64);
    *due += due.elapsed().saturating_sub(BURST_ALLOWANCE) + each;
    wait
}

/// Sends dead letters and tracks the uncommitted ones.
struct ReplaySender<'a> {
    group: &'a Group,
    sender: Sender,
    progress: Option<ProgressCommits>,
    uncommitted: Selection,
    committed_at: Instant,
}

impl ReplaySender<'_> {
    fn send(&mut self, dlq_record: &Record, output: &Output) -> Result<(), CommandError> {
        self.sender.send(output)?;
        self.uncommitted.push(dlq_record);
        if self.committed_at.elapsed() >= COMMIT_INTERVAL {
            self.commit()?;
        }
        Ok(())
    }

    /// Waits for the brokers' acks, and only then commits the dead letters as sent.
    fn commit(&mut self) -> Result<(), CommandError> {
        self.sender.flush()?;
        let sent = std::mem::take(&mut self.uncommitted);
        if let Some(progress) = &mut self.progress {
            progress.commit(self.group, &sent)?;
        }
        self.committed_at = Instant::now();
        Ok(())
    }
}
