//! Riders in the engine's commits: what is dropped as the metadata limit shrinks, failing rider suppliers, and
//! restarts.
//!
//! Needs the wall clock: suppliers run on a real thread with a timeout, and commits pass through librdkafka.

use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering as Atomic};
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use keyway::rider::read;
use keyway::testing::TestEngine;
use keyway::{
    Assigned, BadMetadata, Builder, Failure, Keyway, Outcome, Record, Rider, RiderReason,
    StopReason, metrics,
};
use keyway_offsets::{DEFAULT_MAX_WINDOW, HoleMap, Offset, OffsetRange, encode, text};
use keyway_tests::{count, telemetry, wait};

use crate::world::{Event, Gate, OpenOnDrop, Run, WAIT_TIMEOUT, World};

const AN_HOUR: Duration = Duration::from_secs(3_600);

fn to_offset(offset: i64) -> Offset {
    Offset::new(offset).expect("not negative")
}

/// Decodes offset metadata into its hole map and rider.
fn decode_metadata(offset: i64, text: &str) -> (HoleMap, Rider) {
    let metadata = read(to_offset(offset), text.as_bytes(), DEFAULT_MAX_WINDOW);
    let map = metadata
        .map
        .unwrap_or_else(|error| panic!("{text}: {error}"));
    (map.map, metadata.rider)
}

/// Returns the offsets and metadata that were committed for a partition.
pub(crate) fn commits(run: &Run, partition: i32) -> Vec<(i64, String)> {
    let events = run.seen.events();
    let of = |event| match event {
        Event::Committed(tp, offset, text) if tp.partition == partition => Some((offset, text)),
        _ => None,
    };
    events.into_iter().filter_map(of).collect()
}

#[track_caller]
fn until_commit(run: &Run, partition: i32, what: &str, is: impl Fn(i64, &str) -> bool) -> String {
    let found = wait::try_until(WAIT_TIMEOUT, || {
        commits(run, partition)
            .into_iter()
            .find_map(|(offset, text)| is(offset, &text).then_some(text))
    });
    found.unwrap_or_else(|| panic!("{what}: {:?}", commits(run, partition)))
}

/// The number of offsets in the partition with which the metadata limits are tested.
const OFFSET_COUNT: i64 = 800;

/// The size in bytes of the hole map for `OFFSET_COUNT` offsets: a magic byte, a two-byte length, a byte of padding, and
/// pseudo-random bits.
const HOLE_MAP_BYTES: usize = 4 + OFFSET_COUNT as usize / 8;

/// The offset of a hole that completes during the test, so that there is something to commit.
const FILLED_HOLE: i64 = 400;

/// Returns true if `offset` is incomplete when the test starts. The pattern is pseudo-random, except that the first
/// offset is incomplete and the last is complete.
fn is_incomplete(offset: i64) -> bool {
    let mut mixed = (offset as u64 + 1).wrapping_mul(0x9e37_79b9_7f4a_7c15);
    mixed = (mixed ^ (mixed >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
    mixed = (mixed ^ (mixed >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
    offset == 0
        || offset == FILLED_HOLE
        || (offset != OFFSET_COUNT - 1 && (mixed ^ (mixed >> 31)) & 1 == 0)
}

fn hole_map_with(is_hole: impl Fn(i64) -> bool) -> HoleMap {
    let holes = (0..OFFSET_COUNT)
        .filter(|offset| is_hole(*offset))
        .map(|offset| OffsetRange::single(to_offset(offset)));
    HoleMap::new(to_offset(0), OFFSET_COUNT - 1, holes).expect("a map")
}

#[test]
fn commits_reach_every_budget_step() {
    let world = World::filled(OFFSET_COUNT as u64);
    let before = hole_map_with(is_incomplete);
    let after = hole_map_with(|offset| is_incomplete(offset) && offset != FILLED_HOLE);
    // Base64 encodes three bytes as four characters, so 140 characters hold the hole map with one byte to spare.
    assert_eq!((HOLE_MAP_BYTES, encode(&after).text.len()), (104, 140));
    let cases = [
        // (limit in characters, rider bytes, expected rider, has a hole map, expected characters)
        (144, 1, Some(1), true, 144),
        (144, 2, Some(0), true, 144),
        (148, 4, Some(4), true, 148),
        (148, 5, Some(0), true, 144),
        (143, 1, None, true, 140),
        (140, 1, None, true, 140),
        (139, 99, Some(99), false, 136),
        (139, 100, Some(0), false, 4),
        (136, 99, Some(99), false, 136),
        (8, 3, Some(3), false, 8),
        (8, 4, Some(0), false, 4),
        (4, 1, Some(0), false, 4),
        (3, 1, None, false, 0),
    ];
    let start = |case: usize, builder: Builder, chars: usize| {
        let group = format!("case-{case}");
        world.commit_as_non_member(&group, 0, 0, &encode(&before).text);
        let builder = builder
            .group(&group)
            .map_format(keyway::MapFormat::Java)
            .metadata_limit(chars)
            .metadata_threshold(1.0);
        Run::of(builder.handler(|record: &Record| match record.offset() {
            FILLED_HOLE => Outcome::Done,
            _ => Outcome::Failed(Failure::retry_after(AN_HOUR, "again")),
        }))
    };
    let runs: Vec<(Run, usize)> = cases
        .iter()
        .enumerate()
        .map(|(case, &(chars, bytes, ..))| {
            let builder = world.builder().supplier_timeout(Duration::from_secs(5));
            let builder = builder.rider(move |_| Some(vec![7; bytes]));
            (start(case, builder, chars), case)
        })
        .collect();
    let bare = start(cases.len(), world.builder(), 4_096);
    for (run, case) in runs {
        let (chars, bytes, rider, has_map, length) = cases[case];
        let case_name = format!("a rider of {bytes} bytes in {chars} characters");
        run.until_done(1);
        let text = until_commit(&run, 0, &case_name, |_, text| {
            if has_map {
                text.len() >= 140 && decode_metadata(0, text).0 == after
            } else {
                true
            }
        });
        let expected = match rider {
            None => Rider::None,
            Some(0) => Rider::Dropped,
            Some(bytes) => Rider::Present(vec![7; bytes]),
        };
        let (found, found_rider) = decode_metadata(0, &text);
        assert_eq!((text.len(), found_rider), (length, expected), "{case_name}");
        assert_eq!(found.is_caught_up(), !has_map, "{case_name}");
        assert!(text.len() <= chars, "{case_name}");
        run.stop();
    }
    bare.until_done(1);
    let own = encode(&after).text;
    until_commit(&bare, 0, "the bare hole map", |_, text| text == own);
    bare.stop();
}

#[test]
fn stuck_supplier_drops_only_riders() {
    telemetry::keep();
    let world = World::of(2);
    let gate = Gate::default();
    let _open = OpenOnDrop(gate.clone());
    let (supplier_gate, calls) = (gate.clone(), Arc::new(AtomicUsize::new(0)));
    let hangs = Arc::new(AtomicBool::new(false));
    let began = Instant::now();
    let (called, has_hung) = (Arc::clone(&calls), Arc::clone(&hangs));
    let counted = || telemetry::counted(metrics::RIDER_SUPPLIER_FAILURES, "timed_out");
    let failed_before = counted();
    let run = world.start(|builder| {
        builder
            .supplier_timeout(Duration::from_millis(200))
            // A supplier that is slow once, on a busy machine, is called again.
            .rider_refresh(Duration::from_millis(100))
            .rider(move |context| {
                called.fetch_add(1, Atomic::SeqCst);
                if context.partition.partition == 0 && context.offset > 0 {
                    has_hung.store(true, Atomic::SeqCst);
                    supplier_gate.pass();
                }
                Some(b"well".to_vec())
            })
            .handler(|_: &Record| ())
    });
    run.until_assigned(2);
    // An earlier commit of the other partition would still have its rider.
    world.produce_to("t", (0..10).map(|n| (0, None, n.to_string())));
    let hangs = || hangs.load(Atomic::SeqCst).then_some(());
    wait::until("a supplier that hangs", WAIT_TIMEOUT, hangs);
    // Both partitions keep committing, round after round.
    for round in 1..=5_u64 {
        world.produce(20, 2);
        run.until_done(10 + 20 * round as usize);
        for (partition, before) in [(0, 10), (1, 0)] {
            let up_to = before + 10 * round as i64;
            let text = until_commit(&run, partition, "the commit", |offset, _| {
                count::exactly(offset, up_to)
            });
            let rider = decode_metadata(up_to, &text).1;
            assert_eq!(
                rider,
                Rider::Dropped,
                "the rider of partition {partition} in round {round}"
            );
        }
    }
    let stuck_at = calls.load(Atomic::SeqCst);
    assert!(counted() > failed_before);
    assert!(telemetry::counted(metrics::RIDER_SUPPLIER_FAILURES, "busy") > 0);
    // No other test in this process has a busy supplier.
    let logged_lines = telemetry::logged(&["could not get a partition's rider", "busy"]);
    let max = 1 + began.elapsed().as_secs() / 30;
    assert!(
        logged_lines.len() as u64 <= max,
        "at most one line per 30 s: {logged_lines:?}"
    );
    // Once the supplier returns, it is called again.
    gate.open();
    world.produce(20, 2);
    for (partition, end) in [(0, 70), (1, 60)] {
        until_commit(&run, partition, "a rider again", |offset, text| {
            count::exactly(offset, end)
                && decode_metadata(offset, text).1 == Rider::Present(b"well".to_vec())
        });
    }
    assert!(calls.load(Atomic::SeqCst) > stuck_at);
    run.stop();
}

#[test]
fn stuck_supplier_does_not_delay_stop() {
    let world = World::filled(10);
    let gate = Gate::default();
    let _open = OpenOnDrop(gate.clone());
    let run = world.start(|builder| {
        builder
            .supplier_timeout(Duration::from_millis(100))
            .rider(move |_| {
                gate.pass();
                None
            })
            .handler(|_: &Record| ())
    });
    run.until_done(10);
    assert!(run.stop().all_committed);
    let (offset, text) = world.committed(0).expect("a commit");
    assert_eq!(
        (offset, decode_metadata(offset, &text).1),
        (10, Rider::Dropped)
    );
}

#[test]
fn removal_of_a_rider_is_logged_once() {
    telemetry::keep();
    let builder = Keyway::connect("unused:9092")
        .group("g")
        .topics(["forgetful"]);
    let builder = builder
        .handler(|_: &Record| ())
        .rider(|commit| (commit.offset % 2 == 1).then(|| vec![7]));
    let mut engine = TestEngine::new(builder).expect("a valid configuration");
    let warnings = [(); 5].map(|()| {
        engine
            .feed("forgetful", 0, "k", "v")
            .advance(Duration::from_secs(2));
        telemetry::logged(&["forgetful", "removes the partition's rider"]).len()
    });
    assert_eq!(warnings, [0, 1, 1, 1, 1]);
}

/// Records the riders that are passed to `on_assigned`.
fn record_assignments(builder: Builder) -> (Builder, Arc<Mutex<Vec<Assigned>>>) {
    let assignments: Arc<Mutex<Vec<Assigned>>> = Arc::default();
    let sink = Arc::clone(&assignments);
    let builder =
        builder.on_assigned(move |assigned| sink.lock().expect("lock").push(assigned.clone()));
    (builder, assignments)
}

#[test]
fn final_commit_rider_is_restored() {
    telemetry::keep();
    let world = World::filled(10).with_short_sessions();
    let with_reason = |builder: Builder| {
        builder
            .rider(|context| Some(format!("{:?} {}", context.reason, context.offset).into_bytes()))
            .handler(|record: &Record| match record.offset() {
                3 => Outcome::Failed(Failure::retry_after(AN_HOUR, "again")),
                _ => Outcome::Done,
            })
    };
    let run = world.start(|builder| with_reason(builder.commit_interval(AN_HOUR)));
    run.until_done(9);
    run.stop();
    let (offset, text) = world.committed(0).expect("a commit");
    let rider = Rider::Present(format!("{:?} 3", RiderReason::Shutdown).into_bytes());
    assert_eq!(
        (offset, decode_metadata(offset, &text).1),
        (3, rider.clone())
    );
    assert_eq!(decode_metadata(offset, &text).0.hole_count(), 1);
    let (builder, assignments) = record_assignments(world.builder());
    let run = Run::of(with_reason(builder));
    run.until_assigned(1);
    run.stop();
    let assigned = assignments.lock().expect("lock").clone();
    assert_eq!((assigned.len(), assigned[0].offset), (1, 3));
    assert_eq!(assigned[0].rider, rider);
    assert!(!telemetry::logged(&["carry riders", "0.5.3.3", "group scrub"]).is_empty());
    assert!(!telemetry::samples(metrics::RIDER_BYTES).is_empty());
    let headroom = telemetry::samples(metrics::METADATA_HEADROOM);
    assert!(
        headroom.iter().all(|share| (0.0..=1.0).contains(share)),
        "{headroom:?}"
    );
    assert!(!headroom.is_empty() && !telemetry::samples(metrics::METADATA_DENSITY).is_empty());
}

#[test]
fn member_without_supplier_writes_marker() {
    let world = World::of(2).with_short_sessions();
    let marker = text::Alphabet::Dense.write(b"X\0\0");
    world.commit_as_non_member("g", 0, 0, "WAABBw==");
    world.produce(4, 4);
    let run = world.start(|builder| builder.handler(|_: &Record| ()));
    run.until_done(4);
    run.stop();
    let (offset, text) = world.committed(0).expect("a commit");
    assert_eq!((offset, &text), (2, &marker));
    assert_eq!(
        world.committed(1),
        Some((2, String::new())),
        "this partition had no rider"
    );
    // The next member finds the "rider dropped" marker and keeps it.
    world.produce(4, 4);
    let (builder, assignments) = record_assignments(world.builder());
    let run = Run::of(builder.handler(|_: &Record| ()));
    run.until_done(4);
    run.stop();
    assert_eq!(world.committed(0), Some((4, marker)));
    let mut riders: Vec<_> = assignments
        .lock()
        .expect("lock")
        .iter()
        .map(|assigned| assigned.rider.clone())
        .collect();
    riders.sort_by_key(|rider| rider.name());
    assert_eq!(riders, [Rider::Dropped, Rider::None]);
}

#[test]
fn bad_envelope_is_discarded_or_stops() {
    telemetry::keep();
    let world = World::filled(10).with_short_sessions();
    let text_of = |bytes: &[u8]| text::write(bytes);
    for (case, (bytes, reason, rider)) in [
        (
            &b"X\x00\x00X\x00\x00"[..],
            "nested_envelope",
            Rider::Unreadable,
        ),
        (b"X\x00\x09abc", "bad_envelope", Rider::Unreadable),
        (
            b"X\x00\x02hiQQQ",
            "unknown_magic",
            Rider::Present(b"hi".to_vec()),
        ),
    ]
    .into_iter()
    .enumerate()
    {
        let group = format!("bad-{case}");
        world.commit_as_non_member(&group, 0, 4, &text_of(bytes));
        let strict = world
            .builder()
            .group(&group)
            .bad_metadata(BadMetadata::Fail);
        let run = Run::of(strict.handler(|_: &Record| ()));
        match run.end() {
            Err(StopReason::BadMetadata {
                offset,
                reason: found,
                ..
            }) => {
                assert_eq!((offset, found), (4, reason));
            }
            other => panic!("{reason}: {other:?}"),
        }
        let before = telemetry::counted(metrics::METADATA_DISCARDED, reason);
        let (builder, assignments) = record_assignments(world.builder().group(&group));
        let run = Run::of(builder.handler(|_: &Record| ()));
        run.until_done(6);
        run.stop();
        assert_eq!(
            telemetry::counted(metrics::METADATA_DISCARDED, reason),
            before + 1
        );
        assert_eq!(
            assignments.lock().expect("lock")[0].rider,
            rider,
            "{reason}"
        );
    }
}

#[test]
fn idle_partition_commits_changed_rider() {
    let world = World::filled(5);
    let value = Arc::new(AtomicUsize::new(1));
    let source = Arc::clone(&value);
    let run = world.start(|builder| {
        builder
            .rider_refresh(Duration::from_millis(50))
            .rider(move |_| Some(source.load(Atomic::SeqCst).to_be_bytes().to_vec()))
            .handler(|_: &Record| ())
    });
    run.until_done(5);
    let of = |number: usize| Rider::Present(number.to_be_bytes().to_vec());
    let is = move |wanted: usize| {
        move |offset: i64, text: &str| offset == 5 && decode_metadata(offset, text).1 == of(wanted)
    };
    until_commit(&run, 0, "the first rider", is(1));
    let count_before = commits(&run, 0).len();
    value.store(2, Atomic::SeqCst);
    until_commit(&run, 0, "the second rider", is(2));
    let added = commits(&run, 0).len() - count_before;
    assert_eq!(added, 1, "one change, one commit");
    run.stop();
}
