//! Reads a run's outputs, and verifies that each exists once, and in the order of its key.

use std::collections::HashMap;
use std::time::{Duration, Instant};

use rdkafka::consumer::{BaseConsumer, Consumer as _};
use rdkafka::{ClientConfig, Message as _};

use crate::contender::{Task, tune_fetching};
use crate::entrant::RUN_TIMEOUT;

/// Reads committed outputs until each record has its own, and passes that record's number to `on_output`. A duplicate, or an
/// output that follows a later one of its key, is reported as an error.
pub(crate) fn read_outputs(
    client: ClientConfig,
    topic: &str,
    task: &Task,
    has_ended: impl FnMut() -> bool,
    on_output: impl FnMut(u64),
) -> Result<(), String> {
    let count = (0..task.records)
        .filter(|number| task.work.has_output(*number))
        .count();
    read_first_outputs(client, topic, task, count as u64, has_ended, on_output)
}

/// Like [`read_outputs`], for a run that has committed only `count` outputs.
pub(crate) fn read_first_outputs(
    mut client: ClientConfig,
    topic: &str,
    task: &Task,
    count: u64,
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
    let (start_time, mut missing, mut order) = (Instant::now(), count, KeyOrder::default());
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
        if let Some((key, number)) = output.key().zip(number) {
            order.check(key, number)?;
        }
        number.into_iter().for_each(&mut on_output);
        missing -= 1;
    }
    Ok(())
}

/// The number of each key's latest output. A key's records have ascending numbers.
#[derive(Default)]
struct KeyOrder(HashMap<Vec<u8>, u64>);

impl KeyOrder {
    fn check(&mut self, key: &[u8], number: u64) -> Result<(), String> {
        match self.0.get_mut(key) {
            Some(latest) if *latest > number => {
                return Err(format!(
                    "output {number} follows output {latest} of its key"
                ));
            }
            Some(latest) => *latest = number,
            None => {
                self.0.insert(key.to_vec(), number);
            }
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::KeyOrder;

    #[test]
    fn order_is_checked_for_each_key() {
        let mut order = KeyOrder::default();
        for (key, number) in [(b"a", 2), (b"b", 1), (b"a", 4)] {
            assert_eq!(order.check(key, number), Ok(()));
        }
        assert!(order.check(b"a", 3).is_err());
    }
}
