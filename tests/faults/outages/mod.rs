//! Outputs during an outage, while partitions move. No output may pass an earlier one of its key, and each key must end on its newest.

mod case;
mod first_writes;
// check: soak
mod lost_responses;
mod sweep;
mod threads;

use std::thread;
use std::time::Duration;

use keyway_tests::checker::outputs::KeyOrder;
use keyway_tests::cluster::Cluster;
use keyway_tests::count;
use keyway_tests::proxy::{OFFSET_COMMIT, Outage, PRODUCE};
use keyway_tests::world::{Member, Protocol};

use self::case::{Case, KEYS, PARTITIONS};

/// Runs a test under each protocol.
fn under_each_protocol(test: impl Fn(Case<'_>, Protocol) + Sync) {
    thread::scope(|scope| {
        for &protocol in Protocol::selected() {
            let test = &test;
            scope.spawn(move || test(Case::new(Cluster::start(), protocol), protocol));
        }
    });
}

fn until_sending(member: &Member) {
    member.until("outputs in flight", |status| {
        count::at_least(status.sending, KEYS)
    });
}

#[track_caller]
fn assert_once_and_in_order(case: &Case<'_>, members: impl IntoIterator<Item = Member>) {
    for (key, versions) in case.finish(members) {
        assert_eq!(versions, case.all_versions(), "key {key}");
    }
}

#[test]
fn revoke_purges_outputs() {
    under_each_protocol(|mut case, protocol| {
        let first = case.start_first(|member| member);
        case.proxy.set_outage(Some(Outage::Writes));
        case.produce(3);
        until_sending(&first);
        let second = case.member("second").start();
        second.until_assigned(PARTITIONS / 2);
        case.produce(1);
        second.until_completed(4 * KEYS / 2);
        let status = first.status();
        assert_once_and_in_order(&case, [first, second]);
        assert_eq!(status.failed, 0, "{protocol}: a purge uses no attempt");
    });
}

#[test]
#[ignore = "faults"]
fn disconnected_member_purges_outputs() {
    under_each_protocol(|mut case, _| {
        let lease = Duration::from_secs(4);
        let first = case.start_first(|member| {
            member
                .short_session()
                .with(move |builder| builder.lease(lease))
        });
        case.proxy.set_outage(Some(Outage::Writes));
        case.produce(3);
        until_sending(&first);
        case.proxy.set_outage(Some(Outage::Network));
        let second = case.member("second").start();
        case.produce(1);
        second.until_completed(4 * KEYS);
        assert_once_and_in_order(&case, [first, second]);
    });
}

/// The member keeps its partitions, so the purged outputs are resent, and no handler runs again.
#[test]
#[ignore = "faults"]
fn renewed_lease_resends_in_order() {
    under_each_protocol(|mut case, _| {
        let lease = Duration::from_secs(3);
        let first = case.start_first(|member| member.with(move |builder| builder.lease(lease)));
        case.proxy.set_outage(Some(Outage::Writes));
        case.produce(3);
        until_sending(&first);
        case.proxy.hold(Some(OFFSET_COMMIT));
        first.until("an expired lease", |status| {
            let mut reasons = status.health.not_ready.iter();
            reasons.any(|reason| matches!(reason, keyway::NotReady::LeaseExpired { .. }))
        });
        case.proxy.hold(None);
        assert_once_and_in_order(&case, [first]);
        assert_eq!(
            case.world.seen(|seen| seen.started_by("first").len()),
            4 * KEYS
        );
    });
}

/// A request without a response can't be recalled. It delays the handover for a bounded time, and may be written after the next
/// owner's outputs. The keys that have stayed are in order.
#[test]
#[ignore = "faults"]
fn request_on_the_wire_is_abandoned() {
    under_each_protocol(|mut case, _| {
        let first = case.start_first(|member| {
            member
                .property("message.timeout.ms", "0")
                .property("socket.timeout.ms", "300000")
        });
        case.proxy.hold(Some(PRODUCE));
        case.produce(3);
        until_sending(&first);
        let second = case.member("second").start();
        second.until_completed(3 * KEYS / 2);
        first.until_assigned(PARTITIONS / 2);
        first.until("the end of the revoked outputs", |status| {
            count::exactly(status.buffered, 3 * KEYS / 2)
        });
        let kept = Vec::from_iter(
            first
                .status()
                .partitions
                .iter()
                .map(|its| its.partition.partition as usize),
        );
        case.proxy.hold(None);
        for (key, versions) in case.finish([first, second]) {
            let mut order = KeyOrder::of_key(&case.all_versions(), &versions);
            if !kept.contains(&(key % PARTITIONS)) {
                order.old_ends = 0;
            }
            assert!(order.is_kept(), "key {key}: {versions:?}");
        }
    });
}

/// The outage lasts until the outputs are reported as late. They are neither dropped nor reordered.
#[test]
#[ignore = "faults"]
fn outputs_outlast_message_timeout() {
    let mut case = Case::new(Cluster::start(), Protocol::selected()[0]);
    let first = case.start_first(|member| member.property("message.timeout.ms", "2000"));
    case.proxy.set_outage(Some(Outage::Writes));
    case.produce(10);
    first.until("the send error", |status| status.send_error.is_some());
    case.proxy.set_outage(None);
    first.until("recovery", |status| status.send_error.is_none());
    assert_once_and_in_order(&case, [first]);
    let calls = case.world.seen(|seen| seen.started_by("first").len());
    assert_eq!(calls, 11 * KEYS, "no call is repeated");
}
