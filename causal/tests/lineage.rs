//! The header `keyway.lineage`, and the clock that writes it.

use keyway_causal::{
    CausalClock, CausesView, Channel, HEADER, LINEAGE_HEADER, Lineage, LineageError, Position,
    TopicId,
};

const STAMP: &str = "01010101010101010101010101010101010102000000000000000064030000000000000007";
const BINDING: &str = "5a2a3684711bef3f";

type Headers = Vec<(&'static str, Vec<u8>)>;

/// A partition of topic 1, an offset, and true for a prefix.
type Entry = (u32, i64, bool);

fn at(partition: u32, offset: i64) -> (Channel, Position) {
    let channel = Channel::new(TopicId::new([1; 16]).unwrap(), partition);
    (channel.unwrap(), Position::new(offset).unwrap())
}

fn borrowed(headers: &Headers) -> impl Iterator<Item = (&str, Option<&[u8]>)> {
    headers
        .iter()
        .map(|(name, value)| (*name, Some(&value[..])))
}

fn entries(headers: &Headers) -> Result<Option<Vec<Entry>>, LineageError> {
    let stamp = keyway_causal::find_causes(borrowed(headers))
        .unwrap()
        .unwrap();
    let list = |lineage: Lineage| {
        let ancestors = lineage.ancestors();
        ancestors
            .map(|it| (it.channel.partition(), it.position.get(), it.is_prefix))
            .collect()
    };
    Ok(Lineage::find(borrowed(headers), &stamp)?.map(list))
}

fn with_stamp(lineages: &[&str]) -> Headers {
    let lineages = lineages
        .iter()
        .map(|value| (LINEAGE_HEADER, hex::decode(value).unwrap()));
    [(HEADER, hex::decode(STAMP).unwrap())]
        .into_iter()
        .chain(lineages)
        .collect()
}

fn written_by(clock: &CausalClock) -> Headers {
    let mut headers = Headers::new();
    clock.stamp_onto(&mut headers).unwrap();
    headers
}

fn after(headers: &Headers, (channel, position): (Channel, Position)) -> CausalClock {
    let mut clock = CausalClock::new().with_lineage();
    clock.observe(channel, position, borrowed(headers)).unwrap();
    clock
}

#[test]
fn bytes_are_those_of_the_format() {
    let value = format!("01{BINDING}010004");
    let headers = with_stamp(&[&value]);
    assert_eq!(entries(&headers), Ok(Some(vec![(0, 98, false)])));
    let stamp = CausesView::parse(&headers[0].1).unwrap();
    let lineage = Lineage::find(borrowed(&headers), &stamp).unwrap().unwrap();
    assert_eq!(
        hex::encode(lineage.encode(stamp.as_bytes()).unwrap()),
        value
    );
}

#[test]
fn entries_may_be_unsorted_and_repeated() {
    let headers = with_stamp(&[&format!("01{BINDING}04010300040004010f")]);
    assert_eq!(
        entries(&headers),
        Ok(Some(vec![(3, 6, true), (0, 98, false)]))
    );
}

#[test]
fn unusable_headers_are_errors() {
    let valid = format!("01{BINDING}010004");
    let too_many: String = (0..65)
        .map(|distance| match 2 * distance {
            flagged @ 0..128 => format!("00{flagged:02x}"),
            _ => "008001".to_owned(),
        })
        .collect::<Vec<_>>()
        .concat();
    let malformed = [
        "",
        "01",
        "01000400",
        "020004",
        "010200",
        "010110",
        "01008400",
        "ffffffff07",
        "0100ffffffffffffffffff01",
        &format!("41{too_many}"),
    ];
    for (index, body) in malformed.into_iter().enumerate() {
        let found = entries(&with_stamp(&[&format!("01{BINDING}{body}")]));
        assert_eq!(found, Err(LineageError::Malformed), "{index}: {body}");
    }
    for (values, error) in [
        (&[""][..], LineageError::Malformed),
        (&["015a2a"], LineageError::Malformed),
        (&["02"], LineageError::Version(2)),
        (&["015a2a3684711bef3e010004"], LineageError::OtherStamp),
        (&[&valid, &valid], LineageError::Repeated),
    ] {
        assert_eq!(entries(&with_stamp(values)), Err(error), "{values:?}");
    }
    assert_eq!(entries(&with_stamp(&[])), Ok(None));
}

#[test]
fn mutated_headers_stay_within_the_stamp() {
    let mut random = fastrand::Rng::with_seed(58);
    let mut decoded = 0;
    for _ in 0..50_000 {
        let mut headers = with_stamp(&[&format!("01{BINDING}03000400090102")]);
        let value = &mut headers[1].1;
        for _ in 0..random.usize(1..4) {
            let index = random.usize(9..=value.len());
            match random.u8(..3) {
                0 => value.insert(index, random.u8(..)),
                1 => value.truncate(index),
                _ => value[index - usize::from(index > 9)..]
                    .iter_mut()
                    .take(1)
                    .for_each(|it| *it = random.u8(..20)),
            }
        }
        for (partition, offset, _) in entries(&headers).into_iter().flatten().flatten() {
            assert!(matches!((partition, offset), (0, 0..=100) | (3, 0..=7)));
            decoded += 1;
        }
    }
    assert!(decoded > 1_000, "{decoded}");
}

#[test]
fn output_names_all_ancestors() {
    let payment = written_by(&after(&Headers::new(), at(0, 5)));
    let shipment = written_by(&after(&payment, at(1, 9)));
    let closing = written_by(&after(&shipment, at(0, 8)));
    assert_eq!(
        entries(&closing),
        Ok(Some(vec![(0, 5, false), (0, 8, false), (1, 9, false)]))
    );
}

#[test]
fn input_without_usable_lineage_passes_on_its_stamp() {
    for lineages in [&[][..], &["02"], &["015a2a3684711bef3e010004"]] {
        let output = written_by(&after(&with_stamp(lineages), at(1, 9)));
        assert_eq!(
            entries(&output),
            Ok(Some(vec![(0, 100, true), (3, 7, true), (1, 9, false)]))
        );
    }
}

#[test]
fn ancestor_above_its_record_is_passed_on_as_a_prefix() {
    let output = written_by(&after(
        &with_stamp(&[&format!("01{BINDING}010004")]),
        at(0, 50),
    ));
    assert!(entries(&output).unwrap().unwrap().contains(&(0, 50, true)));
}

#[test]
fn knowledge_without_lineage_becomes_prefixes() {
    let stamp = hex::decode(STAMP).unwrap();
    let prefixes = vec![(0, 100, true), (3, 7, true)];
    let resumed = CausalClock::resume(&stamp).unwrap();
    let mut absorbing = CausalClock::new().with_lineage();
    absorbing.absorb(&resumed);
    for clock in [resumed.with_lineage(), absorbing] {
        assert_eq!(entries(&written_by(&clock)), Ok(Some(prefixes.clone())));
    }
    let mut clock = after(&Headers::new(), at(0, 5));
    clock.absorb(&after(&Headers::new(), at(1, 6)));
    assert_eq!(
        entries(&written_by(&clock.with_lineage())),
        Ok(Some(vec![(0, 5, false), (1, 6, false)]))
    );
}

#[test]
fn oldest_of_more_than_64_records_become_prefixes() {
    let mut clock = CausalClock::new().with_lineage();
    // This one has the lowest offset, but is the latest of its partition.
    clock.record_sent(at(1, 0).0, at(1, 0).1);
    for count in 1..=70 {
        let (channel, position) = at(0, count);
        clock.record_sent(channel, position);
        clock.record_sent(channel, position);
        let prefix = (count > 63).then_some((0, count - 63, true));
        let exact = (1.max(count - 62)..=count).map(|offset| (0, offset, false));
        let expected = prefix.into_iter().chain(exact).chain([(1, 0, false)]);
        assert_eq!(entries(&written_by(&clock)), Ok(Some(expected.collect())));
    }
}

#[test]
fn distance_beyond_the_format_omits_the_header() {
    let mut clock = after(&Headers::new(), at(0, 0));
    clock.record_sent(at(0, 0).0, Position::MAX);
    assert_eq!(entries(&written_by(&clock)), Ok(None));
}

#[test]
fn plain_clock_writes_only_the_stamp() {
    let mut headers = vec![(LINEAGE_HEADER, vec![1])];
    CausalClock::new().stamp_onto(&mut headers).unwrap();
    assert_eq!(headers, [(HEADER, vec![1, 0])]);
}

#[test]
fn negative_partition_is_no_channel() {
    let topic = at(0, 0).0.topic();
    assert_eq!(Channel::from_kafka(topic, 3), Some(at(3, 0).0));
    assert_eq!(Channel::from_kafka(topic, -1), None);
    assert_eq!(Channel::from_kafka(topic, i32::MIN), None);
}
