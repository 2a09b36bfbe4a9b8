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
                own: BTreeSet::new(),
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
    Audit::new(false, RevokeWait::within(300 * SECOND), 300 * SECOND)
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
    let mut audit = consumer();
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
                &mut Audit::new(true, RevokeWait::fixed(SECOND), SECOND),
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
        own: BTreeSet::new(),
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
fn gap_is_reported_after_the_longest_revoke() {
    for (mut audit, expected) in [(classic(), 112), (consumer(), 22)] {
        let confirms = |second: &u32| {
            if audit.take_due(Activity::Busy, at(*second)) {
                audit.on_result(gap_in(1), false, at(*second));
            }
            audit.gap.as_ref().is_some_and(|gap| gap.is_confirmed)
        };
        assert_eq!((0..1_000).find(confirms), Some(expected));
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

fn consumer() -> Audit {
    Audit::new(true, RevokeWait::within(300 * SECOND), 300 * SECOND)
}

/// A member that has received partition 0.
fn steady() -> MemberView<'static> {
    MemberView {
        owns: &|it| it.partition == 0,
        has_assignment: true,
        is_rebalancing: false,
        is_eager: false,
    }
}

/// Returns a stable group in which the member has this partition.
fn listing(partition: i32) -> AuditResult {
    AuditResult::Stable(GroupOwners {
        unowned: BTreeSet::new(),
        own: BTreeSet::from([TopicPartition::new("t", partition)]),
        rank: 0,
        members: 2,
        is_spare: false,
        generation: 1,
    })
}

/// Returns the seconds at which the member rejoins.
fn rejoins(
    audit: &mut Audit,
    member: &MemberView<'_>,
    seconds: std::ops::Range<u32>,
    result: impl Fn(u32) -> AuditResult,
) -> Vec<u32> {
    Vec::from_iter(seconds.filter(|&second| {
        audit.take_due(Activity::Busy, at(second))
            && matches!(
                audit.on_response(result(second), member, at(second)),
                Some((Repair::Rejoin, _))
            )
    }))
}

#[test]
fn lost_assignment_rejoins_with_backoff() {
    for has_assignment in [true, false] {
        let (mut audit, member) = (
            consumer(),
            MemberView {
                has_assignment,
                ..steady()
            },
        );
        assert_eq!(
            rejoins(&mut audit, &member, 0..3_000, |_| listing(1)),
            [30, 90, 210, 450, 930, 1_890, 2_850]
        );
        assert_eq!(audit.ownership, Ownership::Incomplete);
        // A recovery resets the backoff.
        audit.on_response(listing(0), &steady(), at(3_000));
        assert_eq!(audit.ownership, Ownership::Complete);
        audit.on_rebalance(at(3_000));
        assert_eq!(
            rejoins(&mut audit, &member, 3_000..3_050, |_| listing(2)),
            [3_032]
        );
    }
}

#[test]
fn late_assignment_needs_no_rejoin() {
    for arrives_at in [0, 5, 30] {
        let mut audit = consumer();
        let result = |second: u32| listing(i32::from(second < arrives_at));
        assert!(rejoins(&mut audit, &steady(), 0..600, result).is_empty());
        assert_eq!(audit.ownership, Ownership::Complete);
    }
}

#[test]
fn slow_reconciliation_needs_no_rejoin() {
    let restoring = MemberView {
        is_rebalancing: true,
        ..steady()
    };
    assert!(rejoins(&mut consumer(), &restoring, 0..3_600, |_| listing(1)).is_empty());
    let reconciling = |second: u32| match second {
        0 => listing(1),
        _ => AuditResult::Unsettled(String::new()),
    };
    assert!(rejoins(&mut consumer(), &steady(), 0..3_600, reconciling).is_empty());
}

#[test]
fn classic_member_does_not_check_delivery() {
    assert!(rejoins(&mut classic(), &steady(), 0..600, |_| listing(1)).is_empty());
}

#[test]
fn progress_resets_the_delivery_timeout() {
    let events: [fn(&mut Audit); 3] = [
        |audit| audit.on_rebalance(at(20)),
        |audit| drop(audit.on_response(listing(2), &steady(), at(20))),
        |audit| drop(audit.on_response(AuditResult::Unsettled(String::new()), &steady(), at(20))),
    ];
    for event in events {
        let mut audit = consumer();
        audit.on_response(listing(1), &steady(), at(0));
        event(&mut audit);
        assert_eq!(
            rejoins(&mut audit, &steady(), 40..100, |_| listing(1)),
            [70]
        );
    }
}

#[test]
fn new_member_epoch_triggers_an_audit() {
    for (mut audit, epoch, expected) in [
        (consumer(), Some(2), Some(2)),
        (consumer(), Some(1), None),
        (consumer(), None, None),
        (classic(), Some(2), None),
    ] {
        audit.on_response(listing(0), &steady(), at(0));
        audit.poll_epoch(|| epoch, at(1_000));
        assert_eq!(next_audit(audit, Activity::Busy), expected);
    }
}
