//! What sets one group apart from another through all its deploys.

use std::sync::LazyLock;

use fastrand::Rng;

/// With these, a member's topic lists take twice what it commits in full.
static IDLE_TOPICS: LazyLock<Vec<String>> =
    LazyLock::new(|| (0..130).map(|number| format!("idle-{number}")).collect());

#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Shape {
    /// True if a new member starts while the previous one still has a partition.
    pub(super) deploys_overlap: bool,
    /// True if a joining topic's scan covers only a part of the logs.
    pub(super) has_long_logs: bool,
    /// True if most bursts have only questions, which can leave with holes that no answer waits for.
    pub(super) has_open_questions: bool,
    has_many_topics: bool,
    /// True if a canary tries the questions beside a member whose assignment does not change.
    pub(super) has_canaries: bool,
}

impl Shape {
    pub(super) fn random(rng: &mut Rng) -> Self {
        Self {
            deploys_overlap: rng.bool(),
            has_long_logs: rng.bool(),
            has_open_questions: rng.bool(),
            has_many_topics: rng.u8(..20) == 0,
            has_canaries: rng.bool(),
        }
    }

    pub(super) fn without_canaries(rng: &mut Rng) -> Self {
        Self {
            has_canaries: false,
            ..Self::random(rng)
        }
    }

    /// Returns the topics without records that every version of the program consumes.
    pub(super) fn idle_topics(self) -> impl Iterator<Item = &'static str> {
        let count = match self {
            _ if self.has_many_topics => IDLE_TOPICS.len(),
            _ if self.deploys_overlap => 1,
            _ => 0,
        };
        IDLE_TOPICS[..count].iter().map(String::as_str)
    }
}
