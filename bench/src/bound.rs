//! Rejects a measurement that can't be a consumer's rate in key order.
//!
//! A key's records run one at a time, so the hottest key bounds the rate. A run that ends early can exceed that bound: it
//! counts the cold keys, and leaves the hot ones behind.

use crate::cases::Case;
use crate::contender::{Contender, Measurement, Work};

/// Returns the max records per second at which the hottest key keeps up; `None` if nothing known limits it.
pub fn max_rate(case: &Case, contender: Contender) -> Option<f64> {
    let (Work::Spin(call) | Work::Wait(call)) = case.work else {
        return None;
    };
    if call.is_zero() || !contender.keeps_key_order() {
        return None;
    }
    // The clocks start when the first record is done.
    let calls = case.load.hottest_key_records()?.saturating_sub(1);
    Some(case.load.records() as f64 / (calls as f64 * call.as_secs_f64()))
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
