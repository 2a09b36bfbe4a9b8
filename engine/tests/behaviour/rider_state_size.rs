//! A rider state shares its commit with a growing hole map, and is never dropped for it.

use std::sync::Arc;
use std::sync::atomic::{AtomicI64, AtomicUsize, Ordering};

use keyway::{
    Builder, Causal, CommitMode, Failure, MapFormat, Outcome, Record, Rider, RiderState,
    StopReason, TroubleKind,
};
use keyway_causal::sections_of;

use super::cluster::TestEngine;
use super::world::{SECOND, base_builder, engine};

const LIMIT_CHARS: usize = 256;
/// The largest rider within that limit.
const MAX_BYTES: usize = 189;
/// More than a map within that limit can cover.
const RECORDS: u64 = 4_000;
/// More than a partition without space for a map completes, since it stops at its first waiting record.
const BEYOND_SERIAL: u64 = 20;

const MODES: [CommitMode; 2] = [
    CommitMode::Periodic(SECOND),
    CommitMode::Transactional(SECOND),
];

/// Returns a state's size from its count and `max_bytes`.
type Size = Arc<dyn Fn(u64, usize) -> usize + Send + Sync>;

/// The number of done records, padded to a size.
#[derive(Clone)]
struct Count(u64, Size);

impl RiderState for Count {
    type Update = ();

    fn apply(&mut self, (): &()) {
        self.0 += 1;
    }

    fn encode(&self, max_bytes: usize) -> Option<Vec<u8>> {
        let mut bytes = self.0.to_be_bytes().to_vec();
        bytes.resize(self.1(self.0, max_bytes), 7);
        Some(bytes)
    }
}

fn count_in(rider: &Rider) -> Option<u64> {
    Some(u64::from_be_bytes(*rider.bytes()?.first_chunk()?))
}

/// A service in which three in ten records wait until it has recovered.
#[derive(Clone, Default)]
struct Service {
    recovered_below: Arc<AtomicI64>,
}

impl Service {
    fn stateless(&self) -> Builder {
        let recovered_below = Arc::clone(&self.recovered_below);
        let handler = move |record: &Record| {
            let mut random = fastrand::Rng::with_seed(record.offset() as u64);
            if random.u8(..10) < 3 && record.offset() >= recovered_below.load(Ordering::Relaxed) {
                let after = 20 * SECOND;
                return Outcome::Failed(Failure::retry_after(after, "again"));
            }
            Outcome::done_with(())
        };
        base_builder()
            .metadata_limit(LIMIT_CHARS)
            .defer_keys(false)
            .handler(handler)
    }

    fn counting(&self, size: impl Fn(u64, usize) -> usize + Send + Sync + 'static) -> Builder {
        let size: Size = Arc::new(size);
        self.stateless().rider_state(move |assigned| {
            Count(count_in(&assigned.rider).unwrap_or(0), Arc::clone(&size))
        })
    }

    fn recover_below(&self, offset: i64) {
        self.recovered_below.store(offset, Ordering::Relaxed);
    }

    /// Checks that every record is counted once when the service has recovered.
    fn assert_recovers(&self, engine: &mut TestEngine, case: &str) {
        self.recover_below(i64::MAX);
        engine.advance(30 * SECOND);
        assert_eq!(stored(engine), (RECORDS as i64, Some(RECORDS)), "{case}");
    }
}

fn with_backlog(builder: Builder) -> TestEngine {
    let mut engine = engine(builder);
    for key in 0..RECORDS {
        engine.feed("t", 0, key.to_string(), "v");
    }
    engine.run().advance(5 * SECOND);
    engine
}

fn stored(engine: &TestEngine) -> (i64, Option<u64>) {
    let commit = engine.committed("t", 0).expect("a commit");
    (
        commit.offset,
        count_in(&sections_of(&commit.rider).application),
    )
}

fn completed(engine: &mut TestEngine) -> u64 {
    engine.status().completed
}

fn is_map_full(engine: &mut TestEngine) -> bool {
    engine
        .status()
        .troubles
        .iter()
        .any(|it| it.kind == TroubleKind::MapFull)
}

#[test]
fn full_map_leaves_space_for_the_state() {
    type Case = (
        &'static str,
        fn(u64, usize) -> usize,
        fn(Builder) -> Builder,
    );
    let cases: [Case; 6] = [
        ("largest", |_, _| MAX_BYTES, |it| it),
        (
            "growing",
            |count, _| (8 + count as usize).min(MAX_BYTES),
            |it| it,
        ),
        ("adaptive", |_, max_bytes| max_bytes, |it| it),
        ("causal", |_, _| 130, |it| it.causal(Causal::default())),
        ("ledger", |_, _| MAX_BYTES, |it| it.remember_failures()),
        ("java", |_, _| 100, java),
    ];
    for (case, size, change) in cases {
        for mode in MODES {
            let (service, case) = (Service::default(), format!("{case} {mode:?}"));
            let mut engine = with_backlog(change(service.counting(size)).commit_mode(mode));
            let done = completed(&mut engine);
            assert!((100..RECORDS * 6 / 10).contains(&done), "{case}: {done}");
            assert_eq!(stored(&engine).1, Some(done), "{case}");
            service.assert_recovers(engine.crash(), &case);
        }
    }
}

#[test]
fn only_a_large_state_shortens_the_map() {
    let service = Service::default();
    let alone = completed(&mut with_backlog(service.stateless()));
    let supplier = service.stateless().rider(|_| Some(vec![1; MAX_BYTES]));
    assert_eq!(completed(&mut with_backlog(supplier)), alone);
    let small = completed(&mut with_backlog(service.counting(|_, _| 8)));
    assert!(small * 100 >= alone * 90, "{small} of {alone}");
}

#[test]
fn restored_map_keeps_its_space() {
    let service = Service::default();
    let mut engine = with_backlog(service.counting(|_, _| 8));
    let larger = service
        .counting(|_, _| 8)
        .metadata_limit(LIMIT_CHARS * 5 / 4);
    let before = stored(&engine).1;
    engine.restart_as(larger).expect("valid");
    assert!(stored(engine.advance(5 * SECOND)).1 > before);
}

#[test]
fn restored_map_without_space_waits_quietly() {
    let service = Service::default();
    let mut engine = with_backlog(java(service.stateless()));
    let before = stored(&engine);
    engine
        .restart_as(java(service.counting(|_, _| 150)))
        .expect("valid");
    assert!(engine.advance(300 * SECOND).ended().is_none());
    assert!(engine.status().health.is_ready() && is_map_full(&mut engine));
    assert_eq!(stored(&engine), before);
}

#[test]
fn growth_margin_leaves_javas_map_space() {
    let mut engine = with_backlog(java(Service::default().counting(|_, _| MAX_BYTES - 18)));
    assert!(completed(&mut engine) > BEYOND_SERIAL);
}

#[test]
fn adaptive_state_leaves_javas_map_space() {
    let builder = Service::default().counting(|_, max_bytes| max_bytes);
    let mut engine = with_backlog(java(builder));
    assert!(completed(&mut engine) > BEYOND_SERIAL);
    assert_eq!(stored(&engine).1, Some(completed(&mut engine)));
}

#[test]
fn largest_state_blocks_no_caught_up_partition() {
    for format in [MapFormat::Compact, MapFormat::Java] {
        let service = Service::default();
        service.recover_below(i64::MAX);
        let mut engine = with_backlog(service.counting(|_, _| MAX_BYTES).map_format(format));
        assert_eq!(stored(&engine), (RECORDS as i64, Some(RECORDS)));
        assert!(!is_map_full(&mut engine));
    }
}

/// Returns an engine whose state has jumped to `bytes` beside a full map, and its last commit before that.
fn after_jump(
    service: &Service,
    change: impl FnOnce(Builder) -> Builder,
    bytes: usize,
) -> (TestEngine, (i64, Option<u64>)) {
    let size = Arc::new(AtomicUsize::new(8));
    let shared = Arc::clone(&size);
    let builder = service.counting(move |_, _| shared.load(Ordering::Relaxed));
    let mut engine = with_backlog(change(builder));
    let before = stored(&engine);
    size.store(bytes, Ordering::Relaxed);
    service.recover_below(before.0 + 1);
    engine.advance(20 * SECOND);
    (engine, before)
}

fn java(builder: Builder) -> Builder {
    builder.map_format(MapFormat::Java)
}

#[test]
fn outgrown_state_waits_for_a_shorter_map() {
    for is_causal in [false, true] {
        let change = |it: Builder| {
            if is_causal {
                it.causal(Causal::default())
            } else {
                it
            }
        };
        for (mode, recovers) in MODES.into_iter().flat_map(|it| [(it, true), (it, false)]) {
            let (service, case) = (Service::default(), format!("{mode:?}"));
            let (mut engine, before) =
                after_jump(&service, |it| change(java(it)).commit_mode(mode), 130);
            assert_eq!(stored(&engine), before, "{case}");
            if recovers {
                service.assert_recovers(&mut engine, &case);
            } else {
                let ended = engine.advance(100 * SECOND).ended();
                let has_stopped = matches!(ended, Some(Err(StopReason::CommitTooLarge { .. })));
                let holds_others = is_causal || matches!(mode, CommitMode::Transactional(_));
                assert_eq!(
                    (has_stopped, ended.is_some()),
                    (holds_others, holds_others),
                    "{case}: {ended:?}"
                );
                assert_eq!(stored(&engine), before, "{case}");
            }
        }
    }
}

#[test]
fn outgrown_state_delays_no_other_partition() {
    let (mut engine, before) = after_jump(&Service::default(), java, 130);
    for key in 0..20 {
        engine.feed("t", 1, key.to_string(), "v");
    }
    let other = engine
        .advance(2 * SECOND)
        .committed("t", 1)
        .expect("a commit");
    assert!(count_in(&other.rider) > Some(0));
    assert_eq!(stored(&engine), before);
}

#[test]
fn oversized_state_stops_the_member() {
    for mode in MODES {
        let (engine, before) = after_jump(
            &Service::default(),
            |it| it.commit_mode(mode),
            MAX_BYTES + 1,
        );
        let Some(Err(error @ StopReason::RiderState { .. })) = engine.ended() else {
            panic!("{:?}", engine.ended());
        };
        assert!(
            error.to_string().contains("190 bytes, and at most 189 fit"),
            "{error}"
        );
        assert_eq!(stored(&engine), before);
    }
}

#[test]
fn state_of_no_bytes_is_empty() {
    let engine = with_backlog(Service::default().counting(|_, _| 0));
    assert_eq!(
        engine.committed("t", 0).expect("a commit").rider,
        Rider::None
    );
}
