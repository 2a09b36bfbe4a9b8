//! Rejects a measurement that can't be a consumer's rate in key order.
//!
//! A key's records run one at a time, so the hottest key bounds the rate. A run that ends early can exceed that bound: it
//! counts the cold keys, and leaves the hot ones behind.

use std::time::Duration;

use crate::cases::Case;
use crate::contender::{Contender, Measurement, Work};

/// Keyway's default `linger.ms`, which is the min time between two batches of a partition.
const LINGER: Duration = Duration::from_millis(1);

/// Returns the max records per second at which the hottest key keeps up; `None` if nothing known limits it.
pub fn max_rate(case: &Case, contender: Contender) -> Option<f64> {
    let call = match case.work {
        Work::Spin(time) | Work::Wait(time) => time,
        _ => Duration::ZERO,
    };
    let ack = match contender {
        Contender::AtLeastOnce => case.round_trip + LINGER,
        Contender::NoLinger => case.round_trip,
        _ => Duration::ZERO,
    };
    let (load, cycle) = (case.load_for(contender), call + ack);
    if cycle.is_zero() || !contender.keeps_key_order() {
        return None;
    }
    // The clocks start when the first record is done.
    let cycles = load.hottest_key_records()?.saturating_sub(1);
    Some(load.records() as f64 / (cycles as f64 * cycle.as_secs_f64()))
}

/// Checks a measurement against the case's keys.
///
/// # Errors
/// If it exceeds the [bound](max_rate), or a run with skewed keys did not have to finish.
pub fn check(case: &Case, contender: Contender, measured: &Measurement) -> Result<(), String> {
    if case.seconds().is_some() && case.load.is_skewed() {
        return Err("a run with skewed keys must handle all its records".to_owned());
    }
    match max_rate(case, contender) {
        Some(max) if measured.rate() > max => Err(format!(
            "{:.0} records/s exceed the {max:.0} that the hottest key allows, so keys fell behind or ran out of order",
            measured.rate()
        )),
        _ => Ok(()),
    }
}
