//! The failure ledger on a real broker: attempts across rebalances and restarts.

use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering::Relaxed};
use std::sync::{Arc, Mutex};

use keyway_tests::command::Running;
use keyway_tests::http_process::HttpProcess;
use keyway_tests::world::{WAIT_TIMEOUT, World};
use keyway_tests::{count, http_service};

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
        "--content-type=text/plain",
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
