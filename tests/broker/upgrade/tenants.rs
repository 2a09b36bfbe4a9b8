//! Takeovers between the current and the last release, with a rider, a failure ledger and a deferred tenant.

use std::collections::BTreeMap;
use std::path::Path;

use keyway::KeySelector;
use keyway_offsets::{DEFAULT_MAX_WINDOW, Offset};
use keyway_rider::Sections;
use keyway_rider::ledger::Ledger;
use keyway_tests::cluster::Committed;
use keyway_tests::command;
use keyway_tests::event_log::{EventLog, Kind};
use keyway_tests::world::{CLEAN, WAIT_TIMEOUT, World, progress};
use keyway_tests::{count, http_service, released, wait};

use super::{KEYS, assert_each_finished_once, run_arguments, run_until, started_offsets};

/// A lane is deferred only while the buffer is full, and the others may have left it by then. So for the first member, each lane
/// of the failing tenant fills the smallest buffer by itself, with values of 42 kB.
const RECORDS_PER_TAKEOVER: [usize; 3] = [12_000, 2_000, 2_000];

/// The value of `--tenant-lanes`: too few for the tenant's circuit breaker, so its records use attempts.
const LANES: u16 = 4;

const OPTIONS: [&str; 6] = [
    "--tenant=prefix:/",
    "--tenant-lanes=4",
    "--remember-failures",
    "--retry=1s,1,1s,0",
    "--circuit=off",
    // A small buffer, so that the failing tenant is deferred.
    "--memory-budget=16MiB",
];

fn record(n: usize) -> (Option<i32>, Option<String>, String) {
    let (tenant, value) = match n % KEYS {
        0 => ("bad".to_owned(), "bad".repeat(14_000)),
        other => (format!("tenant-{other}"), String::new()),
    };
    (Some(0), Some(format!("{tenant}/{}", n / KEYS % 50)), value)
}

fn sections(commit: &Committed) -> Option<Sections> {
    let offset = Offset::new(commit.offset)?;
    let rider = keyway_rider::read(offset, &commit.metadata, DEFAULT_MAX_WINDOW).rider;
    Sections::decode(rider.bytes()?)
}

fn ledger(commit: &Committed) -> Option<Ledger> {
    Ledger::decode(&sections(commit)?.ledger?)
}

/// Returns the attempts that each failing record has used, by offset.
fn used_attempts(ledger: &Ledger) -> BTreeMap<i64, u32> {
    let attempts = ledger.attempts.iter();
    attempts.map(|it| (it.offset.get(), it.count)).collect()
}

/// Waits until the commit lacks only the failing tenant, each of whose lanes has used more attempts than `before`.
fn until_deferred(world: &World<'_>, before: &BTreeMap<i64, u32>) {
    let end = world.produced().len() as i64;
    wait::until("a commit with the tenant's lanes", WAIT_TIMEOUT, || {
        let commit = world.committed().pop()?;
        let mut used = used_attempts(&ledger(&commit)?);
        used.retain(|offset, count| Some(&*count) > before.get(offset));
        let is_at_end = count::exactly(progress(&commit).map().base().get(), end);
        (is_at_end && count::exactly(used.len(), usize::from(LANES))).then_some(())
    });
}

/// Asserts that the commit has a tenant selector, the rider and a closed ledger. Returns the ledger's attempts.
fn assert_handover(commit: &Committed) -> BTreeMap<i64, u32> {
    let progress = progress(commit);
    let selector = KeySelector::TenantLanes {
        tenant: KeySelector::KeyPrefix("/".into()).into(),
        lanes: LANES,
    };
    assert_eq!(progress.selector(), &selector);
    assert_eq!(progress.key_offsets().len(), usize::from(LANES));
    let application = sections(commit).expect("sections").application;
    assert_eq!(application.bytes(), Some(&b"rider"[..]));
    let ledger = ledger(commit).expect("a ledger");
    assert_eq!((ledger.marks.process, ledger.marks.crashes), (None, 0));
    assert_eq!(ledger.attempts.len(), usize::from(LANES));
    used_attempts(&ledger)
}

fn first_attempt(log: &EventLog, offset: i64) -> Option<u32> {
    let mut starts = log.events.iter().filter(|event| event.kind == Kind::Start);
    let first = starts.find(|event| event.offset == Offset::new(offset));
    first.map(|event| event.attempt)
}

/// Runs a member until `wait` returns, and stops it.
fn run(world: &World<'_>, program: &Path, handler: &str, wait: impl FnOnce()) -> EventLog {
    let mut options = [&["--handler", handler][..], &OPTIONS].concat();
    options.extend(
        handler
            .starts_with("http")
            .then_some("--content-type=text/plain"),
    );
    run_until(program, &run_arguments(world, &options), |_| wait())
}

#[test]
#[ignore = "upgrade"]
fn takeovers_share_rider_ledger_and_tenants() {
    let (current, previous) = (command::keyway(), released::LAST.keyway());
    let world = World::new(1);
    let url = http_service::start(|request| {
        if request.body.contains("bad") {
            "500 Down"
        } else {
            "200 OK"
        }
    });
    let (mut logs, mut before) = (Vec::new(), BTreeMap::new());

    for (program, records) in [current, previous, current]
        .into_iter()
        .zip(RECORDS_PER_TAKEOVER)
    {
        let new = world.produce((0..records).map(record));
        let log = run(&world, program, &url, || until_deferred(&world, &before));
        let used = assert_handover(&world.committed()[0]);

        let offsets = new.iter().map(|record| record.offset);
        let healthy = offsets.filter(|offset| offset % KEYS as i64 != 0);
        let expected = healthy.chain(used.keys().copied()).collect();
        assert_eq!(started_offsets(&log), expected, "{program:?}");
        for (&offset, count) in &before {
            assert_eq!(first_attempt(&log, offset), Some(count + 1), "{program:?}");
        }
        logs.push(log);
        before = used;
    }

    // The tenant recovers. Its key offsets stay until the catch-up has read past its last record, to the end.
    let end = world.produced().len() as i64;
    logs.push(run(&world, previous, "noop", || {
        wait::until("a commit at the end", WAIT_TIMEOUT, || {
            world
                .committed()
                .pop()
                .filter(|it| count::exactly(it.offset, end))
        });
    }));
    assert_each_finished_once(&world, logs, &CLEAN);
}
