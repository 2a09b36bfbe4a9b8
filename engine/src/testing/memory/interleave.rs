//! Reorders a transaction's writes in the ways that a real engine may, for a cluster with a seed.

use std::collections::{BTreeMap, VecDeque};

use keyway_core::{Carried, Ordering, Staged};

use crate::api::record::Message;
use crate::config::resolved::Settings;
use crate::config::route::LaneRule;
use crate::config::sequencing::Sequencing;
use crate::kafka::TopicPartition;
use crate::testing::topics::Topics;

/// Identifies records whose outputs keep their order.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Stream {
    All,
    Merge(i32),
    Partition(TopicPartition),
    Key(TopicPartition, Option<Vec<u8>>),
}

/// The order of outputs that an engine's settings guarantee.
pub(super) struct OutputOrder {
    sequencing: Option<Sequencing>,
    is_causal: bool,
    has_key_lanes: bool,
}

impl OutputOrder {
    pub(super) fn of(settings: &Settings) -> Self {
        let mut rules = settings.routes.iter().map(|route| &route.lanes);
        Self {
            sequencing: settings.sequencing.clone(),
            is_causal: settings.causal.is_some(),
            has_key_lanes: rules.all(|rule| {
                matches!(
                    rule,
                    LaneRule::Ordering(Ordering::Key | Ordering::Unordered)
                )
            }),
        }
    }

    pub(super) fn stream(&self, partition: &TopicPartition, staged: &Staged<Message>) -> Stream {
        match (&self.sequencing, &staged.carried) {
            _ if self.is_causal => Stream::All,
            (Some(sequencing), _) if sequencing.place_of(partition).is_some() => {
                Stream::Merge(partition.partition)
            }
            (None, Carried::Outputs(payload) | Carried::Letter { payload, .. })
                if self.has_key_lanes =>
            {
                Stream::Key(partition.clone(), payload.key().map(Vec::from))
            }
            _ => Stream::Partition(partition.clone()),
        }
    }
}

/// Interleaves the streams by the log's seed. Without a seed, the order stays.
pub(super) fn interleave<T>(log: &Topics, items: impl Iterator<Item = (Stream, T)>) -> Vec<T> {
    let (mut turns, mut streams) = (Vec::new(), BTreeMap::<_, VecDeque<T>>::new());
    for (stream, item) in items {
        turns.push(stream.clone());
        streams.entry(stream).or_default().push_back(item);
    }
    log.shuffle(&mut turns);
    turns
        .iter()
        .filter_map(|stream| streams.get_mut(stream)?.pop_front())
        .collect()
}
