//! The schedule of audits and repairs.

use super::*;

const SECOND: Duration = Duration::from_secs(1);

/// Runs one member's audits for `seconds`. Returns the seconds of its audits, and its repairs with theirs.
fn run(
    audit: &mut Audit,
    (rank, members): (u32, u32),
    seconds: u32,
    has_gap: impl Fn(u32) -> bool,
) -> (Vec<u32>, Vec<(u32, Repair)>) {
    audit.on_rebalance(Timestamp::ZERO);
    let (mut audits, mut repairs) = (Vec::new(), Vec::new());
    for second in 0..seconds {
        let now = Timestamp::ZERO.after(SECOND * second);
        if audit.take_due(Activity::Busy, now) {
            let unowned = BTreeSet::from_iter(has_gap(second).then(|| TopicPartition::new("t", 0)));
            let owners = GroupOwners {
                unowned,
                rank,
                members,
                is_spare: false,
                generation: 1,
            };
            audits.push(second);
            repairs.extend(
                audit
                    .on_result(AuditResult::Stable(owners), true, now)
                    .map(|it| (second, it)),
            );
        }
    }
    (audits, repairs)
}

fn classic() -> Audit {
    Audit::new(false, 10 * SECOND, 300 * SECOND)
}

#[test]
fn repairs_without_a_rebalance_are_limited() {
    let (_, repairs) = run(&mut classic(), (0, 1), 3_600, |_| true);
    let rejoin = Repair::Rejoin;
    assert_eq!(
        repairs,
        [
            (12, Repair::Resubscribe),
            (24, rejoin),
            (36, rejoin),
            (48, rejoin)
        ]
    );
}

#[test]
fn consumer_protocol_only_reports() {
    let mut audit = Audit::new(true, 10 * SECOND, 300 * SECOND);
    assert_eq!(run(&mut audit, (0, 1), 600, |_| true).1, []);
    assert!(audit.gap.is_some_and(|gap| gap.is_confirmed));
}

#[test]
fn slow_cooperative_revoke_is_no_gap() {
    for rank in 0..10 {
        let mut audit = classic();
        assert_eq!(run(&mut audit, (rank, 10), 22, |_| true).1, []);
        assert!(audit.gap.is_some_and(|gap| !gap.is_confirmed));
    }
}

#[test]
fn members_repair_in_turn_after_another_audit() {
    let first_repair = |rank, gap_ends| {
        run(&mut classic(), (rank, 10), 100, |at| at < gap_ends)
            .1
            .first()
            .map(|it| it.0)
    };
    assert_eq!(
        [0, 1, 9].map(|rank| first_repair(rank, 100)),
        [Some(22), Some(24), Some(40)]
    );
    assert_eq!(
        [0, 1, 9].map(|rank| first_repair(rank, 23)),
        [Some(22), None, None]
    );
}

#[test]
fn large_group_audits_a_gap_every_two_seconds() {
    for members in [10, 50, 200] {
        let of_member = |rank| {
            run(
                &mut Audit::new(true, SECOND, SECOND),
                (rank, members),
                3_000,
                |_| true,
            )
            .0
            .len()
        };
        let total: usize = (0..members).map(of_member).sum();
        assert!((1_500..=2_600).contains(&total), "{members}: {total}");
    }
}

#[test]
fn inconclusive_audit_becomes_unavailable_and_repairs_nothing() {
    let mut audit = classic();
    audit.on_rebalance(Timestamp::ZERO);
    for second in (0..=30).step_by(2) {
        assert_eq!(audit.ownership, Ownership::Pending);
        let now = Timestamp::ZERO.after(SECOND * second);
        assert_eq!(
            audit.on_result(AuditResult::Unsettled("timed out".to_owned()), true, now),
            None
        );
    }
    assert_eq!(audit.ownership.error(), Some("timed out"));
}

fn at(second: u32) -> Timestamp {
    Timestamp::ZERO.after(SECOND * second)
}

/// Returns a gap as the first of three members sees it.
fn gap_in(generation: i32) -> AuditResult {
    AuditResult::Stable(GroupOwners {
        unowned: BTreeSet::from([TopicPartition::new("t", 0)]),
        rank: 0,
        members: 3,
        is_spare: false,
        generation,
    })
}

fn settled(rank: (u32, u32)) -> Audit {
    let mut audit = classic();
    assert_eq!(run(&mut audit, rank, 1_000, |_| false).0, [2]);
    audit
}

/// Returns the seconds from the end of `settled` to the next audit.
fn next_audit(mut audit: Audit, activity: Activity) -> Option<u32> {
    (0..1_000).find(|second| audit.take_due(activity, at(1_000 + second)))
}

#[test]
fn settled_group_is_audited_only_after_an_event() {
    let activities = [
        Activity::Busy,
        Activity::Idle,
        Activity::Unassigned,
        Activity::LeaseExpired,
    ];
    assert_eq!(
        activities.map(|it| next_audit(settled((0, 1)), it)),
        [None, None, Some(10), Some(0)]
    );
    let mut audit = settled((0, 1));
    audit.on_count_changed(at(1_000));
    assert_eq!(next_audit(audit, Activity::Busy), Some(2));
}

#[test]
fn audits_are_staggered() {
    for (activity, expected) in [(Activity::Busy, [2, 62, 302]), (Activity::Idle, [0, 3, 15])] {
        let delays = [0, 100, 499].map(|rank| {
            let mut audit = settled((rank, 500));
            audit.on_rebalance(at(1_000));
            next_audit(audit, activity)
        });
        assert_eq!(delays, expected.map(Some));
    }
}

#[test]
fn errors_back_off() {
    let (mut audit, mut audits) = (classic(), Vec::new());
    for second in 0..1_000 {
        if audit.take_due(Activity::Busy, at(second)) {
            audit.on_result(AuditResult::Failed(String::new()), true, at(second));
            audits.push(second);
        }
    }
    assert_eq!(audits, [0, 20, 40, 80, 160, 320, 620, 920]);
}

#[test]
fn cooperative_repair_waits_for_the_rebalance_timeout() {
    for (is_eager, expected) in [(true, 22), (false, 302)] {
        let mut audit = classic();
        let repairs = |second: &u32| {
            audit.take_due(Activity::Busy, at(*second))
                && audit.on_result(gap_in(1), is_eager, at(*second)).is_some()
        };
        assert_eq!((0..1_000).find(repairs), Some(expected));
    }
}

#[test]
fn rebalances_of_other_members_count() {
    for (rebalanced_at, generation, expected) in [
        (10, 1, Some(Repair::Resubscribe)),
        (10, 2, Some(Repair::Rejoin)),
        (10, 3, Some(Repair::Resubscribe)),
        (10, 4, None),
        // Too early for a repair.
        (5, 4, Some(Repair::Resubscribe)),
    ] {
        let mut audit = classic();
        audit.on_result(gap_in(1), true, at(0));
        audit.on_rebalance(at(rebalanced_at));
        audit.on_result(AuditResult::Failed(String::new()), true, at(10));
        audit.on_result(gap_in(generation), true, at(30));
        assert_eq!(audit.on_result(gap_in(generation), true, at(40)), expected);
    }
}
