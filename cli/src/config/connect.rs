//! The checks of `keyway config check --connect`. They are read-only: no group is joined and no topic is created.

use std::cmp::Ordering;
use std::collections::BTreeSet;
use std::time::Duration;

use keyway::__private::{
    AssignorConflict, assignor_conflict, group_rights, metadata_errors, nearest, supports_fencing,
    topic_rights, topics_matching, transaction_log_error,
};
use keyway::group::{Group, GroupError, OpenTransactions};
use keyway::{Keyway, StopReason};

use super::check::{CheckResult, Checks};
use crate::cluster::compaction::is_compacted;
use crate::login::Connection;
use crate::options::Options;

/// The ACL operations that `keyway run` needs.
#[derive(Clone, Copy, Debug)]
enum Acl {
    Read,
    Write,
}

/// Checks that the cluster has everything that `keyway run` needs. Fails only if no client can be created.
pub(super) fn check(
    options: &Options,
    member: &Keyway,
    connection: &Connection,
    topics: &[String],
    timeout: Duration,
    checks: &mut Checks,
) -> Result<(), GroupError> {
    let group = connection.open(timeout, OpenTransactions::LookPast)?;
    let result = topics_matching(&group, "^.*").and_then(|existing_topics| {
        checks.add(
            "brokers",
            CheckResult::Ok,
            "the brokers respond and accept this client",
        );
        Cluster {
            group,
            existing_topics,
            checks,
        }
        .check(options, member, topics)
    });
    // Stop at the first error: each further request would wait for the full timeout too.
    if let Err(error) = result {
        checks.add("brokers", CheckResult::Failed, error);
    }
    Ok(())
}

/// Returns the result for brokers that do, don't or may support `TxnOffsetCommit` v3.
fn fencing_result(is_supported: Option<bool>) -> (CheckResult, &'static str) {
    match is_supported {
        Some(true) => (
            CheckResult::Ok,
            "the brokers fence transactions by group generation",
        ),
        Some(false) => (
            CheckResult::Failed,
            "--exactly-once needs Kafka 2.5 or later (TxnOffsetCommit v3): upgrade all brokers, or run without it",
        ),
        None => (
            CheckResult::Unsure,
            "the brokers don't list TxnOffsetCommit: make sure that they support transactions as Kafka 2.5 does",
        ),
    }
}

struct Cluster<'c> {
    group: Group,
    /// The topics that are visible to this client.
    existing_topics: Vec<String>,
    checks: &'c mut Checks,
}

impl Cluster<'_> {
    fn check(
        &mut self,
        Options { args, .. }: &Options,
        member: &Keyway,
        topics: &[String],
    ) -> Result<(), GroupError> {
        let sources = self.sources(topics)?;
        for topic in &sources {
            self.topic("topic", topic, Acl::Read)?;
        }
        if let Some(topic) = &args.output {
            self.topic("output", topic, Acl::Write)?;
        }
        if let Some(topic) = &args.dead_letter {
            self.topic("dead letters", topic, Acl::Write)?;
            self.check_size_limits(&sources, topic)?;
        }
        if args.defer_keys.is_none() && !args.causal {
            self.check_key_isolation(&sources)?;
        }
        let name = format!("group {}", self.group.id());
        let rights = group_rights(&self.group);
        let is_group_visible = rights.is_ok();
        match rights {
            Ok(rights) => self.acl(name, Acl::Read, rights.read),
            Err(error) => self.checks.add(name, CheckResult::Failed, error),
        }
        if args.exactly_once {
            let detail = "the ACL for the transactional.id is not checked, since that could fence a running member";
            self.checks.add("transactions", CheckResult::Unsure, detail);
            let (result, detail) = fencing_result(supports_fencing(&self.group)?);
            self.checks.add("transaction fencing", result, detail);
        }
        if args.exactly_once || args.causal || args.rider_hex.is_some() {
            let detail = "can't be checked without writing to the group: a run verifies at its first commit with metadata \
                that the brokers store it, and stops if they don't";
            self.checks
                .add("commit metadata", CheckResult::Unsure, detail);
        }
        // These come last and report only findings, so that the other checks keep their indexes in the output.
        if args.exactly_once
            && let Some(error) = transaction_log_error(&self.group)
        {
            self.checks
                .add("transaction coordinator", CheckResult::Failed, error);
        }
        if is_group_visible {
            self.check_assignor(member)?;
            self.check_stored_metadata(member)?;
        }
        Ok(())
    }

    fn check_assignor(&mut self, member: &Keyway) -> Result<(), GroupError> {
        let (result, detail) = match assignor_conflict(member, &self.group)? {
            Some(AssignorConflict::Found(detail)) => (CheckResult::Failed, detail),
            Some(AssignorConflict::Possible(detail)) => (CheckResult::Unsure, detail),
            None => return Ok(()),
        };
        self.checks.add("assignor", result, detail);
        Ok(())
    }

    fn check_stored_metadata(&mut self, member: &Keyway) -> Result<(), GroupError> {
        let errors = metadata_errors(member, &self.group)?;
        if let Some(first) = errors.first() {
            let hint = match first {
                StopReason::BadMetadata {
                    reason: "past_log_end",
                    ..
                } => {
                    ". If the offset itself is past the log end, move it with `keyway group reset`"
                }
                _ => "",
            };
            let detail = format!(
                "{} of the group's commits would stop --exactly-once: {first}{hint}",
                errors.len()
            );
            self.checks
                .add("stored metadata", CheckResult::Failed, detail);
        }
        Ok(())
    }

    /// By default, keys are deferred only in topics that are known not to be compacted.
    fn check_key_isolation(&mut self, sources: &BTreeSet<String>) -> Result<(), GroupError> {
        for topic in sources
            .iter()
            .filter(|topic| self.existing_topics.contains(*topic))
        {
            if is_compacted(&self.group, topic)?.is_none() {
                let detail = "it is off, since cleanup.policy can't be read: grant the DescribeConfigs ACL, or set --defer-keys";
                self.checks.add(
                    format!("key isolation in {topic}"),
                    CheckResult::Unsure,
                    detail,
                );
            }
        }
        Ok(())
    }

    /// Returns the topics to consume, with patterns replaced by their matches.
    fn sources(&mut self, topics: &[String]) -> Result<BTreeSet<String>, GroupError> {
        let (patterns, mut names): (BTreeSet<_>, _) = topics
            .iter()
            .cloned()
            .partition(|topic| topic.starts_with('^'));
        for pattern in patterns {
            let matches = topics_matching(&self.group, &pattern)?;
            if matches.is_empty() {
                let detail =
                    "the pattern does not match the whole name of any topic visible to this client";
                self.checks
                    .add(format!("topic {pattern}"), CheckResult::Failed, detail);
            }
            names.extend(matches);
        }
        Ok(names)
    }

    fn topic(&mut self, role: &str, topic: &str, acl: Acl) -> Result<(), GroupError> {
        let name = format!("{role} {topic}");
        match (topic_rights(&self.group, topic)?, acl) {
            (Some(rights), Acl::Read) => self.acl(name, acl, rights.read),
            (Some(rights), Acl::Write) => self.acl(name, acl, rights.write),
            (None, _) => {
                let detail = match nearest(topic, self.existing_topics.iter().map(String::as_str)) {
                    Some(suggestion) => {
                        format!("the topic does not exist: did you mean {suggestion}?")
                    }
                    None => "the topic does not exist: create it".to_owned(),
                };
                self.checks.add(name, CheckResult::Failed, detail);
            }
        }
        Ok(())
    }

    fn acl(&mut self, name: String, acl: Acl, is_granted: Option<bool>) {
        let (result, detail) = match is_granted {
            Some(true) => (CheckResult::Ok, format!("this client has the {acl:?} ACL")),
            Some(false) => (
                CheckResult::Failed,
                format!("the brokers' ACLs must allow {acl:?} for this user"),
            ),
            None => (
                CheckResult::Unsure,
                format!(
                    "visible to this client, but the brokers don't report whether it has the {acl:?} ACL"
                ),
            ),
        };
        self.checks.add(name, result, detail);
    }

    /// Checks that the dead-letter topic accepts records as large as any source topic does.
    fn check_size_limits(
        &mut self,
        sources: &BTreeSet<String>,
        dead_letter_topic: &String,
    ) -> Result<(), GroupError> {
        const NAME: &str = "size of dead letters";
        let mut limits = Vec::new();
        for topic in sources.iter().chain([dead_letter_topic]) {
            // A missing topic is reported by its own check.
            if !self.existing_topics.contains(topic) {
                return Ok(());
            }
            let limit = self
                .group
                .topic_settings(topic)?
                .remove("max.message.bytes");
            let Some(bytes) = limit.and_then(|bytes| bytes.parse::<u64>().ok()) else {
                let detail = format!(
                    "max.message.bytes of {topic} can't be read without the DescribeConfigs ACL"
                );
                self.checks.add(NAME, CheckResult::Unsure, detail);
                return Ok(());
            };
            limits.push((bytes, topic));
        }
        if let (Some((capacity, _)), Some(&(largest, source))) = (limits.pop(), limits.iter().max())
        {
            let (result, advice) = match capacity.cmp(&largest) {
                Ordering::Less => (
                    CheckResult::Failed,
                    ": raise it, or a large record that fails blocks its key",
                ),
                Ordering::Equal => (
                    CheckResult::Ok,
                    "; a record at that limit leaves no room for the dead-letter headers",
                ),
                Ordering::Greater => (CheckResult::Ok, ""),
            };
            let detail = format!(
                "max.message.bytes is {largest} for {source}, and {capacity} for {dead_letter_topic}{advice}"
            );
            self.checks.add(NAME, result, detail);
        }
        Ok(())
    }
}
