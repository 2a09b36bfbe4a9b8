//! Records, the events between them, and the count of their bytes.

use std::thread;
use std::time::{Duration, Instant};

use rdkafka::message::{Header, OwnedHeaders};
use rdkafka::producer::{BaseProducer, BaseRecord, Producer};

use super::*;
use crate::kafka::native::HeaderSource;
use crate::kafka::{ClientError, Timestamp};
use crate::testing::mock::{MockFault, MockRequest};
use crate::workers::testing::wait_until;

#[test]
fn record_is_two_words() {
    assert_eq!(size_of::<NativeRecord>(), 16);
    assert_eq!(size_of::<Option<NativeRecord>>(), 16);
}

#[test]
fn record_round_trips() {
    let broker = broker(2);
    broker
        .produce(TOPIC, 1, b"key", b"value")
        .expect("produced");
    let mut member = Consumer::reading(&broker);
    member.until_records(1);

    let record = &member.records[0];
    assert_eq!(
        (record.topic_name(), record.partition(), record.offset()),
        (TOPIC, 1, 0)
    );
    assert_eq!(
        (record.key(), record.value()),
        (Some(&b"key"[..]), Some(&b"value"[..]))
    );
    assert_eq!(record.payload_bytes(), 8);
    assert!(
        matches!(record.timestamp(), Some(Timestamp::Created(millis)) if millis > 1_500_000_000_000)
    );
    assert_eq!(headers(record), []);
}

#[test]
fn headers_keep_order_across_threads() {
    let broker = broker(1);
    let written: [(&str, Option<&[u8]>); 4] = [
        ("b", Some(b"1")),
        ("a", None),
        ("b", Some(b"")),
        ("a", Some(b"\xff")),
    ];
    for n in 0..50 {
        let value: &[u8] = if n % 2 == 0 { b"v" } else { b"" };
        broker
            .produce_with_headers(TOPIC, 0, value, &written)
            .expect("produced");
    }
    let mut member = Consumer::reading(&broker);
    member.until_records(50);
    // Headers that follow a value are read in place. This assertion fails if librdkafka changes its message layout;
    // headers are then read through librdkafka's parsed list, which costs several times as much.
    let is_written = |record: &NativeRecord| {
        let source = record.header_source().expect("readable");
        matches!(source, HeaderSource::Wire(_))
    };
    let written_in_place = member.records.iter().map(is_written);
    assert!(written_in_place.eq((0..50).map(|n| n % 2 == 0)));

    let written = written.map(|(name, value)| (name.as_bytes(), value));
    thread::scope(|scope| {
        for _ in 0..4 {
            scope.spawn(|| {
                for record in &member.records {
                    assert_eq!(headers(record), written);
                }
            });
        }
    });
    assert_eq!(member.records[0].key(), None);
}

/// The header size counts names, values and one length byte for each. It is 0 if librdkafka changes its message layout;
/// the memory budget then counts only a record's fixed cost for its headers.
#[test]
fn header_size_is_known_without_parsing() {
    let broker = broker(1);
    let producer: BaseProducer = properties(&broker).create().expect("a producer");
    for (value, has_header) in [("value", true), ("", true), ("value", false), ("", false)] {
        let record = BaseRecord::to(TOPIC).partition(0).key("key").payload(value);
        let header = Header {
            key: "name",
            value: Some("1234"),
        };
        let record = if has_header {
            record.headers(OwnedHeaders::new().insert(header))
        } else {
            record
        };
        producer
            .send(record)
            .map_err(|(error, _)| error)
            .expect("queued");
    }
    let header = Header {
        key: "alone",
        value: Some("123"),
    };
    let alone = BaseRecord::<(), ()>::to(TOPIC).partition(0);
    let alone = alone.headers(OwnedHeaders::new().insert(header));
    producer
        .send(alone)
        .map_err(|(error, _)| error)
        .expect("queued");
    producer.flush(WAIT_TIMEOUT).expect("produced");
    let mut member = Consumer::reading(&broker);
    member.until_records(5);
    let sizes = member.records.iter().map(NativeRecord::header_bytes);
    assert_eq!(sizes.collect::<Vec<_>>(), [10, 10, 0, 0, 10]);
}

#[test]
fn partition_tokens_are_distinct() {
    let broker = broker(2);
    for number in 0..4 {
        broker
            .produce(TOPIC, number % 2, b"k", b"v")
            .expect("produced");
    }
    let mut member = Consumer::reading(&broker);
    member.until_records(4);
    for (a, b) in member
        .records
        .iter()
        .flat_map(|a| member.records.iter().map(move |b| (a, b)))
    {
        assert_eq!(
            a.partition_token() == b.partition_token(),
            a.partition() == b.partition()
        );
    }
}

#[test]
fn eof_event_carries_position() {
    let broker = broker(1);
    broker.produce_numbered(TOPIC, 0, 0, 7).expect("produced");
    let mut member = Consumer::reading(&broker);
    member.until("EOF", |member| {
        member.events.contains(&SourceEvent::EndOfPartition {
            tp: tp(0),
            offset: 7,
        })
    });
    assert_eq!(member.offsets(0), (0..7).collect::<Vec<_>>());
}

/// librdkafka puts a statistics report in front of the queued records, and its callback asks the queue to yield.
#[test]
fn callbacks_mid_batch_lose_no_record() {
    let broker = broker(1);
    const COUNT: u64 = 3_000;
    const POLLS: usize = 30;
    broker
        .produce_numbered(TOPIC, 0, 0, COUNT)
        .expect("produced");
    let mut config = properties(&broker);
    config.set("statistics.interval.ms", "50");
    let mut member = Consumer::open(&config);
    member.take_assignment(|_| 0);
    let queued = |member: &Consumer| member.source.fetch_stats().queued;
    wait_until("all records", || queued(&member) >= COUNT as usize);
    for _ in 0..POLLS {
        // All records are fetched, so only a report lengthens the queue.
        let before = queued(&member);
        wait_until("a report", || queued(&member) > before);
        let max = COUNT as usize / POLLS;
        member.source.poll(max, Duration::ZERO, &mut member.records);
    }
    member.until("the last record", |member| {
        member.offsets(0).last() == Some(&(COUNT as i64 - 1))
    });
    assert!(
        member.offsets(0).into_iter().eq(0..COUNT as i64),
        "records are missing or out of order"
    );
}

#[test]
fn copy_is_detached_from_batch() {
    let broker = broker(1);
    broker.produce_numbered(TOPIC, 0, 0, 1).expect("produced");
    let headers: [(_, Option<&[u8]>); 3] = [("a", Some(b"1")), ("a", None), ("b", Some(b""))];
    broker
        .produce_with_headers(TOPIC, 0, b"value", &headers)
        .expect("produced");
    let mut member = Consumer::open(&properties(&broker));
    member.take_assignment(|_| 0);
    member.until_records(2);
    let parts = |record: &NativeRecord| {
        let location = (record.topic_name(), record.partition(), record.offset());
        let headers = Vec::from_iter(record.header_source().expect("readable").iter());
        let content = (record.key(), record.value(), headers);
        format!(
            "{:?}",
            (location, content, record.timestamp(), record.leader_epoch())
        )
    };
    for record in &member.records {
        let copy = record.copy();
        assert_eq!(parts(&copy), parts(record));
        assert!(record.is_in_batch() && !copy.is_in_batch());
    }
}

#[test]
fn fetched_bytes_count_keys_and_values() {
    let broker = broker(2);
    broker
        .produce_numbered(TOPIC, 0, 0, 1_000)
        .expect("produced");
    broker
        .produce_with_headers(TOPIC, 1, b"12345", &[("name", Some(b"value"))])
        .expect("produced");
    let mut config = properties(&broker);
    config.set("statistics.interval.ms", "20");
    let mut member = Consumer::open(&config);
    member.take_assignment(|_| 0);
    member.until_records(1_001);
    let read: usize = member.records.iter().map(NativeRecord::payload_bytes).sum();
    assert_eq!(read, 2 * (10 + 90 * 2 + 900 * 3) + 5);

    // Poll through several more statistics reports, to check that header bytes are never counted.
    let later = Instant::now() + Duration::from_millis(200);
    member.until("reports", |_| Instant::now() >= later);
    assert_eq!(member.source.fetched_bytes(), read as u64);

    // Refetched bytes count again, which only the statistics can show.
    member
        .source
        .seek(&[Start {
            tp: tp(0),
            offset: 990,
            epoch_bound: None,
        }])
        .expect("seek");
    member.until("the statistics of the second fetch", |member| {
        member.source.fetched_bytes() > read as u64
    });
}

#[test]
fn waker_interrupts_poll() {
    let broker = broker(1);
    let mut member = Consumer::reading(&broker);
    member.until("EOF", |member| !member.events.is_empty());
    let waker = member.waker.clone();
    for before in [true, false] {
        let waking = thread::spawn({
            let waker = waker.clone();
            move || waker.wake()
        });
        if before {
            waking.join().expect("woken");
        }
        let began = Instant::now();
        member
            .source
            .poll(100, WAIT_TIMEOUT * 4, &mut member.records);
        assert!(
            began.elapsed() < WAIT_TIMEOUT,
            "the poll missed the wake-up"
        );
    }
    drop(member);
    waker.wake();
}

#[test]
fn paused_partition_delivers_nothing() {
    let broker = broker(2);
    let mut member = Consumer::reading(&broker);
    member.until("EOF on both partitions", |member| member.events.len() >= 2);
    member.source.pause(&[tp(0)]).expect("paused");
    broker.produce_numbered(TOPIC, 0, 0, 10).expect("produced");
    broker.produce_numbered(TOPIC, 1, 0, 10).expect("produced");
    member.until("the other partition", |member| {
        member.offsets(1).len() == 10
    });
    // Another round of fetches delivers new records, and still none of the paused partition.
    broker.produce_numbered(TOPIC, 1, 10, 10).expect("produced");
    member.until("the other partition again", |member| {
        member.offsets(1).len() == 20
    });
    assert!(member.offsets(0).is_empty());
    member.source.resume(&[tp(0)]).expect("resumed");
    member.until("the resumed partition's records", |member| {
        member.offsets(0).len() == 10
    });
    assert_eq!(member.offsets(0), (0..10).collect::<Vec<_>>());
}

/// Regression test: unless resuming sends a request, an idle librdkafka broker thread keeps sleeping for up to a
/// second.
#[test]
fn resume_wakes_fetcher() {
    let broker = broker(1);
    let mut member = Consumer::reading(&broker);
    member.until("EOF", |member| !member.events.is_empty());
    member.source.pause(&[tp(0)]).expect("paused");
    broker.fail_requests(MockRequest::ListOffsets, &[MockFault::TopicDenied]);
    member.source.resume(&[tp(0)]).expect("resumed");
    let ranges = member.group.log_range(&[tp(0)], WAIT_TIMEOUT);
    let ranges = ranges.expect("a response");
    assert!(
        ranges[0].1.is_ok(),
        "the wake-up request consumed the injected fault"
    );
}

/// librdkafka keeps a pause across rebalances. If the partition were not resumed before it is unassigned, it would
/// deliver nothing once reassigned.
#[test]
fn reassigned_partition_is_not_paused() {
    let broker = broker(1);
    broker.produce_numbered(TOPIC, 0, 0, 10).expect("produced");
    let mut member = Consumer::reading(&broker);
    member.until_records(10);
    member.source.pause(&[tp(0)]).expect("paused");
    member.source.unassign(&[tp(0)]).expect("unassigned");
    let start = Start {
        tp: tp(0),
        offset: 0,
        epoch_bound: None,
    };
    member.source.assign(&[start]).expect("assigned");
    member.until("the redelivered records", |member| {
        member.offsets(0).len() == 20
    });
}

#[test]
fn seek_discards_prefetched_records() {
    let broker = broker(1);
    broker
        .produce_numbered(TOPIC, 0, 0, 5_000)
        .expect("produced");
    let mut member = Consumer::reading(&broker);
    member.until("a first record", |member| {
        member
            .source
            .poll(1, Duration::from_millis(50), &mut member.records);
        !member.records.is_empty()
    });
    member.records.clear();
    member
        .source
        .seek(&[Start {
            tp: tp(0),
            offset: 4_000,
            epoch_bound: None,
        }])
        .expect("seek");
    member.until_records(1_000);
    assert_eq!(member.offsets(0), (4_000..5_000).collect::<Vec<_>>());
}

/// Polls from offset 0 until a single poll has returned all ten records and the EOF after them.
fn poll_ten_and_eof(member: &mut Consumer) {
    let start = Start {
        tp: tp(0),
        offset: 0,
        epoch_bound: None,
    };
    let mut wait = Duration::from_millis(10);
    member.until("ten records and EOF in one poll", |member| {
        member
            .source
            .seek(std::slice::from_ref(&start))
            .expect("seek");
        while member.source.next_event().is_some() {}
        // The poll between two attempts may have returned the EOF.
        member.events.clear();
        member.records.clear();
        // A longer pause between polls lets more records arrive.
        thread::sleep(wait);
        wait *= 2;
        member
            .source
            .poll(1_000, Duration::from_millis(50), &mut member.records);
        member.records.len() == 10 && member.source.has_events()
    });
}

/// If the EOF from the same poll stayed queued, it would precede the records. Without the seek the records from 4 on
/// would be missing.
#[test]
fn rewound_records_are_redelivered_before_eof() {
    let broker = broker(1);
    broker.produce_numbered(TOPIC, 0, 0, 10).expect("produced");
    for paused in [false, true] {
        let mut member = Consumer::reading(&broker);
        poll_ten_and_eof(&mut member);
        member.source.rewind(&tp(0), 4);
        member.records.clear();
        if paused {
            member.source.pause(&[tp(0)]).expect("paused");
            member.poll();
            member.poll();
            assert!(member.records.is_empty() && member.events.is_empty());
            member.source.resume(&[tp(0)]).expect("resumed");
        }
        assert_eq!(member.source.next_event(), None);
        member.until("EOF again", |member| {
            assert!(member.events.is_empty() || member.records.len() == 6);
            !member.events.is_empty()
        });
        assert_eq!(member.offsets(0), (4..10).collect::<Vec<_>>());
    }
}

/// librdkafka pauses during a rebalance, and continues after the last record that it has delivered. Without the pending seek
/// the records from 4 on would be missing.
#[test]
fn rewind_survives_rebalance() {
    let broker = broker(2);
    broker.produce_numbered(TOPIC, 0, 0, 10).expect("produced");
    let mut config = properties(&broker);
    config.set("partition.assignment.strategy", "cooperative-sticky");
    let mut member = Consumer::open(&config);
    member.take_assignment(|_| 0);
    poll_ten_and_eof(&mut member);
    member.source.rewind(&tp(0), 4);
    member.records.clear();
    member.source.unassign(&[tp(1)]).expect("unassigned");
    let start = Start {
        tp: tp(1),
        offset: 0,
        epoch_bound: None,
    };
    member.source.assign(&[start]).expect("reassigned");
    member.until_records(6);
    assert_eq!(member.offsets(0), (4..10).collect::<Vec<_>>());
}

#[test]
fn seek_recovers_from_out_of_range() {
    let broker = broker(1);
    broker.produce_numbered(TOPIC, 0, 0, 5).expect("produced");
    let mut member = Consumer::open(&properties(&broker));
    member.take_assignment(|_| 500);
    let mut error = None;
    member.until("out of range", |member| {
        error = member.events.iter().find_map(|event| match event {
            SourceEvent::OffsetOutOfRange { tp, offset, error } if *tp == super::tp(0) => {
                Some((*offset, error.clone()))
            }
            _ => None,
        });
        error.is_some()
    });
    let (offset, error) = error.expect("found");
    assert_eq!(offset, 500);
    assert_eq!(
        error.code().map(|code| code.name.as_str()),
        Some("_AUTO_OFFSET_RESET")
    );
    member
        .source
        .seek(&[Start {
            tp: tp(0),
            offset: 3,
            epoch_bound: None,
        }])
        .expect("seek");
    member.until_records(2);
    assert_eq!(member.offsets(0), [3, 4]);
}

#[test]
fn broker_outage_is_transient() {
    let broker = broker(1);
    let mut member = Consumer::reading(&broker);
    broker.broker_down(1).expect("down");
    member.until("an error", |member| {
        member
            .events
            .iter()
            .any(|event| matches!(event, SourceEvent::Error(ClientError::Transient { .. })))
    });
    broker.broker_up(1).expect("up");
    broker.produce_numbered(TOPIC, 0, 0, 1).expect("produced");
    member.until_records(1);
}

/// A partition restarts when its topic was recreated, and librdkafka keeps the old log's watermarks until a fetch.
#[test]
fn restart_forgets_watermarks() {
    let broker = broker(1);
    broker.produce_numbered(TOPIC, 0, 0, 5).expect("produced");
    let mut member = Consumer::reading(&broker);
    member.until_records(5);
    let range = |member: &Consumer| {
        (
            member.source.log_start(&tp(0)),
            member.source.log_end(&tp(0)),
        )
    };
    member.source.pause(&[tp(0)]).expect("paused");
    assert_eq!(range(&member), (Some(0), Some(5)));
    let start = Start {
        tp: tp(0),
        offset: 0,
        epoch_bound: None,
    };
    member.source.seek(&[start]).expect("moved");
    assert_eq!(range(&member), (None, None));
    member.source.resume(&[tp(0)]).expect("resumed");
    member.until_records(10);
    assert_eq!(range(&member), (Some(0), Some(5)));
}
