//! The co-partitioned scope reports topics whose producers use different partitioners.

use keyway::__private::crc32_partition_of;
use keyway::causality::HEADER;
use keyway::testing::TestCluster;
use keyway::{Causal, partition_of};

use super::causal::{base_builder, encode_causes, handle};
use super::cluster::TestRecord;
use super::world::SECOND;

type Partitioner = fn(&[u8], u32) -> i32;

const MURMUR2: Partitioner = partition_of;
const CRC32: Partitioner = crc32_partition_of;
const CUSTOM: Partitioner =
    |key, count| (key.iter().map(|byte| u32::from(*byte)).sum::<u32>() % count) as i32;
const CRC32_BEFORE_RESIZE: Partitioner = |key, count| crc32_partition_of(key, count / 2);

struct Traffic {
    causal: Causal,
    partitions: u32,
    keys: usize,
    /// The partitioners of the questions and of the answers.
    partitioners: [Partitioner; 2],
    is_stamped: bool,
}

impl Traffic {
    fn new(partitions: u32, partitioners: [Partitioner; 2]) -> Self {
        Self {
            causal: Causal::default().copartitioned(),
            partitions,
            keys: 300,
            partitioners,
            is_stamped: true,
        }
    }

    /// Sends 300 questions, each followed by its answer, and returns the errors of the member's problems.
    fn problems(self) -> Vec<String> {
        let mut cluster = TestCluster::new();
        for topic in ["questions", "answers"] {
            cluster.create_topic(topic, self.partitions);
        }
        let builder = base_builder().causal(self.causal).handler(handle);
        let engine = cluster.start(builder).expect("a valid configuration");
        let mut ends = vec![0; self.partitions as usize];
        for number in 0..300 {
            let key = format!("order-{}", number % self.keys);
            let [question, answer] = self
                .partitioners
                .map(|of| of(key.as_bytes(), self.partitions));
            let stamp = encode_causes(&[("questions", question as u32, ends[question as usize])]);
            ends[question as usize] += 1;
            let answer = TestRecord::new("answers", answer).key(&key);
            engine
                .feed("questions", question, &key, "v")
                .feed_record(if self.is_stamped {
                    answer.header(HEADER, stamp)
                } else {
                    answer
                });
            if number % 10 == 0 {
                engine.advance(SECOND);
            }
        }
        let status = engine.advance(5 * SECOND).status();
        assert_eq!(status.completed, 600);
        let troubles = status.troubles.iter();
        let problems = troubles
            .filter(|it| it.kind.name() != "no_stamps")
            .map(|trouble| {
                assert_eq!(trouble.kind.name(), "partitioner_mismatch");
                trouble.error.clone().expect("an explanation")
            });
        problems.collect()
    }
}

#[test]
fn mismatch_names_both_topics_and_the_setting() {
    for partitions in [2, 4, 12] {
        for (partitioners, with_crc32) in [
            ([CRC32, MURMUR2], "questions"),
            ([MURMUR2, CRC32], "answers"),
        ] {
            let problems = Traffic::new(partitions, partitioners).problems();
            assert_eq!(problems.len(), 1, "{partitions} partitions");
            let advice = format!("`partitioner=murmur2_random` in the producers of `{with_crc32}`");
            for words in ["`questions`", "`answers`", &advice] {
                assert!(problems[0].contains(words), "{}", problems[0]);
            }
        }
    }
}

#[test]
fn equal_or_unknown_partitioners_are_no_problem() {
    let pairs = [
        [MURMUR2, MURMUR2],
        [CRC32, CRC32],
        [CUSTOM, CUSTOM],
        [CUSTOM, MURMUR2],
        [CRC32_BEFORE_RESIZE, CRC32],
        [CRC32_BEFORE_RESIZE, MURMUR2],
    ];
    for partitions in [2, 4, 12] {
        for (index, pair) in pairs.into_iter().enumerate() {
            let problems = Traffic::new(partitions, pair).problems();
            assert_eq!(problems, [""; 0], "pair {index}, {partitions} partitions");
        }
    }
}

#[test]
fn harmless_or_unproven_mismatch_is_no_problem() {
    let mismatch = || Traffic::new(4, [CRC32, MURMUR2]);
    let cases = [
        Traffic {
            causal: Causal::default(),
            ..mismatch()
        },
        Traffic {
            is_stamped: false,
            ..mismatch()
        },
        Traffic {
            partitions: 1,
            ..mismatch()
        },
        Traffic {
            keys: 3,
            ..mismatch()
        },
    ];
    for (index, traffic) in cases.into_iter().enumerate() {
        assert_eq!(traffic.problems(), [""; 0], "case {index}");
    }
}
