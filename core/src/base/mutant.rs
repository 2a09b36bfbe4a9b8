//! Mutation testing: switches that each break one rule, to show that the simulator detects it.
//!
//! Only the simulator's test build enables the feature `mutants`. Without it [`mutated`] is the constant `false`, and
//! this module compiles away.

/// Defines [`Mutant`] and its lists, so that no mutant can be missing from them.
macro_rules! mutants {
    ($(#[$list_doc:meta] $list:ident { $($(#[$doc:meta])+ $name:ident,)+ })+) => {
        /// A rule that can be broken. Each variant describes the injected bug.
        #[derive(Clone, Copy, Debug, PartialEq, Eq)]
        pub enum Mutant {
            $($($(#[$doc])+ $name,)+)+
        }

        #[cfg(feature = "mutants")]
        impl Mutant {
            /// The mutants of all lists.
            pub const EVERY: &'static [Mutant] = &[$($(Mutant::$name,)+)+];

            $(#[$list_doc] pub const $list: &'static [Mutant] = &[$(Mutant::$name),+];)+
        }
    };
}

mutants! {
    /// The mutants that the main simulation catches.
    ALL {
        /// A late result counts under the partition's newer assignment.
        LateResultCounts,
        /// Records of an older assignment are accepted.
        OldRecordsAccepted,
        /// Records that did not fit into the buffers are dropped.
        RestForgotten,
        /// A stored commit is assumed to cover completions up to its response, not up to its snapshot.
        VersionAtAnswer,
        /// A commit without a response counts as stored.
        AmbiguousIsStored,
        /// After a commit got no response, one acknowledged commit is taken to be enough instead of two.
        AmbiguousNeedsOne,
        /// A lane is reopened at the failure, before its other in-flight records have returned.
        ReopenedTooEarly,
        /// Records that a worker returned unfinished are put back into their lane in the wrong order.
        MergedBackwards,
        /// A failed record is queued behind the waiting records of its lane.
        FailedGoesLast,
        /// The hole map blocks the lowest incomplete record too.
        MapHoldsLowest,
        /// While the hole map is below its threshold, records start however far ahead of the base offset they are.
        NoHorizon,
        /// Lanes blocked by the hole map are never unblocked.
        BehindMapForgotten,
        /// The offset to commit is read later than the hole map.
        BaseFromLater,
        /// Records that finish during a revoke do not count.
        RevokeDropsCompletions,
        /// A metadata cap learned from the broker is ignored.
        LearnedCapIgnored,
        /// A retry runs at once, without its backoff.
        RetryNotDue,
        /// If a record still runs under an older assignment, its lane does not wait for it under the new one.
        StaleLaneIgnored,
        /// A paused partition is never resumed.
        NeverResumed,
        /// Records that the restored hole map marks as complete run again.
        RestoredMapIgnored,
        /// A gap in the log triggers no commit.
        GapNotCommitted,
        /// A batch that failed as a whole is not split.
        BatchNotSplit,
        /// Records run although the causal gate blocks them.
        HeldRuns,
        /// A commit is planned while another is in flight.
        TwoPlans,
        /// A rejected commit is not retried.
        RefusalForgotten,
        /// A partition slot is reused while records of its previous partition are at workers.
        SlotFreedEarly,
        /// The buffered records of an ended assignment still count against the buffer limits.
        RevokedStillCounted,
        /// Ready records run although the user has paused the partition.
        PauseIgnored,
        /// A record starts although the rate limiter delays it.
        PaceIgnored,
        /// A retired worker is given more records.
        RetiredGetsMore,
        /// An open circuit breaker stops nothing.
        CircuitIgnored,
        /// A failure counts as usual while the circuit breaker is not closed.
        NothingForgiven,
        /// A record's update is not applied to its partition's rider state.
        UpdateForgotten,
        /// Outputs are sent although an earlier record of the lane must run again.
        OutputsBeforeEarlierOnes,
        /// Outputs that could not be sent are dropped, and their record counts as complete.
        FailedSendForgotten,
        /// A record completes when its dead letter is sent, before it is acknowledged.
        LetterNotAwaited,
        /// A dead letter that could not be written is not tried again.
        FailedLetterForgotten,
        /// A transaction that was aborted counts as committed.
        AbortIsStored,
        /// A transaction covers more records than fit into its hole map.
        CoverWithoutRoom,
        /// Outputs stay staged for the transaction although an earlier record of the lane must run again.
        LaterOutputsStay,
        /// Workers start records although the membership lease has expired.
        LeaseIgnored,
        /// The membership lease is measured from the arrival of the response, instead of from the sending of the request.
        LeaseFromResponse,
        /// Lanes that a worker stopped running when the membership lease expired are not reopened.
        ExpiryLeavesLanesOpen,
        /// An attempt that an expiry of the lease has cancelled counts as failed.
        ExpiryUsesAttempt,
        /// A quiet partition is never committed again.
        NoKeepAlive,
        /// A keep-alive resends the last stored commit, although a commit without a response may have replaced that commit.
        KeepAliveWhileAmbiguous,
        /// A keep-alive without a response is assumed lost, although it may be stored after a newer commit.
        LateKeepAliveForgotten,
        /// A pause leaves records in the ready queue.
        NoRecallOnPause,
        /// The end of an assignment leaves its records in the ready queue.
        NoRecallOnRevoke,
        /// An opening circuit breaker leaves records in the ready queue.
        NoRecallOnOpenBreaker,
        /// A new rate limit leaves records in the ready queue.
        NoRecallOnRateLimit,
        /// After a recall, a worker continues with the rest of its run.
        RecallMissesRunsInProgress,
        /// A record that was recalled for a new rate limit starts without a permit.
        RecalledSkipsRateLimit,
        /// A worker continues its run after a result that closes the lane.
        RunContinuesAfterFailure,
        /// A worker takes more work although the concurrency was lowered.
        ExcessWorkerStays,
        /// Workers never signal that results are waiting in the ready queue.
        MemberNotSignalled,
        /// A record that the gate holds joins its lane before older records in the backlog.
        BacklogOvertaken,
        /// A run that yields to another partition is queued again in reverse order.
        YieldedBackwards,
        /// A sequence's next record goes to any worker, although earlier ones are in flight.
        SequenceSpansWorkers,
        /// A sequence's ready lanes start in the order in which they became ready.
        ReadyLanesUnsorted,
        /// A probe starts before earlier records of its sequence that have never failed.
        ProbeOvertakesSequence,
        /// After an expiry of the lease, a sequence continues before its in-flight records have returned.
        SequenceContinuesAfterExpiry,
        /// A sequence passes a lane that waits for an attempt of an ended assignment.
        SequencePassesStaleLane,
        /// A merge prefers its first input, whatever the timestamps are.
        MergeIgnoresTimestamps,
        /// A merge does not wait for an input that is at its log end.
        MergeSkipsIdleWait,
        /// A merge does not wait for an input that has unfetched records.
        MergeIgnoresUnfetched,
        /// An input that its hole map blocks counts as idle.
        MergeIgnoresHoleMap,
    }
    /// The mutants of key isolation, which have an effect only while keys are deferred.
    DEFERRAL {
        /// A restored key's unread range ends one offset early.
        RestoredRangeShort,
        /// A deferred key's record is dropped if the restored map counts it as complete.
        RestoredMapWins,
        /// A key is deferred from below a record that the restored map completes.
        NoFloorFromRestoredMap,
        /// A key is deferred from below a record that stayed staged behind a rollback.
        StagedNotInFloor,
        /// A key is deferred before the group consumer has passed the restored map.
        DeferInsideRestoredMap,
        /// Any number of keys is deferred.
        NoLimitOfKeys,
        /// The group consumer's record joins its lane although earlier ones are unread.
        GroupConsumerOvertakesUnread,
        /// A deferred key's record joins its lane before the key's holes in the backlog.
        DeferredKeyOvertakesBacklog,
        /// A record that is left in the log does not extend the unread range.
        LastUnreadNotExtended,
        /// The leader epoch of a record that is left in the log is not committed.
        UnreadEpochIgnored,
        /// A deferred key takes any number of records.
        WindowIgnored,
        /// Evicted records are not added to an existing unread range.
        EvictionKeepsFirstUnread,
        /// A key offset never advances.
        KeyOffsetStands,
        /// The key offset is the first unread record, although earlier ones are unfinished.
        KeyOffsetIsReadPosition,
        /// A deferred key without records in memory counts as caught up.
        EmptyLaneIsCaughtUp,
        /// The key offset passes staged records that the transaction leaves out.
        StagedCountsAsCommitted,
        /// A deferred key's completion does not extend the map.
        CompletionDoesNotExtendMap,
        /// A deferred key's record without outputs stays staged behind a rejected one.
        SkipStaysBehindRejection,
        /// A key takes part in a catch-up read that begins above its first unread record.
        ReadLeavesGap,
        /// A key takes records of a catch-up read that lie below its unread range.
        ReadRepeatsRecords,
        /// A key takes records of a catch-up read that the group consumer has not reached.
        ReadNotClipped,
        /// A key takes a catch-up read although its unread range has moved since the request.
        MovedRangeAccepted,
        /// A record of a catch-up read that does not fit is skipped.
        OverflowForgotten,
        /// A catch-up read is accepted although the leader epoch has changed since the request.
        ReadOfOldEpoch,
        /// A catch-up read includes records of a leader epoch that the group consumer has not seen.
        NewerEpochAccepted,
        /// The lowest unread range is read, whether its key has capacity or not.
        FullKeyCausesReads,
        /// A key rejoins although it has unread records.
        RejoinWithUnread,
        /// A key rejoins before the group consumer has passed the restored map.
        RejoinInsideRestoredMap,
        /// A key rejoins although its records may not fit into the hole map.
        RejoinWithoutMapRoom,
        /// The unfinished records of a key that rejoins stay gaps.
        RejoinWithoutReopen,
        /// No key is deferred.
        NeverDefers,
        /// No key is deferred while the circuit breaker is open or a rate limit is reached.
        BreakerStopsDeferral,
    }
    /// The mutants of overload control and fairness.
    OVERLOAD {
        /// A rejected or postponed record counts as done.
        PushbackCompletes,
        /// A record that is shed stays incomplete.
        ShedNotCompleted,
        /// A record that follows another of its lane to a worker is not checked for its age.
        QueuedRecordUnchecked,
        /// A record is superseded by one whose key only has the same hash.
        SupersededByOtherKey,
        /// The degraded lanes of a revoked partition stay in their wait lists.
        RevokedDegradedStay,
        /// A tenant whose circuit breaker is open gets no probe.
        TenantNeverProbed,
    }
    /// The mutants of pipelined outputs.
    PIPELINING {
        /// A record completes when its handler returns, as it does in a transaction.
        PipelinedCompletesEarly,
        /// The acknowledged records behind a rejected one complete, and don't run again.
        SuccessorsNotRewound,
        /// A record that runs again behind a rejected one may expire or be superseded.
        RerunShed,
        /// A send never follows another, so the writer takes it that the core knows of its lane's rejections.
        FollowsForgotten,
        /// A lane that has to wait for its outputs continues.
        WaitingLaneContinues,
        /// A record is skipped or dead-lettered while an earlier one of its lane waits for an acknowledgement.
        GiveUpPassesPipeline,
        /// A success without outputs is final, although the dead letter of an earlier record of its lane can still be rejected.
        SuccessPassesWrite,
        /// A rolled-back record waits behind a later one of its lane that is on hold.
        RollbackBehindHold,
    }
    /// The mutants that stall records for good, which tests of the core catch.
    LIVENESS {
        /// The parts of a split batch wait for as long as new records are ready.
        SplitBatchStarves,
        /// Any number of lanes may pass the ready queue in a row.
        PriorityStarvesQueue,
        /// The retries that sparing adds count toward the breaker.
        SparedOpenBreaker,
        /// A refusal uses no attempt, although other calls succeed.
        DeadHostSpared,
        /// Each streak spares a bad record for another two minutes.
        SparedInEachStreak,
        /// A crash suspect's attempts are refunded like any other's.
        SuspectNeverCharged,
    }
    /// The mutants of the failure ledger.
    LEDGER {
        /// Records start before the ledger names their owner.
        OpenMarkNotAwaited,
        /// A wave starts before the ledger lists it.
        WaveNotAwaited,
        /// A record leaves the wave while its call is in flight.
        RunningUnlisted,
        /// Crashes are forgotten once the log is fetched, not once it is committed.
        ForgetsWhenFetched,
        /// A quarantined record runs while other records are in flight.
        QuarantinedNotAlone,
        /// A record stays marked as running alone after its call has returned.
        LoneMarkStays,
        /// The records of a crashed wave are not quarantined.
        WaveNotQuarantined,
        /// A revoke leaves the ledger open, so that the next owner counts a crash.
        RevokeLeavesOpen,
        /// A record stays quarantined when a truncation has put another record at its offset.
        LedgerSurvivesTruncation,
        /// Restored attempts are not applied to their record.
        AttemptsNotRestored,
    }
    /// The mutants of the causal layer, which have an effect only in a member with causal delivery.
    CAUSAL {
        /// A causal commit omits the partitions that are backing off.
        SplitCut,
        /// The rest of a partially stored causal commit is not resent at once.
        TornCutStays,
        /// A cause counts as met as soon as its own offset is complete, even if lower offsets are not.
        GateByMembership,
        /// A cause in the record's own partition is not waited for.
        OwnChannelIgnored,
        /// A cause counts as met as soon as it starts running.
        GateOnStarted,
        /// A cause in a partition of another member is not waited for.
        ForeignIgnored,
        /// A cause is not waited for if nothing is known of its partition.
        UnknownIsSettled,
        /// A record that waits for its causes occupies a worker.
        HeldTakesWorker,
        /// An output's causal header is built from the completion watermark, and so omits running records and those that
        /// wait for their transaction.
        StampByWatermark,
        /// An output's causal header lists finished records but not running ones.
        StampWithoutRunning,
        /// A record's causal header is merged into the causal frontier when the record starts, instead of when it arrives.
        NoMergeOnReceipt,
        /// The causal header of a record that is already complete is not merged into the causal frontier.
        SkippedNotMerged,
        /// The part of the causal frontier stored in a partition's commit leaves out that partition's own highest complete
        /// offset.
        OwnHighestLeftOut,
        /// A new owner does not commit again the part of the causal frontier that the previous owner stored.
        NoCustody,
        /// Offsets learned from causal headers are not stored in any commit.
        LearnedNotWritten,
        /// The parts of the causal frontier stored in other partitions' commits are not read.
        OtherShardsIgnored,
        /// A lost part of the stored causal frontier counts as empty.
        LostIsEmpty,
        /// Merging causes keeps the most recently seen offset of a partition, instead of the highest.
        MergeTakesLatest,
        /// After one partition was released without its final commit, the remaining partitions are not restored again from
        /// their commits.
        NoDemotion,
        /// An undecodable causal header is treated as absent.
        UndecodableIsNone,
        /// Records that wait for their causes use up other partitions' buffers, and no capacity is reserved for the lowest
        /// record.
        NoReservedPlace,
        /// A record of a co-partitioned group waits for its causes in all partitions.
        ScopeIgnored,
        /// A record of a co-partitioned group does not wait for its causes in other topics.
        ScopeIsOwnPartition,
        /// No shard stores the causes that a record did not wait for.
        OutOfScopeNotStored,
        /// Those causes do not move to another shard when their partition leaves before its commit.
        OutOfScopeNotMoved,
        /// A shard stores such a cause before its partition has a commit.
        FirstCommitNotAwaited,
        /// A lineage names its input, but not the input's ancestors.
        LineageNamesParentOnly,
        /// An input without a lineage passes on only itself, not its stamp.
        LineageDropsStamp,
        /// A record joins its key's history only if it has outputs.
        KeyJoinedForOutputsOnly,
        /// An output has its key's history as it was when the handler began.
        KeyReadBeforeCall,
        /// The history of a forgotten key is not added to the floor.
        ForgottenKeyDropped,
        /// The floor covers only the keys that were forgotten last.
        FloorReplaced,
        /// An assignment does not raise the floor.
        FloorNotInherited,
        /// A lineage is trusted beside any stamp.
        LineageUnbound,
        /// A prefix entry of a lineage is read as a single record.
        PrefixIsOneRecord,
        /// No shard stores the causes that a lineage leaves out.
        NarrowedNotStored,
        /// Everything below the highest complete offset in another member's hole map counts as complete.
        ForeignHolesIgnored,
        /// Other members' hole maps are not used.
        ForeignMapIgnored,
        /// An ancestor still counts as complete after it was rolled back.
        RolledBackAncestorCounts,
        /// The staged effects of a rolled-back record stay staged.
        StagedEffectsStay,
        /// The effects of a rolled-back record that the gate has released may still start.
        WaitingEffectsStart,
        /// An effect that was running when its cause was rolled back is staged.
        RunningEffectsStaged,
        /// The retry of a rejected record releases its effects before it is committed.
        RetrySpeculated,
    }
    /// The mutants of lineages that scripted cases catch.
    LINEAGE {
        /// A lineage is followed although the causes that it leaves out may overflow a shard.
        NarrowedBeyondShard,
        /// An ancestor that was compacted away is awaited until everything before it is complete.
        CompactedAncestorAwaited,
        /// The oldest records of a full lineage are dropped instead of becoming prefixes.
        LineageTruncated,
    }
}

#[cfg(feature = "mutants")]
mod switch {
    use std::cell::Cell;

    use super::Mutant;

    thread_local! {
        static ACTIVE: Cell<Option<Mutant>> = const { Cell::new(None) };
    }

    /// Enables this mutant, and no other, in every core of this thread.
    pub fn mutate(mutant: Option<Mutant>) {
        ACTIVE.set(mutant);
    }

    /// Returns true if this mutant is enabled.
    pub fn mutated(mutant: Mutant) -> bool {
        ACTIVE.get() == Some(mutant)
    }
}

#[cfg(feature = "mutants")]
pub use switch::{mutate, mutated};

/// Returns true if this mutant is enabled, which it never is without the feature `mutants`.
#[cfg(not(feature = "mutants"))]
pub const fn mutated(_: Mutant) -> bool {
    false
}
