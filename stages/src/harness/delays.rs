//! Stages that fall behind: on request, or at random.

use std::collections::BTreeSet;
use std::time::Duration;

use keyway::__private::test_kit;

use super::Harness;
use crate::stage::Order;
use crate::time::whole_millis;

/// The max random delay: half of the time for which a merge waits without progress.
const MAX_RANDOM_DELAY: Duration = Duration::from_secs(30);

#[derive(Default)]
pub(super) struct Delays {
    /// When each delay ends, in Unix milliseconds.
    ends: BTreeSet<i64>,
    /// The seed of [`Harness::shuffle`], and how many numbers were drawn from it.
    seed: Option<(u64, u64)>,
}

impl Delays {
    pub(super) fn set_seed(&mut self, seed: u64) {
        self.seed = Some((seed, 0));
    }

    /// Returns when the next delay ends.
    pub(super) fn next_end(&mut self, now: i64) -> Option<i64> {
        self.ends.retain(|end| *end > now);
        self.ends.first().copied()
    }

    /// Returns no delay in half of the calls, and otherwise one below `max`.
    fn draw(&mut self, max: Duration) -> Option<Duration> {
        let (seed, draws) = self.seed.as_mut()?;
        *draws += 1;
        let bytes = [seed.to_be_bytes(), draws.to_be_bytes()];
        let percent = keyway::partition_of(bytes.as_flattened(), 200) as u32;
        (percent < 100).then(|| max * percent / 100)
    }
}

impl Harness {
    /// Makes a stage read nothing for `time` from now, like one that is slow or starts late. The other stages keep
    /// running.
    #[doc(alias = "lag")]
    #[track_caller]
    pub fn delay(&mut self, stage: &str, time: Duration) -> &mut Self {
        let millis = whole_millis(time.min(super::MAX_ADVANCE));
        let time = Duration::from_millis(millis.unsigned_abs());
        test_kit::delay_fetches(self.engine(stage), time);
        self.delays.ends.insert(self.cluster.wall_millis() + millis);
        self
    }

    /// In a shuffled test, delays some of the stages that a merge waits for. The delays end early enough for the merges
    /// to catch up within `time`. Stages with timers are left alone, since timers fire at their exact times.
    pub(super) fn delay_at_random(&mut self, time: Duration) {
        let application = self.application.clone();
        let mut spare = time;
        let mut upstream = BTreeSet::new();
        for merge in application.enabled_stages() {
            if let Order::Timestamp { idle_wait } = merge.order {
                spare = spare.saturating_sub(idle_wait);
            }
            let stages = merge
                .merged_sources()
                .flat_map(|source| application.upstream_of(merge, source));
            upstream.extend(stages.map(|stage| &stage.name));
        }
        for wiring in self.stages.clone() {
            if upstream.contains(&wiring.stage)
                && !wiring.has_timers()
                && let Some(delay) = self.delays.draw(MAX_RANDOM_DELAY.min(spare / 2))
            {
                self.delay(&wiring.stage, delay);
            }
        }
    }
}
