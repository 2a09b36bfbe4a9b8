//! The checks of `keyway config check --connect`. They only ask: no group is joined, and no topic is created.

use std::cmp::Ordering;
use std::collections::BTreeSet;
use std::time::Duration;

use keyway::ClientConfig;
use keyway::for_command::nearest;
use keyway::group::{Group, GroupError, OpenTransactions};

use super::check::{Checks, Verdict};
use crate::run::Options;

/// The rights that a run needs, as Kafka's access control names them.
#[derive(Clone, Copy, Debug)]
enum Right {
    Read,
    Write,
}

/// Asks the cluster for everything that a run needs. Fails only if no client can be made.
pub(super) fn check(
    options: &Options,
    client: &ClientConfig,
    topics: &[String],
    timeout: Duration,
    checks: &mut Checks,
) -> Result<(), GroupError> {
    let group = Group::open(client, timeout, OpenTransactions::LookPast)?;
    let asked = group.topics_matching("^.*").and_then(|existing| {
        checks.add(
            "brokers",
            Verdict::Ok,
            "they answer, and accept this client",
        );
        Cluster {
            group,
            existing,
            checks,
        }
        .check(options, topics)
    });
    // Each further question would take the whole timeout too.
    if let Err(error) = asked {
        checks.add("brokers", Verdict::Failed, error);
    }
    Ok(())
}

struct Cluster<'c> {
    group: Group,
    /// The topics that this client may see.
    existing: Vec<String>,
    checks: &'c mut Checks,
}

impl Cluster<'_> {
    fn check(
        &mut self,
        Options { args, .. }: &Options,
        topics: &[String],
    ) -> Result<(), GroupError> {
        let sources = self.sources(topics)?;
        for topic in &sources {
            self.topic("topic", topic, Right::Read)?;
        }
        if let Some(topic) = &args.output {
            self.topic("output", topic, Right::Write)?;
        }
        if let Some(topic) = &args.dead_letter {
            self.topic("dead letters", topic, Right::Write)?;
            self.sizes(&sources, topic)?;
        }
        let name = format!("group {}", self.group.id());
        match self.group.rights() {
            Ok(rights) => self.right(name, Right::Read, rights.read),
            Err(error) => self.checks.add(name, Verdict::Failed, error),
        }
        if args.exactly_once {
            let detail = "the right to the transactional.id is not tried, since that could fence a running member";
            self.checks.add("transactions", Verdict::Unsure, detail);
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
            let matches = self.group.topics_matching(&pattern)?;
            if matches.is_empty() {
                let detail = "it matches the whole name of no topic that this client may see";
                self.checks
                    .add(format!("topic {pattern}"), Verdict::Failed, detail);
            }
            names.extend(matches);
        }
        Ok(names)
    }

    fn topic(&mut self, role: &str, topic: &str, right: Right) -> Result<(), GroupError> {
        let name = format!("{role} {topic}");
        match (self.group.topic_rights(topic)?, right) {
            (Some(rights), Right::Read) => self.right(name, right, rights.read),
            (Some(rights), Right::Write) => self.right(name, right, rights.write),
            (None, _) => {
                let detail = match nearest(topic, self.existing.iter().map(String::as_str)) {
                    Some(meant) => format!("it does not exist: did you mean {meant}?"),
                    None => "it does not exist: create it".to_owned(),
                };
                self.checks.add(name, Verdict::Failed, detail);
            }
        }
        Ok(())
    }

    fn right(&mut self, name: String, right: Right, is_granted: Option<bool>) {
        let (verdict, detail) = match is_granted {
            Some(true) => (Verdict::Ok, format!("this client has the right {right:?}")),
            Some(false) => (
                Verdict::Failed,
                format!("the brokers' access control (ACLs) has to allow this user {right:?}"),
            ),
            None => (
                Verdict::Unsure,
                format!(
                    "this client may see it; the brokers don't tell if it has the right {right:?}"
                ),
            ),
        };
        self.checks.add(name, verdict, detail);
    }

    /// Checks that the dead-letter topic takes records as large as any source does.
    fn sizes(&mut self, sources: &BTreeSet<String>, letters: &String) -> Result<(), GroupError> {
        const NAME: &str = "size of dead letters";
        let mut limits = Vec::new();
        for topic in sources.iter().chain([letters]) {
            // A missing topic has its own line.
            if !self.existing.contains(topic) {
                return Ok(());
            }
            let Some(bytes) = self.group.max_message_bytes(topic)? else {
                let detail = format!(
                    "max.message.bytes of {topic} can't be read without the right DescribeConfigs"
                );
                self.checks.add(NAME, Verdict::Unsure, detail);
                return Ok(());
            };
            limits.push((bytes, topic));
        }
        if let (Some((room, _)), Some(&(largest, source))) = (limits.pop(), limits.iter().max()) {
            let (verdict, advice) = match room.cmp(&largest) {
                Ordering::Less => (
                    Verdict::Failed,
                    ": raise it, or a large record that fails blocks its key",
                ),
                Ordering::Equal => (
                    Verdict::Ok,
                    "; a record at that limit leaves no room for a letter's headers",
                ),
                Ordering::Greater => (Verdict::Ok, ""),
            };
            let detail = format!(
                "max.message.bytes is {largest} for {source}, and {room} for {letters}{advice}"
            );
            self.checks.add(NAME, verdict, detail);
        }
        Ok(())
    }
}
