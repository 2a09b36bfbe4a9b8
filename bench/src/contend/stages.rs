//! Runs a fold that keeps the latest value of each key, or restores its state.

use std::sync::mpsc::Receiver;
use std::thread;
use std::time::Duration;

use keyway_stages::{Application, Bytes, Fjall, Message, Running, Stage, State, Step, Topic};

use super::{Contender, Measured, Task, meter};

const SOURCE: Topic<Bytes, Bytes> = Topic::new("source", Bytes, Bytes);
const SINK: Topic<Bytes, Bytes> = Topic::new("sink", Bytes, Bytes);
const STATE: State<Bytes> = State::new("state", Bytes);

/// The stage's name, which follows the task's in the name of its group.
pub const STAGE: &str = "latest";

fn application(task: &Task) -> Application {
    let sends = task.contender == Contender::Fold;
    let keep = move |_: Vec<u8>, message: Message<Vec<u8>, Vec<u8>>| {
        meter::handled();
        match sends {
            true => Step::to(message.value.clone()).send(SINK.send(message.key, message.value)),
            false => Step::to(message.value),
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
    let client = keyway_tests::cluster::client(&task.brokers);
    application.start(&client).expect("started")
}

/// Runs the fold until a reader has all that it writes.
pub(super) fn fold(task: &Task, arrived: &Receiver<()>) -> Measured {
    let _running = start(application(task), task);
    arrived.recv().expect("the input is open");
    meter::measured()
}

/// Reads the changelog into memory, timed from the assignment.
pub(super) fn restore(task: &Task) -> Measured {
    let running = start(application(task), task);
    until(&running, || !running.restores().is_empty());
    meter::begin();
    assert_eq!(until_restored(&running), task.records);
    of_all_entries(task)
}

/// Fills a store on disk and stops. Times the next start, from the opening of the store.
pub(super) fn restart(task: &Task) -> Measured {
    let folder = tempfile::tempdir().expect("a folder");
    let with_store = || {
        let stores = Fjall::open(folder.path()).expect("a store");
        start(application(task).stores(stores), task)
    };
    let first = with_store();
    assert_eq!(until_restored(&first), task.records);
    first.stop(Duration::from_secs(60));
    first.wait().expect("an orderly end");
    drop(first);
    meter::begin();
    let second = with_store();
    assert_eq!(until_restored(&second), 0);
    of_all_entries(task)
}

fn of_all_entries(task: &Task) -> Measured {
    Measured {
        records: task.records,
        ..meter::measured()
    }
}

/// Waits for the state of all partitions, and returns the number of entries that were read.
fn until_restored(running: &Running) -> u64 {
    let restores = || running.restores().into_iter();
    until(running, || {
        restores().filter(|restore| restore.is_done).count() as u64 == crate::topics::PARTITIONS
    });
    restores().map(|restore| restore.entries).sum()
}

fn until(running: &Running, holds: impl Fn() -> bool) {
    while !holds() {
        if let Some(end) = running.ended() {
            panic!("the stage has ended: {end:?}");
        }
        thread::sleep(meter::FINEST);
    }
}
