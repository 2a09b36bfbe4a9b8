//! A contender is one of the consumers that the benchmark compares. It runs as a process that consumes a topic,
//! measures itself, and prints the result as one line of JSON.
//!
//! `bench/libraries/` compiles `latency`, `meter`, `protocol`, `settings` and `work` too, so those can't use Keyway or rdkafka.

mod command;
mod engine;
mod latency;
mod loops;
mod meter;
mod output_loop;
mod protocol;
mod settings;
mod sink;
mod slow_keys;
mod stages;
mod trickle;
mod work;

use std::thread;
use std::time::Duration;

use rdkafka::ClientConfig;

pub(crate) use self::loops::tune_fetching;
pub(crate) use self::meter::{peak_memory, percentiles};
pub(crate) use self::protocol::exit_at_eof;
use self::protocol::report;
pub use self::protocol::{Contender, Measurement, ProduceCosts, RequestRates, Task};
pub(crate) use self::settings::{CONCURRENCY, MAX_QUEUED};
pub use self::stages::STAGE;
pub use self::work::{VALUE_BYTES, Work};

/// Returns the configuration with which the task's clients reach its brokers.
fn client_config(task: &Task) -> ClientConfig {
    let mut client = keyway_tests::cluster::client(&task.brokers);
    set_properties(&mut client, task);
    client
}

fn set_properties(client: &mut ClientConfig, task: &Task) {
    for property in &task.properties {
        let (name, value) = property.split_once('=').expect("--property NAME=VALUE");
        client.set(name, value);
    }
}

/// Runs the contender, prints its measurement on stdout, and waits for EOF on stdin.
pub fn contend(task: &Task) {
    thread::spawn(exit_at_eof);
    if let Some(topic) = &task.trickle {
        trickle::start(&task.brokers, topic);
    }
    if task.warm_up {
        let records = task.records;
        thread::spawn(move || meter::warm_up(records));
    }
    let mut measured = match task.contender {
        Contender::Poll
        | Contender::PollSmallFetches
        | Contender::PollLargePrefetch
        | Contender::PollDefaults => loops::poll(task),
        Contender::Stream | Contender::Spawn | Contender::Sharded | Contender::KeyQueues => {
            loops::run_async(task)
        }
        Contender::TransactionLoop | Contender::OutputLoop => output_loop::run(task),
        Contender::Command => command::run(task),
        Contender::GatherLoop => sink::gather_loop(task),
        Contender::Fold | Contender::StateOnly | Contender::StateOnDisk => stages::fold(task),
        Contender::Restore | Contender::RestoreOnDisk => stages::restore(task),
        Contender::Restart => stages::restart(task),
        Contender::AllFast => slow_keys::run(task, Duration::ZERO),
        Contender::SomeSlow => slow_keys::run(task, slow_keys::SLOW_HANDLER_TIME),
        Contender::Java | Contender::JavaTransactional => {
            panic!("the Java contenders are not in this binary: see tests/java/interop")
        }
        library if library.is_library() => {
            panic!("the other libraries are not in this binary: see bench/libraries")
        }
        _ => engine::run(task),
    };
    if task.trickle.is_some() {
        measured.since_produced = latency::percentiles();
    }
    report(&measured);
}
