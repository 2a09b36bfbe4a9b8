//! Decides whether a comparison of two builds shows a regression.

use crate::contender::Measurement;
use crate::rounds::CaseResults;

/// Checks the median ratio of each entrant's CPU time per record to that of its baseline.
///
/// # Errors
/// A line for each ratio above `max_ratio`. Results without any ratio are an error too.
pub fn check_cpu(compared: &[CaseResults], max_ratio: f64) -> Result<(), String> {
    let mut ratios = Vec::new();
    for results in compared {
        for (index, (entrant, _)) in results.entrants.iter().enumerate() {
            let ratio = results.ratio(index, Measurement::cpu);
            ratios.extend(ratio.map(|ratio| (&results.case.name, entrant.title(), ratio.median)));
        }
    }
    if ratios.is_empty() {
        return Err("nothing was compared: select one of Keyway's contenders".to_owned());
    }
    ratios.retain(|(.., ratio)| ratio.is_nan() || *ratio > max_ratio);
    let lines = Vec::from_iter(ratios.iter().map(|(case, title, ratio)| {
        format!("{case}: {title}: {ratio:.2} times the CPU time, above the limit of {max_ratio}")
    }));
    if lines.is_empty() {
        return Ok(());
    }
    Err(lines.join("\n"))
}
