//! The failure ledger: which crashes the next process counts, and against which record.

use std::time::Duration;

use keyway_core::{CommitAnswer, CommitReason, CrashEvent, LedgerSetup, PartitionSlot, Restored};
use keyway_rider::{Rider, Sections};

use crate::support::{COMMIT_INTERVAL, Fixture, at, map, pool};

const SLOTS: [PartitionSlot; 2] = [PartitionSlot(0), PartitionSlot(1)];

/// A member with two partitions, and the commits that outlive it.
struct Process {
    id: u32,
    fixture: Fixture,
    stored: [Restored; 2],
}

impl Process {
    fn first() -> Self {
        let empty = SLOTS.map(|_| Restored {
            committed: Some(at(0)),
            start: at(0),
            progress: None,
            leader_epoch: None,
            rider: Rider::None,
        });
        Self::start(1, empty)
    }

    fn start(id: u32, stored: [Restored; 2]) -> Self {
        let mut config = pool(4);
        config.ledger = Some(LedgerSetup {
            process: id,
            mark_blamed: |payload, _| payload,
        });
        let mut fixture = Fixture::unassigned(config, 2);
        for (slot, restored) in (0..).zip(&stored) {
            fixture.restore(slot, restored);
        }
        let mut process = Self {
            id,
            fixture,
            stored,
        };
        process.store_commits();
        process
    }

    /// Returns the successor.
    fn crash(self) -> Self {
        Self::start(self.id + 1, self.stored)
    }

    /// Stores commits until the core plans no more.
    fn store_commits(&mut self) {
        let fixture = &mut self.fixture;
        fixture.advance_clock(COMMIT_INTERVAL);
        while fixture.core.commit_in_flight().is_some() {
            for part in &fixture.last_plan().partitions {
                self.stored[part.slot.index()] = Restored {
                    committed: Some(part.progress.committed()),
                    start: part.progress.committed(),
                    progress: Some(part.progress.clone()),
                    leader_epoch: part.leader_epoch,
                    rider: part.ledger.as_ref().map_or(Rider::None, |ledger| {
                        let mut sections = Sections::default();
                        sections.ledger = Some(ledger.encode(usize::MAX));
                        Rider::Present(sections.encode())
                    }),
                };
            }
            fixture.respond(CommitAnswer::Stored);
            fixture.advance_clock(COMMIT_INTERVAL);
        }
    }

    /// Starts a call in the second partition, begins to revoke both, and stores the final commit of `slots`.
    fn revoke_during_a_call(&mut self, slots: Option<&[PartitionSlot]>) {
        self.fixture.arrive_at(1, &[(0, "poison")]);
        self.fixture.with(|core, now| {
            SLOTS.into_iter().for_each(|slot| core.revoking(slot));
            core.commit_now(CommitReason::Revoke, slots, now);
        });
        self.store_commits();
        assert_eq!(self.fixture.running_of(1), [0]);
    }

    /// Delivers records of the first partition, and stores the commits that they wait for.
    fn fetch(&mut self, leader_epoch: i32, records: &[(i64, &str)]) {
        self.fixture.leader_epoch = Some(leader_epoch);
        self.fixture.arrive(records);
        self.store_commits();
    }

    fn run_until_poison(&mut self) {
        self.fetch(0, &[(0, "failing"), (1, "poison")]);
        if self.fixture.running() == [0] {
            self.fixture.fail(&[0]);
            self.store_commits();
        }
        assert!(self.fixture.running().contains(&1));
    }

    fn finish_only_call(&mut self, offset: i64) {
        assert_eq!(self.fixture.running(), [offset]);
        self.fixture.done(&[offset]);
        self.store_commits();
    }

    fn events(&mut self) -> Vec<CrashEvent> {
        std::mem::take(&mut self.fixture.crash_events)
    }
}

#[test]
fn revoke_closes_only_its_own_ledgers() {
    let mut process = Process::first();
    process.revoke_during_a_call(Some(&SLOTS[..1]));
    assert_eq!(process.crash().events(), [CrashEvent::Crashed(SLOTS[1], 1)]);
}

/// A ledger that stayed open would make a crash of each revoke that times out.
#[test]
fn crash_after_final_commit_is_not_counted() {
    for slots in [Some(&SLOTS[..]), None] {
        let mut process = Process::first();
        process.revoke_during_a_call(slots);
        let mut next = process.crash();
        assert_eq!(next.events(), []);
        next.fixture.arrive_at(1, &[(0, "poison")]);
        assert_eq!(next.fixture.running_of(1), [0]);
        assert!(
            next.crash()
                .events()
                .contains(&CrashEvent::Crashed(SLOTS[1], 1))
        );
    }
}

#[test]
fn crashes_count_until_log_is_committed() {
    let mut process = Process::first().crash().crash();
    let is_in_loop = |process: &Process| {
        let loops = process.fixture.core.crash_loops();
        loops.iter().any(|its| its.slot == SLOTS[0])
    };
    let epoch = process.fixture.epochs[0];
    process.fixture.arrive(&[(0, "a")]);
    process
        .fixture
        .with(|core, now| core.position_reached(SLOTS[0], epoch, at(1), now));
    process.store_commits();
    assert!(is_in_loop(&process), "the log is only fetched");
    process.fixture.done(&[0]);
    process.fixture.advance_clock(Duration::ZERO);
    assert!(is_in_loop(&process), "the log is only complete");
    process.store_commits();
    assert!(!is_in_loop(&process));
}

/// Returns a process that has crashed on record 1 so often that its successor blames it. Record 0 keeps failing.
fn last_crash_of_poison() -> Process {
    let mut process = Process::first();
    for _ in 0..5 {
        process.run_until_poison();
        process = process.crash();
    }
    process.run_until_poison();
    assert!(
        process
            .events()
            .contains(&CrashEvent::Alone(SLOTS[0], at(1), 2))
    );
    process
}

#[test]
fn truncation_clears_suspects() {
    for log_start in [0, 1] {
        let mut process = last_crash_of_poison();
        process.stored[0].start = at(log_start);
        let mut next = process.crash();
        next.fetch(1, &[(1, "healthy")]);
        assert_eq!(next.fixture.running(), [1]);
    }
}

/// A documented limit. Once retention has passed the committed offset, commits have no leader epoch until a record is
/// fetched. After a crash in between, nothing shows that another record has the suspect's offset.
#[test]
fn truncation_can_misattribute_crashes() {
    let mut process = last_crash_of_poison();
    process.stored[0].start = at(1);
    let mut next = process.crash().crash();
    assert_eq!(next.stored[0].leader_epoch, None);
    next.fetch(1, &[(1, "healthy"), (2, "other"), (3, "healthy")]);
    assert!(next.events().contains(&CrashEvent::Blamed(SLOTS[0], at(1))));
    assert_eq!(next.fixture.on_hold, [(1, false)]);

    next.finish_only_call(2);
    assert_eq!(
        next.stored[0].progress,
        Some(map(1, 2, &[1]).into()),
        "nothing is lost"
    );

    assert!(
        next.fixture
            .with(|core, now| core.retry_record(SLOTS[0], at(1), now))
    );
    next.store_commits();
    next.finish_only_call(1);
    next.finish_only_call(3);
    assert_eq!(next.stored[0].committed, Some(at(4)));
}
