//! Rider states that serde encodes: their stored bytes, upgrades, and what stops a member.

use keyway::{Builder, OldState, Outcome, Record, Rider, RiderError, SerdeState, StopReason};
use serde::{Deserialize, Serialize};

use super::cluster::TestEngine;
use super::world::{SECOND, base_builder, engine};

#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
struct First {
    total: u64,
}

impl SerdeState for First {
    const VERSION: u32 = 1;
    type Update = u64;

    fn apply(&mut self, amount: &u64) {
        self.total += amount;
    }
}

#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
struct Second {
    total: u64,
    last: Option<i64>,
}

impl SerdeState for Second {
    const VERSION: u32 = 2;
    type Update = u64;

    fn apply(&mut self, amount: &u64) {
        self.total += amount;
        self.last = Some(*amount as i64);
    }

    fn upgrade(old: OldState<'_>) -> Option<Self> {
        let total = match old.version() {
            0 => u64::from_be_bytes(old.bytes().try_into().ok()?),
            _ => old.decode::<First>()?.total,
        };
        Some(Self { total, last: None })
    }
}

/// Serializes, but can't be read back without field names.
#[derive(Clone, Default, Serialize, Deserialize)]
struct Sparse {
    #[serde(skip_serializing_if = "Option::is_none")]
    never: Option<u8>,
}

impl SerdeState for Sparse {
    const VERSION: u32 = 2;
    type Update = u64;

    fn apply(&mut self, _: &u64) {}

    fn upgrade(_: OldState<'_>) -> Option<Self> {
        Some(Self::default())
    }
}

fn adding<S: SerdeState>() -> Builder {
    let builder = base_builder().serde_state::<S>();
    builder.handler(|_: &Record| Outcome::done_with(150_u64))
}

fn stateless() -> Builder {
    base_builder().handler(|_: &Record| ())
}

/// Feeds a record, and returns the rider that is stored afterwards.
fn run_one(engine: &mut TestEngine) -> Rider {
    engine.feed("t", 0, "k", "v").advance(3 * SECOND);
    engine.committed("t", 0).expect("a commit").rider
}

/// Deploys a program that must stop without a commit, and returns its error.
fn stop_of(engine: &mut TestEngine, builder: Builder) -> String {
    let commit = engine.committed("t", 0);
    run_one(engine.restart_as(builder).expect("valid"));
    assert_eq!(engine.committed("t", 0), commit);
    match engine.ended() {
        Some(Err(error @ StopReason::RiderState { .. })) => error.to_string(),
        other => panic!("{other:?}"),
    }
}

/// These are the bytes of `rider/README.md`. They never change.
#[test]
fn stored_bytes_are_pinned() {
    let pinned = Rider::Present(vec![
        0x4B, 0x57, 0x56, 0x01, 0x02, 0x96, 0x01, 0x01, 0xAC, 0x02,
    ]);
    assert_eq!(run_one(&mut engine(adding::<Second>())), pinned);
    let state = Second {
        total: 150,
        last: Some(150),
    };
    assert_eq!(Second::from_rider(&pinned), Ok(state));
}

#[test]
fn older_and_hand_packed_states_are_upgraded() {
    let packed = stateless().rider(|_| Some(150_u64.to_be_bytes().to_vec()));
    for old in [adding::<First>(), packed] {
        let mut engine = engine(old);
        run_one(&mut engine);
        let rider = run_one(engine.restart_as(adding::<Second>()).expect("valid"));
        let state = Second {
            total: 300,
            last: Some(150),
        };
        assert_eq!(Second::from_rider(&rider), Ok(state));
    }
}

#[test]
fn newer_version_stops_the_member() {
    let mut engine = engine(adding::<Second>());
    run_one(&mut engine);
    let error = stop_of(&mut engine, adding::<First>());
    assert!(error.contains("version 2, which is newer"), "{error}");
    let rider = run_one(engine.restart_as(adding::<Second>()).expect("valid"));
    assert_eq!(Second::from_rider(&rider).map(|it| it.total), Ok(450));
}

#[test]
fn lost_state_stops_the_member() {
    let mut engine = engine(adding::<First>());
    run_one(&mut engine);
    let rider = run_one(engine.restart_as(stateless()).expect("valid"));
    assert_eq!(rider, Rider::Dropped);
    let error = stop_of(&mut engine, adding::<First>());
    assert!(error.contains("the state is lost"), "{error}");
}

#[test]
fn state_that_cannot_be_read_back_is_not_committed() {
    let mut engine = engine(adding::<First>());
    run_one(&mut engine);
    let error = stop_of(&mut engine, adding::<Sparse>());
    assert!(error.contains("skip_serializing_if"), "{error}");
}

#[test]
fn other_bytes_are_never_misread() {
    let read = |bytes: &[u8]| First::from_rider(&Rider::Present(bytes.to_vec()));
    assert_eq!(read(b"KWV\x01\x01\x07"), Ok(First { total: 7 }));
    assert!(matches!(
        read(b"\x07"),
        Err(RiderError::NoUpgrade { version: 0, .. })
    ));
    for bytes in [&b"KWV\x01\x01"[..], &b"KWV\x01\x01\x07\x00"[..]] {
        assert!(matches!(
            read(bytes),
            Err(RiderError::OtherType { version: 1, .. })
        ));
    }
    for bytes in [&b"KWV\x01"[..], &b"KWV\x01\x00\x07"[..]] {
        assert_eq!(read(bytes), Err(RiderError::Lost));
    }
    assert_eq!(First::from_rider(&Rider::Unreadable), Err(RiderError::Lost));
}
