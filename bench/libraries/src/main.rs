//! Runs another Rust library as a contender of `keyway-bench`, with the same arguments, workloads and clocks as the rest.

// The compiler needs it for Prosody's nested middleware.
#![recursion_limit = "256"]

mod with_arroyo;
mod with_prosody;
mod with_ruststream;

// The files of `keyway-bench` that need neither Keyway nor a broker. Its other contenders use the rest of them.
#[allow(dead_code)]
#[path = "../../src/contender"]
mod contender {
    pub mod latency;
    pub mod meter;
    pub mod protocol;
    pub mod settings;
    pub mod work;
}
#[allow(dead_code)]
#[path = "../../../tests/src/cpu_time.rs"]
mod cpu_time;
#[allow(dead_code)]
#[path = "../../src/http.rs"]
mod http;

use std::error::Error;
use std::thread;

use clap::Parser;
use tokio::runtime::Runtime;

use self::contender::meter;
use self::contender::protocol::{Contender, Task, exit_at_eof, report};
use self::contender::settings::CONCURRENCY;

type Result<T> = std::result::Result<T, Box<dyn Error>>;

#[derive(Parser)]
enum Command {
    /// Runs one contender. `keyway-bench` starts this program.
    Contend(Task),
}

fn main() -> Result<()> {
    let Command::Contend(task) = Command::parse();
    thread::spawn(exit_at_eof);
    let runtime = Runtime::new()?;
    let concurrency = task.at_once.unwrap_or(CONCURRENCY) as usize;
    // Each consumes in the background until the process ends.
    match task.contender {
        Contender::Ruststream => runtime.block_on(with_ruststream::start(&task, concurrency))?,
        Contender::RuststreamSequential => runtime.block_on(with_ruststream::start(&task, 1))?,
        Contender::Prosody => runtime.block_on(with_prosody::start(&task, concurrency))?,
        Contender::Arroyo => with_arroyo::start(&task, concurrency, runtime.handle()),
        other => {
            return Err(format!("{} is no library: run it with keyway-bench", other.name()).into());
        }
    }
    report(&meter::measure(&task))
}
