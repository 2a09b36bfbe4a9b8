//! Replays a seed against each mutant of the core and the causal gate that breaks a rule of causal delivery.

#![cfg(feature = "mutants")]

use keyway_causal_sim::CausalSim;
use keyway_core::Mutant;
use keyway_sim::driver::mutants::{assert_all_caught, catch};

/// Returns how many of 1,000 seeds must catch a mutant. Each minimum is at most about half of the expected count, so
/// the test fails if a change to the scenarios stops exercising a rule.
fn min_catches(mutant: Mutant) -> usize {
    match mutant {
        Mutant::SplitCut => 25,
        Mutant::TornCutStays => 100,
        Mutant::GateByMembership => 100,
        Mutant::OwnChannelIgnored => 70,
        Mutant::GateOnStarted => 250,
        Mutant::ForeignIgnored => 250,
        Mutant::UnknownIsSettled => 150,
        Mutant::HeldTakesWorker => 120,
        Mutant::StampByWatermark => 250,
        Mutant::StampWithoutRunning => 150,
        Mutant::NoMergeOnReceipt => 200,
        Mutant::OwnHighestLeftOut => 90,
        Mutant::NoCustody => 15,
        Mutant::LearnedNotWritten => 60,
        Mutant::OtherShardsIgnored => 70,
        Mutant::LostIsEmpty => 25,
        Mutant::MergeTakesLatest => 200,
        Mutant::NoDemotion => 40,
        Mutant::UndecodableIsNone => 18,
        Mutant::NoReservedPlace => 60,
        Mutant::ScopeIgnored => 22,
        Mutant::ScopeIsOwnPartition => 60,
        Mutant::OutOfScopeNotStored => 3,
        Mutant::FirstCommitNotAwaited => 18,
        Mutant::LineageNamesParentOnly | Mutant::LineageUnbound => 40,
        Mutant::LineageDropsStamp | Mutant::ForeignHolesIgnored | Mutant::PrefixIsOneRecord => 20,
        Mutant::NarrowedNotStored => 8,
        Mutant::KeyJoinedForOutputsOnly | Mutant::ForgottenKeyDropped => 30,
        Mutant::KeyReadBeforeCall | Mutant::FloorReplaced | Mutant::FloorNotInherited => 10,
        Mutant::ForeignMapIgnored | Mutant::RolledBackAncestorCounts => 2,
        // The commits of other partitions also cover the causes of a skipped record, unless their causal state was
        // lost. A scripted case tests the skipped record directly. For rare mutants the table's seed is enough.
        _ => 0,
    }
}

#[test]
fn every_mutant_is_caught() {
    assert_all_caught::<CausalSim>(Mutant::CAUSAL, "tests/mutants.txt");
}

#[test]
#[ignore = "simulations"]
fn every_mutant_is_caught_often_enough() {
    let too_rare = Mutant::CAUSAL.iter().filter_map(|&mutant| {
        let min = min_catches(mutant);
        let catches = (0..1_000).filter(|&seed| catch::<CausalSim>(mutant, seed).is_ok());
        let catches = catches.take(min).count();
        (catches < min).then_some((mutant, catches, min))
    });
    assert_eq!(Vec::from_iter(too_rare), [], "(mutant, catches, minimum)");
}
