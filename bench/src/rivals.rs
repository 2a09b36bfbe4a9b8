//! The setting that decides each rival's speed. A case tries several values, and measures the best.

use serde::{Deserialize, Serialize};

use crate::cases::{Case, Section, with_separators};
use crate::contender::{CONCURRENCY, Contender, MAX_QUEUED};

/// One run with a value of a rival's setting.
#[derive(Debug, Clone, Copy, Serialize, Deserialize)]
pub struct Trial {
    /// The rival.
    pub contender: Contender,
    /// The value of its setting.
    pub capacity: u32,
    /// Records per second; 0 if the run failed.
    pub rate: f64,
}

/// The client properties of a loop with outputs, whose setting is an index into this list. Small fetches stay in the CPU's
/// cache. Larger ones only help with a distant broker.
const LOOP_PROPERTIES: [&[&str]; 3] = [
    &["linger.ms=5"],
    &["linger.ms=50"],
    &[
        "linger.ms=20",
        "queued.min.messages=100000",
        "fetch.max.bytes=52428800",
    ],
];

fn is_output_loop(contender: Contender) -> bool {
    matches!(
        contender,
        Contender::OutputLoop | Contender::TransactionLoop
    )
}

/// Returns the client properties that belong to a value of a rival's setting.
pub(crate) fn properties(contender: Contender, capacity: Option<u32>) -> &'static [&'static str] {
    let index = capacity.filter(|_| is_output_loop(contender));
    index.map_or(&[], |index| LOOP_PROPERTIES[index as usize])
}

/// Returns the values to try for [`Task::capacity`](crate::contender::Task::capacity), or for [`properties`].
pub(crate) fn capacities(contender: Contender, case: &Case) -> Vec<u32> {
    let at_once = case.at_once.unwrap_or(CONCURRENCY);
    match contender {
        // Lanes are hashed, and a full one blocks all others, so only some of them are busy at a time.
        Contender::Ruststream if case.work.is_async() => vec![at_once, 16_384, 65_536],
        Contender::Ruststream => vec![at_once],
        // It caps the concurrency, and its default is 64.
        Contender::Prosody => vec![at_once.max(64), 2_048, 8_192, MAX_QUEUED as u32],
        // With 0, the buffer's size follows the concurrency.
        Contender::Java => vec![0, 10_000, MAX_QUEUED as u32],
        // The producer sets the rate of a steady flow.
        _ if !is_output_loop(contender) || case.section == Section::ProduceCosts => Vec::new(),
        _ if case.round_trip.is_zero() => vec![0, 1],
        _ => vec![0, 1, 2],
    }
}

/// Returns the value with the highest rate.
pub(crate) fn best(trials: &[Trial], contender: Contender) -> Option<u32> {
    let own = trials.iter().filter(|trial| trial.contender == contender);
    Some(own.max_by(|a, b| a.rate.total_cmp(&b.rate))?.capacity)
}

/// Returns the setting with which a rival has run, for its row.
pub(crate) fn setting(contender: Contender, case: &Case, trials: &[Trial]) -> Option<String> {
    if contender == Contender::Arroyo {
        let strategy = if case.work.is_async() {
            "`RunTaskInThreads`, no key order"
        } else {
            "`RunTask`"
        };
        return Some(strategy.to_owned());
    }
    let capacity = best(trials, contender)?;
    let value = with_separators(capacity.into());
    Some(match contender {
        Contender::Ruststream => format!("{value} lanes"),
        Contender::Prosody => format!("`max_uncommitted` of {value}"),
        _ if is_output_loop(contender) => {
            format!("`{}`", properties(contender, Some(capacity)).join("`, `"))
        }
        _ if capacity == 0 => "default buffer".to_owned(),
        _ => format!("`messageBufferSize` of {value}"),
    })
}
