//! "Flush and commit".

use std::pin::pin;
use std::sync::Mutex;
use std::task::{Context, Waker};
use std::time::Duration;

use keyway::hooks::Sender;
use keyway::{Ack, Failure, Flush, Outcome, Output, Record, RecordStream};
use keyway_tests::proxy::Proxy;
use keyway_tests::wait;

use super::{Fixture, start};
use crate::TIMEOUT;

include!("snippets/gather.rs");
include!("snippets/reject.rs");

/// The offsets in the order of writing.
static WRITTEN: Mutex<Vec<i64>> = Mutex::new(Vec::new());

fn store(record: &Record) {
    WRITTEN.lock().expect("no panic").push(record.offset());
}

fn write(rows: &[Record]) -> impl Future<Output = std::io::Result<()>> + use<> {
    rows.iter().for_each(store);
    std::future::ready(Ok(()))
}

#[test]
fn lost_session_overwrites_nothing() {
    let fixture = Fixture::new();
    let proxy = Proxy::start(fixture.cluster);
    let mut builder = fixture
        .builder()
        .property("bootstrap.servers", &proxy.address());
    if fixture.client().get("group.protocol") != Some("consumer") {
        builder = builder
            .property("session.timeout.ms", "6000")
            .property("heartbeat.interval.ms", "1000");
    }
    let (builder, records) = builder.ordered_stream();
    let old = start(builder);
    // The loop's timer fires only when the test moves this clock.
    let clock = tokio::runtime::Builder::new_current_thread()
        .enable_time()
        .start_paused(true)
        .build()
        .expect("a runtime");
    let mut gathering = pin!(gather(records));
    let mut run_after = |time| {
        clock.block_on(tokio::time::advance(time));
        let _inside = clock.enter();
        assert!(
            gathering
                .as_mut()
                .poll(&mut Context::from_waker(Waker::noop()))
                .is_pending()
        );
    };
    let until_enqueued = |completed| {
        wait::until("a record in the stream", TIMEOUT, || {
            let status = old.status();
            (status.completed == completed && status.sending == 1).then_some(())
        });
    };
    fixture.produce(&["flushed"]);
    until_enqueued(0);
    run_after(Duration::ZERO);
    run_after(Duration::from_millis(1_500));
    wait::until("a commit", TIMEOUT, || {
        fixture.has_committed(1).then_some(())
    });
    fixture.produce(&["old"]);
    until_enqueued(1);
    run_after(Duration::ZERO);

    proxy.set_disconnected(true);
    fixture.produce(&["new"]);
    let _new = start(fixture.builder().handler(store));
    wait::until("the takeover", TIMEOUT, || {
        fixture.has_committed(3).then_some(())
    });
    run_after(Duration::from_secs(2));
    assert_eq!(*WRITTEN.lock().expect("no panic"), [0, 1, 2]);
    old.abandon();
}

#[test]
fn rejected_row_repeats_no_other() {
    let (fixture, rejected) = (Fixture::new(), Fixture::new());
    fixture.produce(&["good", "bad", "good", "good"]);
    let (builder, mut records) = fixture.builder().ordered_stream();
    let engine = start(builder);
    let runtime = tokio::runtime::Runtime::new().expect("a runtime");
    let mut next = || {
        runtime
            .block_on(async { tokio::time::timeout(TIMEOUT, records.recv()).await })
            .expect("no stall")
    };
    for (record, ack) in [(); 4].map(|()| next().expect("a row")) {
        match record.value() {
            Some(b"bad") => ack.finish(reject(&engine.sender(), &rejected.name, &record)),
            _ => ack.done(),
        }
    }
    // A repeated row would never be acknowledged.
    wait::until("the commit", TIMEOUT, || {
        fixture.has_committed(4).then_some(())
    });
    let values = fixture
        .cluster
        .read(&rejected.name)
        .into_iter()
        .map(|copy| copy.value);
    assert_eq!(Vec::from_iter(values), [Some(b"bad".to_vec())]);
}
