//! The ledger as a section of the rider.

use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::sync::{Arc, Mutex};

use keyway::{Builder, Failure, Record, Rider};
use keyway_rider::Sections;

use super::{stored_ledger, stored_rider};
use crate::world::{SECOND, base_builder, engine};

fn failing() -> Builder {
    base_builder().handler(|_: &Record| Err::<(), _>(Failure::retry_after(100 * SECOND, "locked")))
}

#[test]
fn healthy_shutdown_leaves_no_rider() {
    let mut engine = engine(base_builder().remember_failures().handler(|_: &Record| {}));
    engine.feed("t", 0, "k", "v").advance(2 * SECOND);
    let length = stored_rider(&engine).bytes().map(<[u8]>::len);
    assert_eq!(length, Some(20), "magic, checksum and the open mark");
    engine.stop(SECOND).expect("a clean stop");
    assert_eq!(stored_rider(&engine), Rider::None);
}

#[test]
fn application_sees_only_its_section() {
    let seen = Arc::new(Mutex::new(Vec::new()));
    let sink = Arc::clone(&seen);
    let builder = failing()
        .remember_failures()
        .rider(|_| Some(b"mine".to_vec()))
        .on_assigned(move |it| sink.lock().expect("lock").push(it.rider.clone()));
    let mut engine = engine(builder);
    engine
        .feed("t", 0, "k", "v")
        .advance(2 * SECOND)
        .crash()
        .run();
    assert_eq!(
        *seen.lock().expect("lock"),
        [Rider::None, Rider::Present(b"mine".to_vec())]
    );
}

#[test]
fn attempts_are_shed_before_the_applications_rider() {
    let builder = failing().remember_failures();
    let mut engine = engine(builder.rider(|commit| Some(vec![7; commit.max_bytes - 30])));
    engine
        .feed_all("t", 0, (0..50).map(|key| (key.to_string(), "v")))
        .advance(2 * SECOND);
    let ledger = stored_ledger(&engine).expect("a ledger");
    assert!(ledger.marks.process.is_some());
    assert!((1..=10).contains(&ledger.attempts.len()), "{ledger:?}");
    let rider = engine.committed("t", 0).expect("a commit").rider;
    assert!(rider.bytes().is_some_and(|bytes| bytes.len() > 2_000));
}

#[test]
fn marks_are_stored_while_the_supplier_fails() {
    static FAILS: AtomicBool = AtomicBool::new(false);
    let supplier = |_: &_| {
        Some(if FAILS.load(Relaxed) {
            Vec::new()
        } else {
            b"mine".to_vec()
        })
    };
    let mut engine = engine(failing().remember_failures().rider(supplier));
    engine.feed("t", 0, "k", "v").advance(SECOND);
    FAILS.store(true, Relaxed);
    engine.crash().advance(SECOND);
    assert_eq!(stored_ledger(&engine).expect("a ledger").marks.crashes, 1);
    let rider = engine.committed("t", 0).expect("a commit").rider;
    assert_eq!(rider, Rider::Present(b"mine".to_vec()));
}

#[test]
fn turning_it_off_restores_the_plain_rider() {
    let supplying = || failing().rider(|_| Some(b"mine".to_vec()));
    let mut engine = engine(supplying().remember_failures());
    engine.feed("t", 0, "k", "v").advance(2 * SECOND);
    assert!(
        stored_rider(&engine)
            .bytes()
            .and_then(Sections::decode)
            .is_some()
    );
    engine
        .restart_as(supplying())
        .expect("a valid configuration")
        .advance(2 * SECOND);
    assert_eq!(stored_rider(&engine), Rider::Present(b"mine".to_vec()));
}
