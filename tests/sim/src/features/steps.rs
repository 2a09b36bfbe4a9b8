//! Picks and executes the steps of a run.

use std::collections::BTreeSet;
use std::time::Duration;

use keyway_core::{PartitionSlot, PartitionStatus, TenantHealth, Timestamp};
use keyway_offsets::Offset;

use super::Event;
use super::log::Record;
use super::world::World;
use crate::driver::{Check, ensure};
use crate::invariants::deadlines;

/// The breakdown of waiting records is checked once in this many steps, and more often while the member is stalled.
const WAITS_CHECK_STEPS: usize = 64;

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
    /// Lets only a few more records start, or lifts that limit.
    LimitStarts,
    PassTime,
    /// Rejects an output after later ones of its lane are written to another partition.
    RejectSlowly,
}

#[derive(Clone, Copy, Debug)]
enum Step {
    Fault(Fault),
    Fetch(PartitionSlot),
    Read,
    Take(usize),
    Finish(usize),
    Report(usize),
    Collect,
    Send,
    WriteDeadLetter,
    Commit,
    EndRevoke(PartitionSlot),
    Resume(PartitionSlot),
    RetryHeld(PartitionSlot),
    Release,
    Tick,
}

impl World {
    fn enabled(&self) -> Vec<(Step, u32)> {
        let member = &self.member;
        let optional = [
            (Step::Read, 30, member.read.is_some()),
            (Step::Collect, 40, member.pool.is_collection_due()),
            (
                Step::Send,
                self.scenario.send_weight,
                !member.sends.is_empty(),
            ),
            (Step::WriteDeadLetter, 40, !member.dead_letters.is_empty()),
            (Step::Commit, 30, member.request.is_some()),
            (Step::Release, 15, !member.core.gate().held.is_empty()),
            (Step::Tick, 100, member.core.next_deadline() <= self.now),
        ];
        let of_partitions = self.scenario.slots().flat_map(|slot| {
            let assignment = &member.assignments[slot.index()];
            let may_fetch =
                !assignment.is_paused && !assignment.is_revoking && !member.core.is_full();
            let has_news = assignment.position != self.partitions[slot.index()].log.end
                || self.is_truncated(slot);
            [
                (
                    Step::Fetch(slot),
                    self.scenario.fetch_weight,
                    may_fetch && has_news,
                ),
                (Step::EndRevoke(slot), 15, assignment.is_revoking),
                (Step::Resume(slot), 15, assignment.is_paused_by_user),
                (Step::RetryHeld(slot), 5, !assignment.on_hold.is_empty()),
            ]
        });
        let enabled = optional
            .into_iter()
            .chain(of_partitions)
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

    /// Returns true if nothing happens for this long.
    pub(super) fn is_idle_for(&self, time: Duration) -> bool {
        self.member.core.next_deadline() > self.now.after(time) && self.enabled().is_empty()
    }

    pub(super) fn step(&mut self) -> Check {
        self.steps += 1;
        if self.scenario.lease.is_some() && (!self.has_faults || self.rng.chance(20)) {
            self.member.core.renew_lease(self.now, self.now);
            self.execute_actions()?;
            self.check_overtaking()?;
        }
        let enabled = self.enabled();
        if self.steps.is_multiple_of(WAITS_CHECK_STEPS)
            || (enabled.is_empty() && self.steps.is_multiple_of(4))
        {
            self.check_waits(enabled.is_empty())?;
        }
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
            Step::Fetch(slot) => self.fetch(slot)?,
            Step::Read => self.read_within_limit()?,
            Step::Take(runner) => self.take(runner)?,
            Step::Finish(runner) => self.finish(runner),
            Step::Report(runner) => self.report(runner),
            Step::Collect => self.collect(),
            Step::Send => self.send()?,
            Step::WriteDeadLetter => self.write_dead_letter(),
            Step::Commit => self.advance_commit()?,
            Step::EndRevoke(slot) => self.advance_revoke(slot)?,
            Step::Release => self.release(),
            Step::Resume(slot) => {
                self.member.assignment(slot).is_paused_by_user = false;
                self.member.core.resume_by_user(slot, self.now);
            }
            Step::RetryHeld(slot) => self.retry_held(slot)?,
            Step::Tick => self.tick()?,
        }
        self.execute_actions()?;
        self.request_read();
        keyway_core::check_invariants(&self.member.core);
        self.check_overtaking()?;
        let (buffered, limit) = (
            self.member.core.load().0,
            self.scenario.core.buffers.total_records,
        );
        ensure(buffered <= limit, "buffers", || {
            format!("{buffered} records are buffered, the limit is {limit}")
        })
    }

    /// An operator retries a record that was put on hold. Nothing else ends a hold, so one that is out of reach is a stall.
    fn retry_held(&mut self, slot: PartitionSlot) -> Check {
        let offset = self.member.assignment(slot).on_hold.remove(0);
        if self.member.core.retry_record(slot, offset, self.now) {
            self.coverage.hit(Event::HoldEnded);
        }
        let within_reach = self.member.assignment(slot).on_hold.len();
        let mut partitions = self.member.core.status().partitions.into_iter();
        let status = partitions.find(|its| its.slot == slot && !its.revoking);
        let is_stalled = status.is_some_and(|its| its.on_hold > within_reach);
        ensure(!is_stalled, "holds", || {
            format!("{offset:?} of {slot:?} is on hold, and can't be retried")
        })
    }

    /// Deferred keys share a quarter of the buffer. Until the next review, each key that has recovered may take all of it.
    fn read_within_limit(&mut self) -> Check {
        let before = self.member.core.load().0;
        let max = self.member.deferred_keys().iter().sum::<usize>()
            * (self.scenario.core.buffers.partition_records / 4);
        self.read();
        let added = self.member.core.load().0.saturating_sub(before);
        ensure(added <= max, "buffers", || {
            format!("a read has added {added} records")
        })
    }

    fn tick(&mut self) -> Check {
        let before = self.member.deferred_keys();
        let may_defer = self.partitions_that_may_defer();
        let was_member = self.member.core.lease_expired_at().is_none();
        self.member.core.tick(self.now);
        let has_expired = was_member && self.member.core.lease_expired_at().is_some();
        self.coverage.hit_many(
            Event::LeaseExpired,
            u64::from(has_expired && self.member.core.load().1 > 0),
        );
        deadlines::check_deadline_is_in_future(self.now, self.member.core.next_deadline())?;
        let status = self.member.core.status();
        self.coverage.hit_many(
            Event::SuspectWaited,
            status.routes[0].suspects.min(1) as u64,
        );
        let suspects = self.member.core.crash_suspects().take(1).count();
        self.coverage.hit_many(Event::CrashSuspect, suspects as u64);
        if self.scenario.tenants > 0 {
            let tenants = self
                .member
                .core
                .lane_snapshot(&BTreeSet::new(), 0, self.now)
                .tenants;
            let is_down = tenants.iter().any(|its| its.health == TenantHealth::Outage);
            self.coverage.hit_many(Event::TenantOutage, is_down.into());
        }
        for ((now, before), may_defer) in self
            .member
            .deferred_keys()
            .iter()
            .zip(&before)
            .zip(may_defer)
        {
            ensure(now <= before || may_defer, "needless deferral", || {
                format!("a healthy key of an unblocked partition is deferred: {status:?}")
            })?;
        }
        let mut partitions = status.partitions.into_iter().zip(before);
        partitions.try_for_each(|(status, before)| self.check_limits(status, before))
    }

    /// Returns for each partition whether the next tick may defer a key. By default, a healthy one must block its partition.
    fn partitions_that_may_defer(&self) -> Vec<bool> {
        let (scenario, core) = (&self.scenario, &self.member.core);
        if !(scenario.is_only_slow && scenario.defers_if_blocked && self.has_faults)
            || core.is_nearly_full()
        {
            return vec![true; scenario.partitions];
        }
        let partitions = core.status().partitions.into_iter();
        partitions
            .map(|its| its.paused || its.blocked_by_map || its.lanes_behind_map > 0)
            .collect()
    }

    /// Checks a partition after a tick, before which it had this many deferred keys.
    fn check_limits(&mut self, status: PartitionStatus, before: usize) -> Check {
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
        let is_probing = self.member.fairness.is_probing;
        self.coverage.hit_many(
            Event::DeferredUnderBreaker,
            u64::from(deferred.keys > before && is_probing),
        );
        self.coverage
            .hit_many(Event::RateLimited, u64::from(status.paced));
        self.coverage.hit_many(
            Event::AtKeyLimit,
            u64::from(deferred.keys == deferred.max_keys),
        );
        let is_only_slow = self.scenario.is_only_slow && self.has_faults;
        let max = if is_only_slow {
            deferred.max_keys / 2
        } else {
            deferred.max_keys
        };
        ensure(deferred.keys <= max, "key limit", || {
            format!("{deferred:?} exceeds {max} keys")
        })
    }

    pub(super) fn limit_starts(&mut self, records: u64) -> Check {
        self.member.core.limit_starts(records);
        self.member.core.tick(self.now);
        self.execute_actions()
    }

    fn inject(&mut self, fault: Fault) -> Check {
        // The first partition gets most of the records and faults.
        let partition = if self.rng.chance(600) {
            0
        } else {
            self.rng.below(self.scenario.partitions)
        };
        let (slot, log) = (
            PartitionSlot(partition as u32),
            &mut self.partitions[partition].log,
        );
        match fault {
            Fault::Append => (0..self.rng.between(1, 4)).for_each(|_| self.append(slot, None)),
            Fault::Toggle => {
                let class = self
                    .rng
                    .below(self.scenario.keys.min(self.scenario.classes));
                let (class, selector) = ([class as u8], self.scenario.selector());
                let tenant = self.scenario.tenant_of(Some(class));
                let header = |_: &str| tenant.as_ref().map(|tenant| &tenant[..]);
                let hash = selector.hash_of_record(Offset::ZERO, Some(&class), header);
                let lane = self.member.names.hashed(slot, hash.expect("a key"));
                self.member.core.toggle_deferral(slot, lane, self.now);
            }
            Fault::ChangeBadKeys if self.scenario.tenants > 0 && self.rng.chance(600) => {
                let is_down = |class: &u8| self.scenario.tenant_of(Some([*class])) == Some([0]);
                self.bad = (0..self.scenario.keys as u8).filter(is_down).collect();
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
                self.member.assignment(slot).is_revoking = true;
                self.member.core.revoking(slot);
            }
            Fault::Pause => {
                self.member.assignment(slot).is_paused_by_user = true;
                self.member.core.pause_by_user(slot);
            }
            Fault::Truncate => self.truncate(slot)?,
            Fault::Delete => log.delete_below(log.start + self.rng.below(12) as i64),
            Fault::Compact if log.records.len() > 1 => {
                log.records.remove(self.rng.below(log.records.len() - 1));
            }
            Fault::Compact => {}
            Fault::LimitStarts => {
                let records = self.rng.pick(&[0, 3, 20, 1_000]);
                self.limit_starts(records)?;
            }
            Fault::RejectSlowly => self.reject_slowly()?,
            Fault::PassTime => {
                self.now = self
                    .now
                    .after(Duration::from_millis(self.rng.pick(&[1, 30, 120, 400])));
            }
        }
        Ok(())
    }

    /// Appends a record with this key, or a random one.
    pub(super) fn append(&mut self, slot: PartitionSlot, key: Option<u8>) {
        let (keys, timestamp) = (self.scenario.keys, self.now_millis());
        // Low keys are more frequent.
        let random = self.rng.below(keys).min(self.rng.below(keys)) as u8;
        let key = key.or((!self.rng.chance(50)).then_some(random));
        let class = key.map(|key| [key % self.scenario.classes as u8]);
        let after_marker = i64::from(self.rng.chance(100));
        self.last_id += 1;
        if self.scenario.remembers_failures && self.has_faults && self.rng.chance(10) {
            self.crashes.poison.insert(self.last_id);
        }
        let partition = &mut self.partitions[slot.index()];
        partition
            .newest_ids
            .extend(key.map(|key| (key, self.last_id)));
        let log = &mut partition.log;
        log.records.push(Record {
            id: self.last_id,
            slot,
            offset: log.end + after_marker,
            key,
            class,
            tenant: self.scenario.tenant_of(class),
            leader_epoch: log.leader_epoch(),
            has_outputs: self.rng.chance(self.scenario.output_rate),
            has_causes: self.rng.chance(self.scenario.gate_rate),
            first_run_at: None,
            timestamp,
        });
        log.end += after_marker + 1;
    }

    /// Elects a new leader, which may lack the last records. Either consumer may have read further than the other.
    fn truncate(&mut self, slot: PartitionSlot) -> Check {
        let is_read = self
            .member
            .read
            .as_ref()
            .is_some_and(|(_, read)| read.slot() == slot);
        let races = is_read && self.rng.chance(500);
        if races {
            self.offer_records(usize::MAX);
        }
        let (lost, log) = (
            self.rng.pick(&[0, 0, 3, 12, 40]),
            &mut self.partitions[slot.index()].log,
        );
        log.elect(if races {
            self.member.assignment(slot).position
        } else {
            log.end - lost
        });
        (0..self.rng.below(10)).for_each(|_| self.append(slot, None));
        if races && !self.member.assignment(slot).is_revoking {
            self.fetch(slot)
        } else {
            Ok(())
        }
    }
}
