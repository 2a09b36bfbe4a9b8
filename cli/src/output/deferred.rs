//! The deferred keys of a commit, as JSON and as text.

use keyway_offsets::{KeySelector, Progress};
use serde::Serialize;

use super::table::pluralize;

/// The part of a commit that the fields of its hole map omit: those end at the lowest key offset.
#[derive(Debug, PartialEq, Eq, Serialize)]
pub(crate) struct DeferredJson {
    selector: &'static str,
    /// The header's name, or the delimiter.
    #[serde(skip_serializing_if = "Option::is_none")]
    argument: Option<String>,
    /// Set if the selector names tenants, which have this many lanes.
    #[serde(skip_serializing_if = "Option::is_none")]
    tenant_lanes: Option<u16>,
    keys: Vec<KeyJson>,
    /// The lowest incomplete offset of all other keys.
    base: i64,
    highest_seen: i64,
    /// The first and the last offset of each hole of all other keys.
    incomplete: Vec<(i64, i64)>,
}

#[derive(Debug, PartialEq, Eq, Serialize)]
struct KeyJson {
    /// In hex, since JSON readers round large numbers.
    hash: String,
    offset: i64,
    remaining: u64,
}

impl DeferredJson {
    /// Returns `None` without deferred keys. At most `max_ranges` holes are listed.
    pub(crate) fn of(progress: &Progress, max_ranges: usize) -> Option<Self> {
        let (map, keys) = (progress.map(), progress.key_offsets().iter());
        let keys = keys.map(|key| KeyJson {
            hash: format!("{:016x}", key.hash),
            offset: key.offset.get(),
            remaining: key.remaining,
        });
        let holes = map.holes().iter().take(max_ranges);
        let (selector, tenant_lanes) = match progress.selector() {
            KeySelector::TenantLanes { tenant, lanes } => (&**tenant, Some(*lanes)),
            other => (other, None),
        };
        (!progress.key_offsets().is_empty()).then(|| Self {
            selector: match selector {
                KeySelector::Header(_) => "header",
                KeySelector::KeyPrefix(_) => "key_prefix",
                _ => "key",
            },
            argument: selector.argument().map(str::to_owned),
            tenant_lanes,
            keys: keys.collect(),
            base: map.base().get(),
            highest_seen: map.highest(),
            incomplete: holes
                .map(|hole| (hole.first.get(), hole.last.get()))
                .collect(),
        })
    }

    pub(crate) fn to_text(&self) -> String {
        let remaining = self.keys.iter().map(|key| key.remaining);
        format!(
            "deferred: {} with about {} records; all other keys are complete below {}",
            pluralize(self.keys.len(), "key"),
            remaining.fold(0, u64::saturating_add),
            self.base
        )
    }
}
