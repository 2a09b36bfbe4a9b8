//! What the member does for stateful stages: it describes each fold in its commits, and runs the barriers of merges.

mod folds;
mod merges;

use std::collections::BTreeMap;

use keyway_core::PartitionSlot;
use keyway_rider::descriptor::FoldState;

pub(super) use self::folds::Fold;
use crate::api::hooks::FoldSettings;
use crate::cluster::jobs::barrier::{Barrier, UpstreamWait};
use crate::config::resolved::Settings;
use crate::config::sequencing::Sequencing;

pub(crate) struct Stages {
    fold_settings: FoldSettings,
    /// What the commits of assigned partitions say of their folds.
    folds: BTreeMap<PartitionSlot, FoldState>,
    sequencing: Sequencing,
    /// The barriers of merged topics, except those in flight.
    barriers: Vec<Barrier>,
    /// What each resumed barrier in flight last waited for, by the index of its topic.
    upstream_waits: BTreeMap<usize, UpstreamWait>,
}

impl Stages {
    pub(crate) fn new(settings: &Settings) -> Self {
        let sequencing = settings.sequencing.clone().unwrap_or_default();
        let merged = sequencing.topics_with_upstream();
        Self {
            fold_settings: settings.hooks.folds.clone(),
            folds: BTreeMap::new(),
            barriers: merged
                .map(|(topic, groups)| Barrier::new(topic, groups))
                .collect(),
            upstream_waits: BTreeMap::new(),
            sequencing,
        }
    }
}
