//! The search of long incidents: outages of up to an hour, runs of bad records, a stalled server and hanging keys.

use keyway_core::{CircuitState, Timestamp};

use super::baseline::Results;
use super::model::Model;
use super::scenario::{Incident, Scenario, with_attempts};
use super::server::Response;
use crate::support::seeds::{assert_rare, selected_seeds};

/// Returns the second at which the last bad record was given up; `None` if one is left.
fn end_of_bad_records(model: &Model) -> Option<u64> {
    let given_up = model.given_up.iter().filter(|(record, _)| record.is_bad);
    let bad = model.arrived.iter().filter(|record| record.is_bad);
    let (_, last) = given_up.clone().next_back()?;
    (given_up.count() == bad.count()).then(|| last.since(Timestamp::ZERO).as_secs())
}

/// Prints a line for each seed. Compare those of two commits to see what a change of the policy costs.
#[test]
#[ignore = "soak"]
fn no_silent_stall() {
    let mut stalled = Vec::new();
    for seed in selected_seeds().unwrap_or(0..2_000) {
        let scenario = Scenario::draw_long(seed);
        let (model, end) = (scenario.run(0, false), scenario.end());
        let results = Results::of(&model, end);
        println!(
            "{scenario} => {results:.0?}, bad until {:?}",
            end_of_bad_records(&model)
        );
        let remaining = model.arrived.len() - model.given_up.len() - results.completed as usize;
        let has_progress = model
            .calls(end - 200..end)
            .any(|call| call.record.response == Response::Done);
        let is_open = model
            .status()
            .circuit
            .is_some_and(|its| its != CircuitState::Closed);
        let is_over = matches!(scenario.incident, Incident::Restart(_) | Incident::Stall(_));
        stalled.extend((is_over && remaining > 5 && !has_progress && !is_open).then_some(seed));
    }
    assert_eq!(stalled, [0; 0]);
}

#[test]
fn five_minute_outage_gives_up_three_at_most() {
    let mut missed = 0;
    for mut scenario in selected_seeds().unwrap_or(0..300).map(Scenario::draw_long) {
        (scenario.incident, scenario.seconds, scenario.members) =
            (Incident::Restart(300.0), 450, 1);
        scenario.settings.retry = with_attempts(5);
        scenario.settings.circuit.get_or_insert_default();
        let given_up = scenario.run(0, false).given_up.len();
        if given_up > 0 {
            println!("{scenario} => {given_up} given up");
        }
        missed += u32::from(given_up > 3);
    }
    assert_eq!(missed, 0);
}

/// A finite run rations nothing.
#[test]
fn rationing_delays_bad_records_by_15_minutes_at_most() {
    const MAX_DELAY_SECONDS: u32 = 15 * 60;
    let (seeds, mut late) = (selected_seeds().unwrap_or(0..300), 0);
    for seed in seeds.clone() {
        let mut scenario = Scenario::draw_long(seed);
        let settings = scenario.settings;
        if !matches!(scenario.incident, Incident::BadRun(..))
            || settings.circuit.and(settings.retry.attempts).is_none()
        {
            continue;
        }
        // The traffic lasts as long as the scenario, so both runs need the same length.
        let max_end = u64::from(scenario.end());
        scenario.seconds += MAX_DELAY_SECONDS;
        scenario.settings.is_finite = true;
        let end = end_of_bad_records(&scenario.run(0, false));
        let Some(end) = end.filter(|end| *end <= max_end) else {
            continue;
        };
        scenario.settings = settings;
        let rationed_end = end_of_bad_records(&scenario.run(0, false));
        if rationed_end.is_none_or(|it| it > end + u64::from(MAX_DELAY_SECONDS)) {
            println!("{scenario}, which ends at {end} s without rationing");
            late += 1;
        }
    }
    assert_rare(late, &seeds, 0.001);
}
