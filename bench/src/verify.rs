//! Reads a run's outputs, and verifies that each exists once.

use std::time::{Duration, Instant};

use rdkafka::consumer::{BaseConsumer, Consumer as _};
use rdkafka::{ClientConfig, Message as _};

use crate::contender::{Task, tune_fetching};
use crate::entrant::RUN_TIMEOUT;

/// Reads committed outputs until each record has its own, and passes that record's number to `on_output`. A duplicate is
/// reported as an error.
pub(crate) fn read_outputs(
    mut client: ClientConfig,
    topic: &str,
    task: &Task,
    mut has_ended: impl FnMut() -> bool,
    mut on_output: impl FnMut(u64),
) -> Result<(), String> {
    let consumer: BaseConsumer = tune_fetching(&mut client)
        .set("group.id", topic)
        .set("enable.auto.commit", "false")
        .set("auto.offset.reset", "earliest")
        .set("isolation.level", "read_committed")
        .create()
        .map_err(|error| error.to_string())?;
    consumer
        .subscribe(&[topic])
        .map_err(|error| error.to_string())?;
    let mut seen = Vec::from_iter((0..task.records).map(|number| !task.work.has_output(number)));
    let (start_time, mut missing) = (Instant::now(), seen.iter().filter(|seen| !**seen).count());
    while missing > 0 {
        let Some(output) = consumer.poll(Duration::from_millis(100)) else {
            if start_time.elapsed() > RUN_TIMEOUT || has_ended() {
                return Err(format!(
                    "{missing} output records were still missing when the contender exited or timed out"
                ));
            }
            continue;
        };
        let output = output.map_err(|error| error.to_string())?;
        let number = output
            .payload()
            .and_then(|value| task.work.source_of(value));
        match number.and_then(|number| seen.get_mut(number as usize)) {
            Some(seen) if !*seen => *seen = true,
            _ => {
                return Err(format!(
                    "output {number:?} is a duplicate, or matches no input record"
                ));
            }
        }
        number.into_iter().for_each(&mut on_output);
        missing -= 1;
    }
    Ok(())
}
