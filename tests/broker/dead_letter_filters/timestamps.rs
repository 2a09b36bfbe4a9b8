//! Replays of records that are older than their topic's retention, or nearly.

use std::time::{Duration, SystemTime};

use keyway_tests::cluster::Record;

use super::DlqFixture;
use crate::in_parallel;

const AGES_IN_HOURS: [u64; 3] = [1, 160, 8 * 24];

fn millis_ago(hours: u64) -> i64 {
    let time = SystemTime::now() - Duration::from_hours(hours);
    let since_epoch = time
        .duration_since(SystemTime::UNIX_EPOCH)
        .expect("after 1970");
    since_epoch.as_millis() as i64
}

#[test]
fn expiring_record_gets_the_current_time() {
    let week = ("retention.ms", "604800000");
    let cases = [
        (&[week][..], "replay", [false, true, true]),
        (&[week], "replay --error busy", [false, true, true]),
        (&[("retention.ms", "-1")], "replay", [false; 3]),
        (
            &[week, ("cleanup.policy", "compact")],
            "replay --allow-stale",
            [false; 3],
        ),
    ];
    in_parallel(cases, |(config, line, expected)| {
        let dlq = DlqFixture::with_origin(1, 0, |_| true, config);
        let timestamps = AGES_IN_HOURS.map(millis_ago);
        dlq.world.produce(timestamps.iter().map(|millis| {
            let metadata = [
                ("topic", &*dlq.source_topic),
                ("partition", "0"),
                ("offset", "0"),
                ("timestamp", &millis.to_string()),
                ("error", "busy"),
            ];
            let letter = Record::from((None, Some(millis.to_string()), "v"));
            metadata.iter().fold(letter, |letter, (name, value)| {
                letter.header(&format!("keyway.dlq.{name}"), Some(value.as_bytes()))
            })
        }));
        let (started, sent) = (millis_ago(0), dlq.run(&format!("{line} --yes")));
        assert_eq!(sent.code, 0, "{sent:?}");
        let replayed = dlq.world.cluster.read(&dlq.source_topic);
        for (millis, is_new) in timestamps.into_iter().zip(expected) {
            let key = Some(millis.to_string().into_bytes());
            let record = replayed.iter().find(|record| record.key == key);
            let actual = record
                .and_then(|record| record.timestamp)
                .expect("a replay");
            assert!(
                if is_new {
                    actual >= started
                } else {
                    actual == millis
                },
                "{config:?} {line}: {millis} became {actual}"
            );
        }
        let count = expected.iter().filter(|is_new| **is_new).count();
        assert_eq!(sent.json["new_timestamps"], count);
    });
}
