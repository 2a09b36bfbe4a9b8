//! A state descriptor, as JSON and as text.

use keyway::TopicId;
use keyway_rider::descriptor::{FoldMark, FoldState, StateDescriptor};
use serde::Serialize;

#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub(super) struct DescriptorJson {
    /// `present` or `unreadable`.
    state: &'static str,
    #[serde(skip_serializing_if = "Option::is_none")]
    gated: Option<GatedJson>,
    #[serde(skip_serializing_if = "Option::is_none")]
    fold: Option<FoldJson>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
struct GatedJson {
    epoch: u32,
    /// The fingerprints of the topics' ids; none in the short form.
    topics: Vec<String>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
struct FoldJson {
    changelog_id: Option<String>,
    changelog_end: i64,
    reset_from: Option<i64>,
    removed: bool,
}

impl DescriptorJson {
    pub(super) fn decode(bytes: &[u8]) -> Self {
        let decoded = StateDescriptor::decode(bytes);
        let state = if decoded.is_some() {
            "present"
        } else {
            "unreadable"
        };
        let StateDescriptor { gated, fold } = decoded.unwrap_or_default();
        Self {
            state,
            gated: gated.map(|gated| GatedJson {
                epoch: gated.epoch,
                topics: gated
                    .topics
                    .full()
                    .into_iter()
                    .flatten()
                    .map(|topic| format!("{topic:08x}"))
                    .collect(),
            }),
            fold: fold.map(FoldJson::of),
        }
    }

    pub(super) fn to_text(&self) -> String {
        let gated = self.gated.iter().map(|it| match it.topics.len() {
            0 => format!("unlisted gated topics in epoch {}", it.epoch),
            count => format!("{count} gated topic(s) in epoch {}", it.epoch),
        });
        let parts = Vec::from_iter(gated.chain(self.fold.as_ref().map(FoldJson::to_text)));
        if parts.is_empty() {
            format!("the state descriptor is {}", self.state)
        } else {
            format!("the state descriptor has {}", parts.join(", and "))
        }
    }
}

impl FoldJson {
    fn of(fold: FoldState) -> Self {
        Self {
            changelog_id: fold.id.and_then(TopicId::new).map(|id| id.to_string()),
            changelog_end: fold.end.get(),
            reset_from: match fold.mark {
                Some(FoldMark::Reset { from, .. }) => Some(from.get()),
                Some(FoldMark::Removed) | None => None,
            },
            removed: fold.mark == Some(FoldMark::Removed),
        }
    }

    fn to_text(&self) -> String {
        format!(
            "a {}fold with the changelog {} up to offset {}{}",
            if self.removed { "removed " } else { "" },
            self.changelog_id.as_deref().unwrap_or("of unknown id"),
            self.changelog_end,
            self.reset_from.map_or(String::new(), |from| format!(
                ", reset from source offset {from}"
            )),
        )
    }
}
