//! Tests undecodable headers and size limits.

use keyway_causal::{CausalStop, StampError};
use keyway_core::Mutant;

use crate::bench::{A0, B0, Bench, Committed, Payload, Setup, a0, causes, x0};
use crate::case;

fn malformed() -> Payload {
    Payload(vec![b"\x01\xff".to_vec()], None)
}

#[test]
fn undecodable_header_stops_member() {
    case(&[Mutant::UndecodableIsNone], || {
        for value in [&b""[..], b"\x01\xff", b"\x02\x00", b"\x01\x00\x00"] {
            let mut bench = Bench::owning_all();
            let payload = Payload(vec![value.to_vec()], None);
            bench.deliver_payloads(A0, vec![(0, payload), (1, Payload::default())]);
            let is_expected = matches!(
                bench.stop,
                Some(CausalStop::Undecodable { channel, offset: 0, .. }) if channel == a0()
            );
            assert!(is_expected, "{value:?}: {:?}", bench.stop);
            assert!(!bench.is_running(A0, 0));
        }
    });
}

#[test]
fn duplicate_header_stops_member() {
    case(&[Mutant::UndecodableIsNone], || {
        let mut bench = Bench::owning_all();
        let twice = Payload(vec![causes(&[]), causes(&[(x0(), 3)])], None);
        bench.deliver_payloads(A0, vec![(0, twice)]);
        assert!(matches!(bench.stop, Some(CausalStop::Undecodable { .. })));
        assert!(!bench.is_running(A0, 0));
    });
}

/// Returns the settings of a member whose operator has accepted the record a0@0.
fn setup_accepting_bad_header() -> Setup {
    let mut setup = Setup::default();
    setup
        .config
        .undecodable_accepted
        .insert(("a".to_owned(), 0, 0));
    setup
}

#[test]
fn accepted_record_runs_but_blocks_sends() {
    let mut bench = Bench::with(setup_accepting_bad_header());
    bench.assign(A0, &Committed::default());
    assert!(bench.try_stamp().is_ok());
    bench.deliver_payloads(A0, vec![(0, malformed())]);
    assert!(bench.is_running(A0, 0) && bench.stop.is_none());
    assert!(matches!(
        bench.try_stamp(),
        Err(StampError::FrontierLost { .. })
    ));
}

#[test]
fn sends_stay_blocked_after_assignment() {
    let none = Committed::default();
    let mut bench = Bench::with(setup_accepting_bad_header());
    bench.assign(A0, &none);
    bench.deliver_payloads(A0, vec![(0, malformed())]);
    bench.assign(B0, &none);
    assert!(bench.try_stamp().is_err());
}

#[test]
fn sends_stay_blocked_for_next_owner() {
    let mut committed = Committed::default();
    let mut bench = Bench::with(setup_accepting_bad_header());
    bench.assign(A0, &committed);
    bench.deliver_payloads(A0, vec![(0, malformed())]);
    bench.finish(A0, 0);
    bench.commit(&mut committed);
    let mut next = Bench::new();
    next.assign(A0, &committed);
    assert!(next.try_stamp().is_err());
}

#[test]
fn oversized_header_stops_member() {
    let mut setup = Setup::default();
    setup.config.causes_budget = 40;
    let mut bench = Bench::with(setup);
    bench.assign(A0, &Committed::default());
    bench.deliver(A0, &[(0, &[(x0(), 1)])]);
    assert_eq!(bench.stop, None);
    let many: Vec<_> = (0..5).map(|p| (crate::bench::channel(9, p), 1)).collect();
    bench.deliver(A0, &[(1, &many)]);
    assert!(matches!(
        bench.stop,
        Some(CausalStop::HeaderTooLarge { .. })
    ));
    assert!(!bench.is_running(A0, 1));
}

#[test]
fn oversized_frontier_stops_member() {
    let mut setup = Setup::default();
    setup.config.causes_budget = 60;
    let mut bench = Bench::with(setup);
    bench.assign(A0, &Committed::default());
    for partition in 0..6 {
        bench.deliver(
            A0,
            &[(
                i64::from(partition),
                &[(crate::bench::channel(9, partition), 1)],
            )],
        );
    }
    assert!(matches!(
        bench.stop,
        Some(CausalStop::FrontierTooLarge { .. })
    ));
}

#[test]
fn oversized_shard_blocks_only_sends() {
    let mut bench = Bench::with(Setup {
        cap_chars: 80,
        ..Setup::default()
    });
    bench.assign(A0, &Committed::default());
    let many: Vec<_> = (10..20)
        .map(|topic| (crate::bench::channel(topic, 0), 1))
        .collect();
    bench.deliver(A0, &[(0, &many)]);
    assert!(bench.plan(None).is_some() && bench.stop.is_none());
    assert!(bench.core.gate().may_stamp().is_err());
}
