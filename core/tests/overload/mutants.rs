//! Each mutant of the failure policy turns off one rule, and the test that is named here must then fail. The same check
//! runs each of those tests without a mutant.

use std::panic::catch_unwind;

use keyway_core::{Mutant, mutate, mutated};

use super::{baseline, batches, corner_cases, crashes, liveness, noise, outages, partial_failure};
use crate::{circuit, priority};

pub(super) fn is_active() -> bool {
    Mutant::POLICY.iter().copied().any(mutated)
}

fn test_of(mutant: Mutant) -> fn() {
    match mutant {
        Mutant::SplitBatchStarves => batches::batches_regain_their_size,
        Mutant::SplitsNotMerged => batches::outage_leaves_few_calls,
        Mutant::SplitsAtOnce | Mutant::TenantCutsBatches => {
            batches::noise_and_tenants_cost_few_calls
        }
        Mutant::HotLaneWaits => priority::hot_backlog_drains_at_the_limit,
        Mutant::LivePartitionWaits | Mutant::HotLanesTakeLiveShare => {
            priority::live_partitions_keep_their_share
        }
        Mutant::PriorityStarvesQueue => priority::hot_lane_starves_nobody,
        Mutant::NoiseLowersLimit => noise::random_503s_cost_no_throughput,
        Mutant::NoiseNotMeasured => noise::full_server_keeps_its_capacity,
        Mutant::LimitOutlastsRestart => noise::deploys_cost_no_throughput,
        Mutant::UnsentCharged => crashes::unsent_requests_use_no_attempt,
        Mutant::SparesWithoutEvidence => crashes::bad_records_get_exactly_their_attempts,
        Mutant::LastOutageForgotten => crashes::poison_is_found_without_symptoms,
        Mutant::BadRecordNeverKnown => crashes::restarts_neither_hold_nor_spare_records,
        Mutant::RestartUnnoticed => crashes::poison_is_found_without_a_breaker,
        Mutant::VictimsCharged | Mutant::SuspectNeverCharged => {
            crashes::poison_is_found_on_a_live_topic
        }
        Mutant::LastAttemptAtOnset
        | Mutant::SuspectGoesFirst
        | Mutant::OnsetRetriesTogether
        | Mutant::SuspectsRunTogether => crashes::poison_is_found_on_a_silent_topic,
        Mutant::FlakinessIgnored => circuit::overloaded_dependency_exhausts_no_record,
        Mutant::NoTolerance => circuit::tolerates_1000_failures_after_closing,
        Mutant::DecreasesNotUndone | Mutant::NoRetryBudget => {
            partial_failure::rejected_keys_at_a_full_server
        }
        Mutant::UnfairDecrease => partial_failure::members_share_a_small_server,
        Mutant::StaysStarved => partial_failure::members_share_a_server_with_retry_after,
        Mutant::BurstsIgnored => super::finds_a_rate_limit_without_a_retry_delay,
        Mutant::RetriesNotCompared => partial_failure::rejected_keys_cost_the_others_nothing,
        Mutant::RecoveredNotCompared => partial_failure::tenant_over_its_quota_keeps_that_quota,
        Mutant::BatchesNotCompared => partial_failure::tenant_over_its_quota_in_batches,
        Mutant::RetriedBatchLowersLimit => {
            partial_failure::few_rejected_records_release_their_batches
        }
        Mutant::RetryQueuesLast => baseline::retries_pass_a_backlog,
        Mutant::TenantsOutlastOutage => baseline::tenants_recover_with_their_service,
        Mutant::NoEarlyRetry => baseline::few_keys_recover_before_the_scheduled_probe,
        Mutant::CapNeverRaised | Mutant::HangingBatchHalved => {
            partial_failure::hanging_keys_leave_workers_for_the_others
        }
        Mutant::HangingNotSpaced => partial_failure::hanging_keys_barely_slow_a_backlog,
        Mutant::LimitOutlastsReload | Mutant::StartFromMeanLatency => {
            outages::short_outage_leaves_no_limit
        }
        Mutant::SuspectsLeaveTheirList => outages::suspects_are_cleared_as_batches,
        Mutant::BackoffOutlastsOutage => outages::few_lanes_recover_quickly,
        Mutant::SparedRetryAtOnce => liveness::spared_failures_back_off,
        Mutant::SparedOpenBreaker | Mutant::SparedInEachStreak => {
            liveness::gateway_errors_on_all_lanes_end
        }
        Mutant::DeadHostSpared => liveness::dead_host_uses_its_attempts,
        Mutant::BatchesNeedFullEvidence => baseline::split_batch_outlasts_three_restarts,
        Mutant::NoiseNotRefunded => corner_cases::noise_leaves_the_retry_budget,
        Mutant::DebtNotClamped => corner_cases::few_keys_resume_after_rejections,
        Mutant::LimitOutlastsFailure => corner_cases::breaker_opens_after_rejections,
        Mutant::FewResultsEndRound | Mutant::RoughEstimateTrusted => {
            corner_cases::low_rate_limits_are_used
        }
        Mutant::ControlIsBatch => corner_cases::rejected_keys_in_most_batches,
        Mutant::OverQuotaShares => corner_cases::keys_over_their_quota_run_alone,
        Mutant::ShortStreakIsOutage
        | Mutant::OneVictimIsOutage
        | Mutant::FewRecordsAreOutage
        | Mutant::OneRecoveryConfirms => corner_cases::noise_beside_bad_records_is_no_outage,
        Mutant::EvidenceOutlastsRecoveries | Mutant::AnyRestartIsLong => {
            corner_cases::one_restart_spares_bad_records_briefly
        }
        Mutant::LateSuccessEndsStreak | Mutant::AllStrikesNeeded => {
            corner_cases::poison_is_found_despite_late_reports
        }
        Mutant::SuspectWaitsForAnyRetry => corner_cases::onset_does_not_wait_for_a_long_backoff,
        other => panic!("{other:?} has no test"),
    }
}

#[test]
#[ignore = "mutants"]
fn every_policy_mutant_is_caught() {
    let mut survivors = Mutant::POLICY.to_vec();
    survivors.retain(|mutant| {
        let test = test_of(*mutant);
        mutate(Some(*mutant));
        catch_unwind(test).is_ok()
    });
    mutate(None);
    assert_eq!(survivors, []);
}
