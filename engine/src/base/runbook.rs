//! The anchors of `docs/runbook.md`, which log lines, the status and the alerts name.

macro_rules! anchors {
    ($($(#[$doc:meta])+ $name:ident = $anchor:literal;)+) => {
        $($(#[$doc])+ pub(crate) const $name: &str = $anchor;)+

        #[cfg(test)]
        const ALL: &[&str] = &[$($name),+];
    };
}

anchors! {
    /// The group has assigned nothing yet, or is rebalancing.
    UNASSIGNED = "unassigned";
    /// Committed offsets can't be read.
    RESTORING = "restoring";
    /// The application is still preparing assigned partitions.
    PREPARING = "preparing";
    /// An ACL, a credential, a token or a topic is missing.
    DENIED = "denied";
    /// The next records of a partition can't be read.
    UNREADABLE = "unreadable";
    /// Commits are rejected because an ACL is missing.
    COMMIT_DENIED = "commit-denied";
    /// Commits are late, or get no response.
    COMMIT_OVERDUE = "commit-overdue";
    /// The group coordinator has not confirmed the membership for the length of the lease.
    LEASE_EXPIRED = "lease-expired";
    /// No broker is reachable.
    BROKERS_DOWN = "brokers-down";
    /// The brokers can't create the topic of the group or transaction coordinators.
    NO_COORDINATOR = "no-coordinator";
    /// A circuit breaker is open, so only probes run.
    CIRCUIT_OPEN = "circuit-open";
    /// The engine is stopping, or did not leave its group in time.
    STOPPING = "stopping";
    /// The engine has ended, or is stopping without being asked to.
    ENDED = "ended";
    /// An attempt has failed, and its key waits.
    A_KEY_FAILS = "a-key-fails";
    /// Records wait for something that is down, such as a schema registry.
    DEPENDENCY_UNAVAILABLE = "dependency-unavailable";
    /// A handler does not return.
    A_CALL_HANGS = "a-call-hangs";
    /// A record of an ordered stream is not acknowledged.
    ACK_OVERDUE = "ack-overdue";
    /// A record stays incomplete after its last attempt.
    ON_HOLD = "on-hold";
    /// A record was skipped after its last attempt.
    PASSED_OVER = "passed-over";
    /// Records were dead-lettered, or the dead-letter limit is reached.
    DEAD_LETTERS = "dead-letters";
    /// Dead letters can't be written.
    DEAD_LETTERS_BLOCKED = "dead-letters-blocked";
    /// Outputs can't be sent, or only in smaller batches.
    OUTPUTS_REFUSED = "outputs-refused";
    /// Writes got no response before their partitions were released, or after the lease had expired.
    ABANDONED_WRITES = "abandoned-writes";
    /// A group or a member completes none of its remaining records.
    NO_PROGRESS = "no-progress";
    /// Consumer lag is growing.
    FALLS_BEHIND = "falls-behind";
    /// The table of the reasons for which records wait.
    WAIT_REASONS = "wait-reasons";
    /// A dependency rejects calls because of its load.
    OVERLOADED = "overloaded";
    /// The hole map is full, or the broker's metadata limit is lower than configured.
    MAP_FULL = "map-full";
    /// The metadata beside a committed offset is ignored, or has no leader epoch.
    METADATA_DISCARDED = "metadata-discarded";
    /// The broker acknowledges commits and drops their metadata.
    METADATA_NOT_STORED = "metadata-not-stored";
    /// Most records expire, or their timestamps are in 1970.
    EXPIRING = "expiring";
    /// One tenant's circuit breaker is open.
    TENANT_OUTAGE = "tenant-outage";
    /// The process keeps crashing.
    CRASH_LOOP = "crash-loop";
    /// A record may crash the dependency.
    CRASH_SUSPECT = "crash-suspect";
    /// Records of one key are in different lanes.
    ORDER_CONFLICT = "order-conflict";
    /// Topics of a co-partitioned group have different partitioners.
    PARTITIONER_MISMATCH = "partitioner-mismatch";
    /// A causal member has read several topics, and no record had a stamp.
    NO_STAMPS = "no-stamps";
    /// A rider state has restarted from a dropped or unreadable rider.
    RIDER_STATE_LOST = "rider-state-lost";
    /// Another tool may have moved a fold's offset without its state.
    FOLD_OFFSET_RESET = "fold-offset-reset";
    /// A causal commit was stored without its hole maps and riders, to fit into one request.
    COMMIT_TOO_LARGE = "commit-too-large";
    /// The database with the receipts has failed over, or was restored.
    DATABASE_RESTORED = "database-restored";
    /// Receipts can't be pruned.
    PRUNING_FAILS = "pruning-fails";
    /// The running members of a causal group differ.
    MEMBERS_DIFFER = "members-differ";
    /// Incomplete records are approaching the end of the topic's retention.
    RETENTION_AT_RISK = "retention-at-risk";
    /// The catch-up consumer can't read the records of deferred keys.
    CATCH_UP_FAILS = "catch-up-fails";
    /// Partitions have no owner in the group.
    UNOWNED = "unowned";
    /// The assignment has partitions outside the subscription.
    STALE_ASSIGNMENT = "stale-assignment";
    /// An eager rebalance paused all partitions for seconds.
    EAGER_REBALANCE = "eager-rebalance";
    /// No leader serves a partition to this member.
    NOT_FETCHED = "not-fetched";
    /// A producer's transaction hides later records.
    OPEN_TRANSACTION = "open-transaction";
    /// A quota throttles fetches.
    FETCH_THROTTLED = "fetch-throttled";
    /// Retention has deleted records before they were complete.
    RECORDS_DELETED = "records-deleted";
    /// The log was truncated, or the fetch offset is out of range.
    LOG_CUT_OFF = "log-cut-off";
    /// The final commit before a revoke or shutdown got no response.
    LAST_COMMIT = "last-commit";
    /// The member's session ended, and its partitions are lost.
    PARTITIONS_LOST = "partitions-lost";
    /// Another client commits to a partition of this member.
    FOREIGN_COMMIT = "foreign-commit";
    /// A transaction failed or is in doubt.
    A_TRANSACTION_FAILS = "a-transaction-fails";
    /// librdkafka reports an error, rejects a call, or can't be closed.
    CLIENT_ERRORS = "client-errors";
    /// A rider or a rider state could not be created, updated or stored.
    RIDER_DROPPED = "rider-dropped";
    /// Records wait for a cause that does not complete.
    WAITS_FOR_CAUSE = "waits-for-cause";
    /// Causal delivery waits for a topic, skips records, has lost its frontier, or nears its size limit.
    CAUSAL_DELIVERY = "causal-delivery";
    /// A stage has stopped, its producers use different partitioners, or its merge has timed out.
    STAGES = "stages";
    /// A setting or an address has no effect, or a pattern does not match what it seems to.
    SETTINGS = "settings";
    /// A setting keeps batches below their max number of records.
    SMALL_BATCHES = "small-batches";
    /// A thread can't be started, or the tokio runtime is blocked or gone.
    THREADS = "threads";
    /// An observer or a log subscriber panicked, or Keyway has a bug.
    A_DEFECT = "a-defect";
    /// A member joined while a tool rewrote the group's commits.
    A_MEMBER_JOINED = "a-member-joined";
}

#[cfg(test)]
mod tests {
    use std::fs;
    use std::path::Path;

    use regex::Regex;

    use super::ALL;

    fn read(path: &str) -> String {
        let root = Path::new(env!("CARGO_MANIFEST_DIR")).join("..");
        fs::read_to_string(root.join(path)).expect(path)
    }

    #[test]
    fn anchors_are_runbook_headings() {
        let runbook = read("docs/runbook.md").to_lowercase();
        let headings = runbook.lines().filter(|line| line.starts_with('#'));
        let anchor = |line: &str| line.replace(['#', '`', ','], "").trim().replace(' ', "-");
        let headings: Vec<_> = headings.map(anchor).collect();
        let mut missing = ALL.to_vec();
        missing.retain(|anchor| !headings.iter().any(|heading| heading == anchor));
        assert_eq!(missing, [""; 0]);
    }

    #[test]
    fn alerts_use_known_anchors() {
        let alerts = read("deploy/alerts.yml");
        let link = Regex::new("runbook.md#([a-z_-]+)").expect("a pattern");
        let named: Vec<_> = link
            .captures_iter(&alerts)
            .map(|found| found[1].to_owned())
            .collect();
        assert!(named.len() >= 9, "{named:?}");
        // One alert derives its anchor from the readiness reason.
        let reasons = crate::NotReady::NAMES.map(|reason| reason.replace('_', "-"));
        for anchor in named.iter().chain(&reasons) {
            assert!(ALL.contains(&anchor.as_str()), "{anchor}");
        }
    }

    #[test]
    fn warnings_and_errors_name_an_anchor() {
        let line =
            Regex::new(r#"(?s)\b(warn|error|log)!\(.*?[^ ]"\s*\)+[;,]?\n"#).expect("a pattern");
        let mut paths = vec![Path::new(env!("CARGO_MANIFEST_DIR")).join("src")];
        let mut lines = 0;
        while let Some(path) = paths.pop() {
            if let Ok(folder) = fs::read_dir(&path) {
                paths.extend(folder.flatten().map(|entry| entry.path()));
                continue;
            }
            for line in line.find_iter(&fs::read_to_string(&path).expect("text")) {
                lines += 1;
                assert!(line.as_str().contains("runbook"), "{path:?}: {line:?}");
            }
        }
        assert!(lines > 70, "{lines}");
    }
}
