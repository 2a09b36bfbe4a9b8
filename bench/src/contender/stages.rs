//! Runs a fold that keeps the latest value of each key, or restores its state.

use std::path::Path;
use std::thread;
use std::time::Duration;

use keyway_stages::{Application, Bytes, Fjall, Message, Running, Stage, State, Step, Topic};

use super::{Contender, Measurement, Task, engine, meter};

const SOURCE: Topic<Bytes, Bytes> = Topic::new("source", Bytes, Bytes);
const SINK: Topic<Bytes, Bytes> = Topic::new("sink", Bytes, Bytes);
const STATE: State<Bytes> = State::new("state", Bytes);

/// The stage's name. Its consumer group is the task's group with this suffix.
pub const STAGE: &str = "latest";

fn application(task: &Task) -> Application {
    let sends = task.contender == Contender::Fold;
    let keep = move |_: Vec<u8>, message: Message<Vec<u8>, Vec<u8>>| {
        meter::count_handled();
        if sends {
            Step::to(message.value.clone()).send(SINK.send(message.key, message.value))
        } else {
            Step::to(message.value)
        }
    };
    let stage = Stage::named(STAGE).fold(SOURCE, STATE, keep);
    let task = task.clone();
    Application::named(&task.group)
        .stage(if sends { stage.sink(SINK) } else { stage })
        .topic_names(move |name| match name {
            "source" => task.topic.clone(),
            "sink" => task.output.clone().expect("--output"),
            _ => task.changelog.clone().expect("--changelog"),
        })
}

fn start(application: Application, task: &Task) -> Running {
    let client = super::client_config(task);
    application.start(&client).expect("started")
}

fn start_on_disk(task: &Task, folder: &Path) -> Running {
    let stores = Fjall::open(folder).expect("failed to open the store");
    start(application(task).stores(stores), task)
}

fn stop(running: Running) {
    running.stop(Duration::from_secs(60));
    running.wait().expect("the shutdown is graceful");
}

/// Starts the stage with the contender's store, and measures it.
fn with_stage(task: &Task, measure: impl FnOnce(&Running) -> Measurement) -> Measurement {
    if !task.contender.has_store_on_disk() {
        return measure(&start(application(task), task));
    }
    let folder = tempfile::tempdir().expect("failed to create a temporary directory");
    let running = start_on_disk(task, folder.path());
    let measured = measure(&running);
    // The store must be closed before its folder is removed.
    stop(running);
    measured
}

/// Runs the fold until all records are committed.
pub(super) fn fold(task: &Task) -> Measurement {
    with_stage(task, |running| {
        engine::wait_for_commit(running.engine(STAGE).expect("the stage runs"), task.records)
    })
}

/// Reads the changelog into the store, timed from the assignment.
pub(super) fn restore(task: &Task) -> Measurement {
    with_stage(task, |running| {
        wait_until(running, || !running.restores().is_empty());
        meter::start_clocks();
        assert_eq!(wait_until_restored(running), task.records);
        measure_all_entries(task)
    })
}

/// Builds the on-disk state store and stops the stage. Then times a restart, beginning when the store is opened.
pub(super) fn restart(task: &Task) -> Measurement {
    let folder = tempfile::tempdir().expect("failed to create a temporary directory");
    let first = start_on_disk(task, folder.path());
    assert_eq!(wait_until_restored(&first), task.records);
    stop(first);
    meter::start_clocks();
    let second = start_on_disk(task, folder.path());
    assert_eq!(wait_until_restored(&second), 0);
    measure_all_entries(task)
}

fn measure_all_entries(task: &Task) -> Measurement {
    Measurement {
        records: task.records,
        ..meter::measure_now()
    }
}

/// Waits until all partitions are restored, and returns the number of entries read.
fn wait_until_restored(running: &Running) -> u64 {
    let restores = || running.restores().into_iter();
    wait_until(running, || {
        restores().filter(|restore| restore.is_done).count() as u64 == crate::topics::PARTITIONS
    });
    restores().map(|restore| restore.entries).sum()
}

fn wait_until(running: &Running, condition: impl Fn() -> bool) {
    while !condition() {
        if let Some(end) = running.ended() {
            panic!("the stage stopped unexpectedly: {end:?}");
        }
        thread::sleep(meter::MIN_POLL_INTERVAL);
    }
}
