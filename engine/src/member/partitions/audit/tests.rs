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
        if audit.take_due(false, false, now) {
            let unowned = BTreeSet::from_iter(has_gap(second).then(|| TopicPartition::new("t", 0)));
            let owners = GroupOwners {
                unowned,
                rank,
                members,
                is_spare: false,
            };
            audits.push(second);
            repairs.extend(
                audit
                    .on_result(AuditResult::Stable(owners), now)
                    .map(|it| (second, it)),
            );
        }
    }
    (audits, repairs)
}

fn classic() -> Audit {
    Audit::new(false, 10 * SECOND)
}

#[test]
fn gap_gets_one_resubscription_and_three_rejoins() {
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
    let mut audit = Audit::new(true, 10 * SECOND);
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
fn large_group_audits_about_every_two_seconds() {
    for members in [10, 50, 200] {
        let of_member = |rank| {
            run(&mut classic(), (rank, members), 3_000, |_| false)
                .0
                .len()
        };
        let total: usize = (0..members).map(of_member).sum();
        assert!((1_500..=2_200).contains(&total), "{members}: {total}");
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
            audit.on_result(AuditResult::Unsettled("timed out".to_owned()), now),
            None
        );
    }
    assert_eq!(audit.ownership.error(), Some("timed out"));
}
