//! Each of these mutants stalls records, and the test that is named here must then fail. The same check runs each of those
//! tests without a mutant.

use std::panic::catch_unwind;

use keyway_core::{Mutant, mutate};

use super::{batches, crashes, liveness};
use crate::priority;

fn test_of(mutant: Mutant) -> fn() {
    match mutant {
        Mutant::SplitBatchStarves => batches::batches_regain_their_size,
        Mutant::PriorityStarvesQueue => priority::hot_lane_starves_nobody,
        Mutant::SuspectNeverCharged => crashes::poison_is_found_on_a_live_topic,
        Mutant::SparedOpenBreaker | Mutant::SparedInEachStreak => {
            liveness::gateway_errors_on_all_lanes_end
        }
        Mutant::DeadHostSpared => liveness::dead_host_uses_its_attempts,
        other => panic!("{other:?} has no test"),
    }
}

#[test]
#[ignore = "mutants"]
fn every_liveness_mutant_is_caught() {
    let mut survivors = Mutant::LIVENESS.to_vec();
    survivors.retain(|mutant| {
        let test = test_of(*mutant);
        mutate(Some(*mutant));
        catch_unwind(test).is_ok()
    });
    mutate(None);
    assert_eq!(survivors, []);
}
