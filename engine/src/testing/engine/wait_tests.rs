//! What `Group::wait_for_record` concludes from a member's commits, against what its handler has done.

use std::collections::BTreeSet;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use keyway_offsets::Offset;

use crate::admin::Commit;
use crate::admin::wait::Position;
use crate::testing::{TestEngine, TestRecord, topic_id};
use crate::{Builder, KeySelector, Keyway, Record, Tenants, TopicPartition};

const SECOND: Duration = Duration::from_secs(1);
const RECORDS: i64 = 300;

fn builder() -> Builder {
    Keyway::connect("b:1")
        .group("g")
        .topics(["t"])
        .retry_delay(SECOND)
}

fn commit_of(engine: &TestEngine) -> Commit {
    let commit = engine.committed("t", 0).expect("a commit");
    Commit {
        offset: commit.offset,
        leader_epoch: Some(0),
        metadata: commit.metadata.into_bytes(),
    }
}

fn position(commit: &Commit, log: std::ops::Range<i64>) -> Position {
    Position::new(
        &TopicPartition::new("t", 0),
        Some(topic_id("t").bytes()),
        Some(commit),
        log,
    )
}

fn at(offset: i64) -> Offset {
    Offset::new(offset).expect("not negative")
}

#[test]
fn record_is_done_exactly_when_handled() {
    let orderings: [fn(Builder) -> Builder; 5] = [
        |builder| builder,
        |builder| builder.order_by(KeySelector::Header("tenant".into())),
        |builder| builder.order_by(KeySelector::KeyPrefix("/".into())),
        |builder| builder.tenants(Tenants::by(KeySelector::Header("tenant".into()))),
        |builder| builder.tenants(Tenants::by(KeySelector::KeyPrefix("/".into()))),
    ];
    for (kind, ordering) in orderings.into_iter().enumerate() {
        let results =
            (0..12).flat_map(|seed| compare(ordering(builder()), 100 * kind as u64 + seed));
        assert_eq!(
            BTreeSet::from_iter(results).len(),
            4,
            "ordering {kind} covers too little"
        );
    }
}

/// Returns for each query whether it depended on the key, and its result.
fn compare(builder: Builder, seed: u64) -> Vec<(bool, bool)> {
    let mut random = fastrand::Rng::with_seed(seed);
    let done = Arc::new(Mutex::new(BTreeSet::new()));
    let handled = Arc::clone(&done);
    let builder = builder
        .defer_keys(true)
        .partition_buffer(random.usize(20..60))
        .handler(move |record: &Record| {
            if record.attempt() <= u32::from(record.value().unwrap_or_default()[0]) {
                return Err("not yet");
            }
            handled.lock().expect("no panic").insert(record.offset());
            Ok(())
        });
    let mut engine = TestEngine::new(builder).expect("valid settings");
    for _ in 0..RECORDS {
        let tenant = random.u8(..4).to_string();
        let failures = if random.u8(..40) == 0 {
            random.u8(1..15)
        } else {
            0
        };
        let mut record = TestRecord::new("t", 0).value([failures]);
        if random.u8(..10) > 0 {
            record = record.key(format!("{tenant}/{}", random.u8(..2)));
        }
        if random.u8(..10) > 0 {
            record = record.header("tenant", tenant);
        }
        engine.feed_record(record);
    }
    let mut results = Vec::new();
    for _ in 0..10 {
        let position = position(&commit_of(engine.advance(2 * SECOND).commit()), 0..RECORDS);
        let done = done.lock().expect("no panic");
        let mut is_prefix_done = true;
        for offset in 0..RECORDS {
            let record = engine
                .log
                .records
                .read(&TopicPartition::new("t", 0), offset);
            let record = record.map(|record| Record::standalone(record.into()));
            let is_done = done.contains(&offset);
            is_prefix_done &= is_done;
            assert_eq!(
                position.is_done(at(offset), record.as_ref()),
                is_done,
                "seed {seed}, offset {offset}"
            );
            assert!(
                is_done || !position.is_done(at(offset), None),
                "seed {seed}, offset {offset}"
            );
            assert!(
                is_prefix_done || position.distance_to(offset + 1) > 0,
                "seed {seed}, offset {offset}"
            );
            results.push((position.depends_on_key(at(offset)), is_done));
        }
    }
    results
}

#[test]
fn doubtful_parts_of_a_commit_are_ignored() {
    let builder = builder().handler(|record: &Record| {
        if record.offset() == 2 {
            Err("stuck")
        } else {
            Ok(())
        }
    });
    let mut engine = TestEngine::new(builder).expect("valid settings");
    let commit = commit_of(
        engine
            .feed_all("t", 0, (0..5).map(|key| ([key], "")))
            .commit(),
    );
    let without_epoch = Commit {
        leader_epoch: None,
        ..commit.clone()
    };
    let unreadable = Commit {
        metadata: b"{foreign}".to_vec(),
        ..commit
    };
    for (commit, log, expected) in [
        (&commit, 0..6, "xx.xx."),
        (&without_epoch, 0..6, "xx...."),
        (&unreadable, 0..6, "xx...."),
        (&commit, 0..4, "xx...."),
        (&commit, 0..1, "......"),
        (&commit, 3..6, "xxxxx."),
        (&commit, 6..6, "xxxxxx"),
    ] {
        let position = position(commit, log);
        let marks = (0..6).map(|offset| {
            if position.is_done(at(offset), None) {
                'x'
            } else {
                '.'
            }
        });
        assert_eq!(String::from_iter(marks), expected);
        assert_eq!(
            position.distance_to(6),
            expected.matches('.').count() as u64
        );
    }
}
