//! The failure ledger on a real broker: attempts across rebalances and restarts, and release 0.1.2.

use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering::Relaxed};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use keyway::Rider;
use keyway_offsets::{DEFAULT_MAX_WINDOW, Offset};
use keyway_rider::Sections;
use keyway_tests::command::Running;
use keyway_tests::event_log::{EventLog, Kind};
use keyway_tests::http_process::HttpProcess;
use keyway_tests::world::{WAIT_TIMEOUT, World};
use keyway_tests::{count, http_service, released, wait};

use crate::park::retry_topic;

fn run_arguments(world: &World<'_>, more: &[&str]) -> Vec<String> {
    let own = [
        "run",
        "--brokers",
        world.cluster.bootstrap(),
        "--group",
        &world.group,
        "--topic",
        &world.topic,
    ];
    own.iter().chain(more).map(ToString::to_string).collect()
}

fn borrowed(arguments: &[String]) -> Vec<&str> {
    arguments.iter().map(String::as_str).collect()
}

fn stop(member: Running) {
    member.signal("TERM");
    assert!(member.join(WAIT_TIMEOUT).success());
}

fn stored_rider(world: &World<'_>) -> Option<Rider> {
    let commit = world.committed().pop()?;
    let offset = Offset::new(commit.offset)?;
    Some(keyway_rider::read(offset, &commit.metadata, DEFAULT_MAX_WINDOW).rider)
}

#[test]
fn attempts_and_retry_after_survive_restarts() {
    static MAY_FAIL: AtomicBool = AtomicBool::new(false);
    let world = World::new(1);
    world.produce([(Some(0), Some("a"), "bad"), (Some(0), Some("b"), "locked")]);
    let (attempts, locked) = (
        Arc::new(Mutex::new(Vec::new())),
        Arc::new(AtomicUsize::new(0)),
    );
    let (attempts_seen, locked_seen) = (Arc::clone(&attempts), Arc::clone(&locked));
    let url = http_service::start(move |request| {
        if request.body.contains("locked") {
            locked_seen.fetch_add(1, Relaxed);
            return "500 Locked\r\nretry-after: 3600";
        }
        // A rejection uses no attempt, so each member uses exactly one.
        if !MAY_FAIL.swap(false, Relaxed) {
            return "429 Busy";
        }
        attempts_seen.lock().expect("lock").push(request.attempt);
        "500 Bad"
    });
    let dead = retry_topic(&world, &[]);
    let more = [
        "--handler",
        &url,
        "--dead-letter",
        &dead,
        "--retry=700ms,1,700ms,5",
        "--circuit=off",
        "--remember-failures",
    ];
    let arguments = run_arguments(&world, &more);
    // Only the first member calls the locked record too.
    for failures in [2, 1, 1, 1, 1] {
        MAY_FAIL.store(true, Relaxed);
        let member = HttpProcess::command(&borrowed(&arguments));
        // A call that fails during the shutdown would not count.
        member.until_status("the failures", |status| {
            count::exactly(&status["totals"]["failed"], failures)
        });
        stop(member.process);
    }
    assert_eq!(*attempts.lock().expect("lock"), [1, 2, 3, 4, 5]);
    assert_eq!(locked.load(Relaxed), 1);
    assert_eq!(world.cluster.read(&dead).len(), 1);
}

/// Leaves a ledger and holes, and has 0.1.2 finish the partition. With an application's rider, it first turns the ledger off.
fn assert_previous_release_takes_over(rider: Option<&'static [u8]>) {
    const RECORDS: usize = 200;
    let world = World::new(1);
    world.fill(RECORDS, RECORDS);
    world.fail(|_, offset| offset % 20 == 0);
    let member = |name, has_ledger: bool| {
        world.member(name).with(move |mut builder| {
            if let Some(rider) = rider {
                builder = builder.rider(|_| Some(rider.to_vec()));
            }
            let builder = builder.retry_delay(Duration::from_secs(3_600));
            if has_ledger {
                builder.remember_failures()
            } else {
                builder
            }
        })
    };
    let first = member("first", true).start();
    world.until_finished(RECORDS - 10);
    first.end();
    let sections = stored_rider(&world).and_then(|rider| Sections::decode(rider.bytes()?));
    assert!(sections.is_some_and(|sections| sections.ledger.is_some()));
    if let Some(rider) = rider {
        let second = member("second", false).start();
        wait::until("the plain rider", WAIT_TIMEOUT, || {
            stored_rider(&world).filter(|stored| stored.bytes() == Some(rider))
        });
        second.end();
    }

    let folder = tempfile::tempdir().expect("a temporary directory");
    let events = folder.path().join("events");
    let more = [
        "--records=10",
        "--handler=noop",
        &format!("--events={}", events.display()),
    ];
    let arguments = run_arguments(&world, &more);
    let member = Running::program(released::V0_1_2.keyway(), &borrowed(&arguments));
    assert!(member.join(WAIT_TIMEOUT).success());
    assert_eq!(EventLog::read(&events).count(Kind::Done), 10);
    assert_eq!(world.committed()[0].offset, RECORDS as i64);
}

#[test]
#[ignore = "legacy"]
fn previous_release_takes_over_from_a_ledger() {
    assert_previous_release_takes_over(None);
    assert_previous_release_takes_over(Some(b"mine"));
}
