//! Picks and executes the steps of a run.

use std::time::Duration;

use keyway_core::Timestamp;

use super::Event;
use super::log::Record;
use super::world::{SLOT, World};
use crate::driver::{Check, ensure};
use crate::invariants::deadlines;

/// A step that occurs only in the first phase.
#[derive(Clone, Copy, Debug)]
pub(super) enum Fault {
    Append,
    /// Defers a key or lets it rejoin, whatever the policy would do.
    Toggle,
    ChangeBadKeys,
    Crash,
    Revoke,
    Pause,
    Truncate,
    Delete,
    Compact,
    PassTime,
}

#[derive(Clone, Copy, Debug)]
enum Step {
    Fault(Fault),
    Fetch,
    Read,
    Take(usize),
    Finish(usize),
    Report(usize),
    Collect,
    Send,
    WriteDeadLetter,
    Commit,
    EndRevoke,
    Resume,
    Tick,
}

impl World {
    fn enabled(&self) -> Vec<(Step, u32)> {
        let (member, assignment) = (&self.member, &self.member.assignment);
        let may_fetch = !assignment.is_paused && !assignment.is_revoking && !member.core.is_full();
        let has_news = assignment.position != self.log.end || self.is_truncated();
        let optional = [
            (
                Step::Fetch,
                self.scenario.fetch_weight,
                may_fetch && has_news,
            ),
            (Step::Read, 30, member.read.is_some()),
            (Step::Collect, 40, member.pool.is_collection_due()),
            (Step::Send, 40, !member.sends.is_empty()),
            (Step::WriteDeadLetter, 40, !member.dead_letters.is_empty()),
            (Step::Commit, 30, member.request.is_some()),
            (Step::EndRevoke, 15, assignment.is_revoking),
            (Step::Resume, 15, assignment.is_paused_by_user),
            (Step::Tick, 100, member.core.next_deadline() <= self.now),
        ];
        let enabled = optional
            .into_iter()
            .filter(|(_, _, is_enabled)| *is_enabled);
        let mut steps: Vec<_> = enabled.map(|(step, weight, _)| (step, weight)).collect();
        for (index, runner) in member.runners.iter().enumerate() {
            if let Some(call) = &runner.running {
                let is_slow = call.tasks[0]
                    .payload
                    .key
                    .is_some_and(|key| key < self.scenario.slow_keys);
                steps.push((Step::Finish(index), if is_slow { 3 } else { 40 }));
            } else if runner.is_ready() {
                steps.push((Step::Take(index), 60));
            }
            if runner.has_pending() || !runner.outbox.is_empty() {
                steps.push((Step::Report(index), 30));
            }
        }
        if self.has_faults {
            steps.extend(
                self.scenario
                    .faults
                    .iter()
                    .map(|(fault, weight)| (Step::Fault(*fault), *weight)),
            );
        }
        steps
    }

    pub(super) fn step(&mut self) -> Check {
        self.steps += 1;
        let enabled = self.enabled();
        let Some(step) = self.rng.pick_weighted(&enabled) else {
            // Without faults, time passes only when nothing else can happen.
            let deadline = self.member.core.next_deadline();
            self.now = if deadline == Timestamp::NEVER {
                self.now
            } else {
                deadline
            };
            return Ok(());
        };
        self.trace(|world| format!("{:>6} {:>12} {step:?}", world.steps, world.now.as_nanos()));
        match step {
            Step::Fault(fault) => self.inject(fault)?,
            Step::Fetch => self.fetch()?,
            Step::Read => self.read_within_limit()?,
            Step::Take(runner) => self.take(runner)?,
            Step::Finish(runner) => self.finish(runner),
            Step::Report(runner) => self.report(runner),
            Step::Collect => self.collect(),
            Step::Send => self.send(),
            Step::WriteDeadLetter => self.write_dead_letter(),
            Step::Commit => self.advance_commit()?,
            Step::EndRevoke => self.advance_revoke()?,
            Step::Resume => {
                self.member.assignment.is_paused_by_user = false;
                self.member.core.resume_by_user(SLOT, self.now);
            }
            Step::Tick => self.tick()?,
        }
        self.execute_commands()?;
        self.request_read();
        let (buffered, limit) = (
            self.member.core.load().0,
            self.scenario.core.buffers.total_records,
        );
        ensure(buffered <= limit, "buffers", || {
            format!("{buffered} records are buffered, the limit is {limit}")
        })
    }

    /// Deferred keys share a quarter of the buffer. Until the next review, each key that has recovered may take all of it.
    fn read_within_limit(&mut self) -> Check {
        let before = self.member.core.load().0;
        let max = self.member.deferred_keys() * (self.scenario.core.buffers.partition_records / 4);
        self.read();
        let added = self.member.core.load().0.saturating_sub(before);
        ensure(added <= max, "buffers", || {
            format!("a read has added {added} records")
        })
    }

    fn tick(&mut self) -> Check {
        let before = self.member.deferred_keys();
        self.member.core.tick(self.now);
        deadlines::check_deadline_is_in_future(self.now, self.member.core.next_deadline())?;
        let status = self.member.core.status().partitions.remove(0);
        let limit = self.scenario.core.buffers.partition_records;
        ensure(status.buffered <= limit, "buffers", || {
            format!("{status:?} exceeds {limit} records")
        })?;
        let Some(deferred) = status.deferred else {
            self.coverage
                .hit_many(Event::Rejoined, u64::from(before > 0));
            return Ok(());
        };
        self.coverage
            .hit_many(Event::DeferredByPolicy, u64::from(deferred.keys > before));
        self.coverage.hit_many(
            Event::AtKeyLimit,
            u64::from(deferred.keys == deferred.max_keys),
        );
        let is_only_slow = self.scenario.is_only_slow && self.has_faults;
        let max = deferred.max_keys / if is_only_slow { 2 } else { 1 };
        ensure(deferred.keys <= max, "key limit", || {
            format!("{deferred:?} exceeds {max} keys")
        })
    }

    fn inject(&mut self, fault: Fault) -> Check {
        match fault {
            Fault::Append => (0..self.rng.between(1, 4)).for_each(|_| self.append()),
            Fault::Toggle => {
                let class = self
                    .rng
                    .below(self.scenario.keys.min(self.scenario.classes));
                let lane = self.member.names.keyed(SLOT, &[class as u8]);
                self.member
                    .core
                    .key_isolation()
                    .toggle(SLOT, lane, self.now);
            }
            Fault::ChangeBadKeys => {
                self.bad = (0..self.rng.below(3))
                    .map(|_| self.rng.below(4) as u8)
                    .collect();
            }
            Fault::Crash => {
                let kind = self.rng.pick(self.scenario.kinds);
                self.crash(kind);
            }
            Fault::Revoke => {
                self.member.assignment.is_revoking = true;
                self.member.core.revoking(SLOT);
            }
            Fault::Pause => {
                self.member.assignment.is_paused_by_user = true;
                self.member.core.pause_by_user(SLOT);
            }
            Fault::Truncate => self.truncate()?,
            Fault::Delete => self
                .log
                .delete_below(self.log.start + self.rng.below(12) as i64),
            Fault::Compact if self.log.records.len() > 1 => {
                self.log
                    .records
                    .remove(self.rng.below(self.log.records.len() - 1));
            }
            Fault::Compact => {}
            Fault::PassTime => {
                self.now = self
                    .now
                    .after(Duration::from_millis(self.rng.pick(&[1, 30, 120, 400])));
            }
        }
        Ok(())
    }

    pub(super) fn append(&mut self) {
        let keys = self.scenario.keys;
        // Low keys are more frequent.
        let key = self.rng.below(keys).min(self.rng.below(keys)) as u8;
        let key = (!self.rng.chance(50)).then_some(key);
        let after_marker = i64::from(self.rng.chance(100));
        self.last_id += 1;
        self.newest_ids.extend(key.map(|key| (key, self.last_id)));
        self.log.records.push(Record {
            id: self.last_id,
            offset: self.log.end + after_marker,
            key,
            class: key.map(|key| [key % self.scenario.classes as u8]),
            leader_epoch: self.log.leader_epoch(),
            has_outputs: self.rng.chance(self.scenario.output_rate),
            first_run_at: None,
            timestamp: self.now_millis(),
            pushback: None,
        });
        self.log.end += after_marker + 1;
    }

    /// Elects a new leader, which may lack the last records. Either consumer may have read further than the other.
    fn truncate(&mut self) -> Check {
        let races = self.member.read.is_some() && self.rng.chance(500);
        if races {
            self.offer_records(usize::MAX);
        }
        let lost = self.rng.pick(&[0, 0, 3, 12, 40]);
        self.log.elect(if races {
            self.member.assignment.position
        } else {
            self.log.end - lost
        });
        (0..self.rng.below(10)).for_each(|_| self.append());
        match races && !self.member.assignment.is_revoking {
            true => self.fetch(),
            false => Ok(()),
        }
    }
}
