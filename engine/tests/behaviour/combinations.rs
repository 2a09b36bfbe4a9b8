//! Holds the manual's table of feature combinations against `build`.

use std::collections::BTreeSet;
use std::time::Duration;

use keyway::{
    Builder, Causal, ClientConfig, CommitMode, Exhausted, KeySelector, Keyway, MapFormat, Ordering,
    Record, Tenants,
};

const SECOND: Duration = Duration::from_secs(1);

type Feature = (&'static str, fn(Builder) -> Builder);

fn header() -> KeySelector {
    KeySelector::Header("tenant".into())
}

/// Of two features that set the same thing, such as the handler, the later one wins.
const FEATURES: [Feature; 13] = [
    ("batch_same_lane", |it| {
        it.batch_handler(|_: Vec<Record>| ()).batch_same_lane(true)
    }),
    ("causal", |it| it.causal(Causal::default())),
    ("expire_after", |it| {
        it.expire_after(SECOND, Exhausted::Skip)
    }),
    ("keyed", |it| {
        it.keyed(|_| Ok(0), |_: &mut u8, _: &Record| ())
    }),
    ("latest_wins", Builder::latest_wins),
    ("MapFormat::Java", |it| it.map_format(MapFormat::Java)),
    ("order_by", |it| it.order_by(header())),
    ("Ordering::Partition", |it| it.ordering(Ordering::Partition)),
    ("Ordering::Unordered", |it| it.ordering(Ordering::Unordered)),
    ("remember_failures", Builder::remember_failures),
    ("tenants", |it| it.tenants(Tenants::by(header()))),
    ("topic_pattern", |it| it.topic_pattern("u.*")),
    ("CommitMode::Transactional", |it| {
        it.commit_mode(CommitMode::Transactional(SECOND))
    }),
];

fn is_accepted(features: [Feature; 2]) -> bool {
    let mut client = ClientConfig::new();
    client.set("bootstrap.servers", "localhost:9092");
    let builder = Keyway::builder(client)
        .group("g")
        .topics(["t"])
        .handler(|_: &Record| ());
    features
        .iter()
        .fold(builder, |builder, (_, add)| add(builder))
        .build()
        .is_ok()
}

fn code_spans(text: &str) -> impl Iterator<Item = &str> {
    text.split('`').skip(1).step_by(2)
}

#[test]
fn manual_lists_the_rejected_pairs() {
    let page = concat!(env!("CARGO_MANIFEST_DIR"), "/../docs/limits.md");
    let page = std::fs::read_to_string(page).expect("the manual");
    let section = page
        .split("\n## ")
        .find(|it| it.starts_with("Feature combinations"));
    let rows = Vec::from_iter(
        section
            .expect("the section")
            .lines()
            .filter(|line| line.starts_with("| `")),
    );
    assert_eq!(rows.len(), FEATURES.len());
    for (feature, row) in FEATURES.into_iter().zip(rows) {
        let mut names = code_spans(row);
        assert_eq!(names.next(), Some(feature.0));
        let rejected = FEATURES
            .into_iter()
            .filter(|other| !is_accepted([feature, *other]));
        assert_eq!(
            BTreeSet::from_iter(names),
            rejected.map(|it| it.0).collect(),
            "{}",
            feature.0
        );
    }
}
