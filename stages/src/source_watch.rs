//! Stops a stage soon after the source of one of its folds has gained partitions.
//!
//! After partitions are added, producers send keys to different partitions, including existing ones. The group notices
//! only at its next metadata refresh, after five minutes by default, and then only the members that are assigned a new
//! partition stop. So each process polls the partition count itself.

use std::sync::mpsc::{self, RecvTimeoutError};
use std::sync::{Arc, Weak};
use std::thread;
use std::time::Duration;

use keyway::__private::adopt_client;
use keyway::Engine;
use keyway::group::Group;

use crate::error::{Fault, StageError};
use crate::wiring::Wiring;

/// The time between two polls. Each is one metadata request for each folded source.
const POLL_INTERVAL: Duration = Duration::from_secs(5);

/// The stop timeout. Nothing is committed, so the stage only has to leave the group.
const STOP_TIMEOUT: Duration = Duration::from_secs(2);

/// Starts the polling thread, if a stage has a fold. It ends when the returned sender is dropped, or those stages have
/// ended.
pub(crate) fn start(
    group: &Arc<Group>,
    stages: &[(Arc<Wiring>, Arc<Engine>)],
) -> std::io::Result<mpsc::Sender<()>> {
    let (alive, dropped) = mpsc::channel();
    // Hold weak references, since dropping an engine is what stops it.
    let mut folding: Vec<(_, Weak<Engine>)> = stages
        .iter()
        .filter(|(wiring, _)| wiring.folded_sources().next().is_some())
        .map(|(wiring, engine)| (Arc::downgrade(wiring), Arc::downgrade(engine)))
        .collect();
    if folding.is_empty() {
        return Ok(alive);
    }
    // The engines own the client, so that it is closed when the last of them has ended.
    for engine in folding.iter().filter_map(|(_, engine)| engine.upgrade()) {
        adopt_client(&engine, Arc::clone(group));
    }
    let group = Arc::downgrade(group);
    let watch = move || {
        while !folding.is_empty()
            && dropped.recv_timeout(POLL_INTERVAL) == Err(RecvTimeoutError::Timeout)
        {
            folding.retain(|(wiring, engine)| poll(&group, wiring, engine).is_some());
        }
    };
    thread::Builder::new()
        .name("keyway-sources".to_owned())
        .spawn(watch)?;
    Ok(alive)
}

/// Checks the sources of one stage. Returns `None` once the stage has ended or is stopping.
fn poll(group: &Weak<Group>, wiring: &Weak<Wiring>, engine: &Weak<Engine>) -> Option<()> {
    // Copy the source names: a metadata request may block, and must not keep the stage's stores open meanwhile.
    let sources: Vec<_> = wiring
        .upgrade()?
        .folded_sources()
        .map(|(source, count)| (Arc::clone(source), count))
        .collect();
    for (source, count) in sources {
        // Ignore errors: the engine reports outages, and the next poll tries again.
        let partitions = group.upgrade()?.partitions_of(&source).unwrap_or_default();
        if let Some(added) = partitions.into_iter().nth(count) {
            let wiring = wiring.upgrade()?;
            let error = StageError::new(&wiring.group, Fault::PartitionAdded(added));
            let reason = wiring.repartitioned.get_or_init(|| error).fault();
            tracing::error!(group = wiring.group, %reason, runbook = "ended", "the stage stops");
            engine.upgrade()?.stop(STOP_TIMEOUT);
            return None;
        }
    }
    engine.upgrade()?.ended().is_none().then_some(())
}
