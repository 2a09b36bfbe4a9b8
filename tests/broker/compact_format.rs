//! The compact metadata format. A real broker stores it unchanged and limits its characters, not its bytes. The engine
//! uses its hole map only for the partition that it was written for.

use keyway::group::{Group, OpenTransactions};
use keyway::{Builder, MapsWithoutEpoch};
use keyway_offsets::text::Alphabet;
use keyway_offsets::{HoleMap, Limits, Offset, OffsetRange, Partition};
use keyway_rider::{CommitMap, Offer};
use keyway_tests::command::run_json;
use keyway_tests::world::World;
use rdkafka::error::RDKafkaErrorCode;

use crate::STEP_TIMEOUT;

const COMMITTED_OFFSET: i64 = 3;

/// Returns the concatenation of all 15-bit values, whose encoding uses every character of the alphabet.
fn all_15_bit_values() -> Vec<u8> {
    let bits = (0..1_u16 << 15).flat_map(|value| (0..15).rev().map(move |bit| value >> bit & 1));
    let bits: Vec<u16> = bits.collect();
    let byte = |bits: &[u16]| bits.iter().fold(0, |byte, bit| byte << 1 | *bit as u8);
    bits.chunks(8).map(byte).collect()
}

#[test]
fn dense_text_round_trips_through_broker() {
    let world = World::new(1);
    world.fill(10, 10);
    let commit = |world: &World<'_>, text: &str| {
        let (group, topic) = (&world.group, &world.topic);
        let text = text.as_bytes();
        world
            .cluster
            .commit_as_other_program(group, topic, 0, COMMITTED_OFFSET, text)
    };
    for bytes in all_15_bit_values().chunks(7_680) {
        let text = Alphabet::Dense.write(bytes);
        assert_eq!(text.chars().count(), 4_096);
        commit(&world, &text).expect("4,096 characters are within the limit");
        assert_eq!(world.committed()[0].metadata, text.as_bytes());
        let longer = Alphabet::Dense.write(&[bytes, &[0]].concat());
        let rejected = commit(&world, &longer);
        assert_eq!(rejected, Err(RDKafkaErrorCode::OffsetMetadataTooLarge));
    }

    let mut client = world.cluster.client();
    client.set("group.id", &*world.group);
    let group = Group::open(&client, STEP_TIMEOUT, OpenTransactions::LookPast).expect("a client");
    let id = group.topic_id(&world.topic).expect("the topic's metadata");
    let base = Offset::new(COMMITTED_OFFSET).expect("a valid offset");
    let map = HoleMap::new(base, 8, [OffsetRange::single(base)]).expect("a valid hole map");
    // A map written for another partition is ignored, so everything from the committed offset on runs.
    for (number, expected) in [(0, vec![3, 9]), (1, (3..10).collect())] {
        let world = world.another_group();
        let partition = Partition {
            topic: &world.topic,
            topic_id: id.map(|id| id.bytes()),
            number,
        };
        let map = CommitMap::compact(&map, &Limits::default(), Some(&partition));
        commit(&world, &map.with(&Offer::Nothing).text).expect("the metadata is within the limit");
        // These commits have no leader epoch.
        let accept = |it: Builder| it.maps_without_epoch(MapsWithoutEpoch::Accept);
        let member = world.member("m").with(accept).start();
        world.until_finished(expected.len());
        member.end();
        let mut started = world.seen(|seen| seen.started());
        started.sort_unstable();
        let expected: Vec<_> = expected.into_iter().map(|offset| (0, offset)).collect();
        assert_eq!(started, expected, "written for partition {number}");
    }
}

#[test]
fn command_sets_format_and_epoch_policy() {
    let source = World::new(1);
    source.fill(10, 10);
    let base = Offset::new(COMMITTED_OFFSET).expect("a valid offset");
    let map = HoleMap::new(base, 8, [OffsetRange::single(base)]).expect("a valid hole map");
    let text = keyway_offsets::encode(&map).text;
    let discard = "--map-format java --maps-without-epoch discard";
    for (options, records, alphabet) in [("", 2, Alphabet::Dense), (discard, 7, Alphabet::Base64)] {
        let world = source.another_group();
        let (brokers, group, topic) = (world.cluster.bootstrap(), &world.group, &world.topic);
        let cluster = world.cluster;
        let copied =
            cluster.commit_as_other_program(group, topic, 0, COMMITTED_OFFSET, text.as_bytes());
        copied.expect("the group has no members");
        let line = format!(
            "run --brokers {brokers} --group {group} --topic {topic} --handler noop --rider-hex 07 \
             --records {records} {options}"
        );
        let ran = run_json(&line.split_whitespace().collect::<Vec<_>>());
        assert_eq!(ran.code, 0, "{ran:?}");
        let committed = &world.committed()[0];
        assert_eq!(
            (committed.offset, Alphabet::of(&committed.metadata)),
            (10, alphabet)
        );
    }
}
