//! Default configurations and durations for the tests.

use std::time::Duration;

use keyway_core::{
    BatchConfig, BufferConfig, CommitConfig, Config, LaneNames, RetryPolicy, RouteSettings, Shape,
};
use keyway_offsets::Limits;

pub(crate) const RETRY_DELAY: Duration = Duration::from_millis(10);
pub(crate) const COMMIT_INTERVAL: Duration = Duration::from_millis(100);
pub(crate) const COMMIT_BACKOFF: Duration = Duration::from_millis(20);
/// A handler duration that is short enough for records to queue at a worker, and long enough for idle workers to be
/// woken.
pub(crate) const FAST_ATTEMPT: Duration = Duration::from_micros(50);

pub(crate) fn config(shape: Shape) -> Config<u64> {
    Config {
        routes: vec![RouteSettings {
            shape,
            batch: None,
            retry: RetryPolicy::fixed(RETRY_DELAY),
            circuit: None,
            dead_letters: true,
            ..RouteSettings::default()
        }],
        limits: Limits::default(),
        buffers: BufferConfig::default(),
        commit: CommitConfig {
            interval: COMMIT_INTERVAL,
            backoff: COMMIT_BACKOFF,
            transactional: false,
        },
        lane_names: LaneNames::new(1),
        ..Config::default()
    }
}

pub(crate) fn pinned(workers: u32) -> Config<u64> {
    config(Shape::Pinned { workers })
}

pub(crate) fn pool(concurrency: u32) -> Config<u64> {
    config(Shape::Pool { concurrency })
}

pub(crate) fn pool_with_ready_queue(concurrency: u32) -> Config<u64> {
    let mut config = pool(concurrency);
    config.routes[0].has_ready_queue = true;
    config
}

pub(crate) fn batches(shape: Shape, batch: BatchConfig) -> Config<u64> {
    let mut config = config(shape);
    config.routes[0].batch = Some(batch);
    config
}
