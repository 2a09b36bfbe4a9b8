//! Back-pressure keeps the hole map small enough to be stored beside the causal shard.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use keyway::causality::{Causes, Channel, HEADER, Position, TopicId};
use keyway::{Builder, Causal, MapFormat, Record, Retry};

use super::cluster::{TestEngine, TestRecord};
use super::status_helpers::{MINUTE, problem_kinds};
use super::world::{SECOND, attempted_offsets, base_builder, committed_offset, engine};

const METADATA_LIMIT: usize = 512;

/// Enough for a map of random holes to outgrow the limit in either format.
const RECORDS: i64 = 9_000;

/// When the shard gets its entries.
#[derive(Clone, Copy, Debug, PartialEq)]
enum Growth {
    Earlier,
    InTheSamePoll,
    BeforeTheAssignment,
}

fn builder(format: MapFormat, is_healed: &Arc<AtomicBool>) -> Builder {
    let is_healed = Arc::clone(is_healed);
    base_builder()
        .causal(Causal::default())
        .map_format(format)
        .metadata_limit(METADATA_LIMIT)
        .defer_keys(false)
        .retry(Retry::every(MINUTE))
        .handler(move |record: &Record| {
            if record.key() == Some(b"stuck") && !is_healed.load(Ordering::Relaxed) {
                Err("not yet")
            } else {
                Ok(())
            }
        })
}

/// Returns a record whose stamp names this many topics that the group does not consume.
fn with_unread_causes(topics: u8) -> TestRecord {
    let mut causes = Causes::default();
    for topic in 1..=topics {
        let id = TopicId::new([topic; 16]).expect("not zero");
        let channel = Channel::new(id, 0).expect("a partition");
        causes.merge(channel, Position::new(1_000_000).expect("an offset"));
    }
    TestRecord::new("t", 0).header(HEADER, causes.encode())
}

/// Feeds records of which a random half, with the first, has one key. Returns the offsets of the others.
fn feed_half_stuck(engine: &mut TestEngine) -> Vec<i64> {
    let mut rng = fastrand::Rng::with_seed(1);
    let is_healthy = |offset: &i64| {
        let is_healthy = *offset > 1 && rng.bool();
        let key = is_healthy.then(|| offset.to_string());
        engine.feed("t", 0, key.as_deref().unwrap_or("stuck"), "v");
        is_healthy
    };
    (1..RECORDS).filter(is_healthy).collect()
}

#[test]
fn map_is_stored_beside_a_large_shard() {
    let growths = [
        Growth::Earlier,
        Growth::InTheSamePoll,
        Growth::BeforeTheAssignment,
    ];
    for format in [MapFormat::Java, MapFormat::Compact] {
        for (growth, topics) in growths.into_iter().zip([8, 12, 15]) {
            let case = format!("{format:?}, {growth:?}");
            let is_healed = Arc::default();
            let mut engine = engine(builder(format, &is_healed));
            engine.feed_record(with_unread_causes(topics));
            match growth {
                Growth::Earlier => drop(engine.advance(SECOND)),
                Growth::InTheSamePoll => {}
                Growth::BeforeTheAssignment => drop(engine.advance(SECOND).crash()),
            }
            let healthy = feed_half_stuck(&mut engine);
            engine.advance(5 * SECOND).crash();
            is_healed.store(true, Ordering::Relaxed);
            engine.advance(5 * SECOND);
            assert_eq!(committed_offset(&engine, 0), Some(RECORDS), "{case}");
            let mut attempts = attempted_offsets(&engine, 0);
            attempts.retain(|offset| healthy.binary_search(offset).is_ok());
            assert_eq!(attempts.len(), healthy.len(), "{case}: records ran again");
        }
    }
}

/// Around 16 topics the shard leaves no space for any map, and then overflows.
#[test]
fn full_shard_blocks_no_healthy_partition() {
    for topics in 14..=20 {
        let mut engine = engine(builder(MapFormat::Java, &Arc::default()));
        engine.feed_record(with_unread_causes(topics));
        engine.feed_all("t", 0, (1..50).map(|key| (key.to_string(), "v")));
        engine.advance(5 * SECOND);
        assert_eq!(committed_offset(&engine, 0), Some(50), "{topics} topics");
        assert_eq!(problem_kinds(&mut engine), [""; 0], "{topics} topics");
    }
}

#[test]
fn application_rider_holds_no_record_back() {
    let started = |rider_bytes: usize| {
        let builder = builder(MapFormat::Java, &Arc::default());
        let mut engine = engine(builder.rider(move |_| Some(vec![7; rider_bytes])));
        engine.feed_record(with_unread_causes(2)).advance(SECOND);
        feed_half_stuck(&mut engine);
        engine.advance(5 * SECOND).attempts().len()
    };
    assert_eq!(started(250), started(1));
}
