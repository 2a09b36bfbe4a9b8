//! A group of `keyway run` processes on one topic, with the default timeouts. No member may stop on its own.

use std::fs::{self, File};
use std::path::PathBuf;
use std::time::Duration;

use keyway::ClientConfig;
use keyway_tests::checker::held;
use keyway_tests::command::Running;
use keyway_tests::event_log::EventLog;
use keyway_tests::{count, wait};
use tempfile::TempDir;

use super::case::Case;
use crate::fleet::WAIT_TIMEOUT;

/// Polling more often would take a core from the brokers.
const POLL_INTERVAL: Duration = Duration::from_millis(200);

pub(super) struct Group<'c> {
    case: Case<'c>,
    pub(super) name: String,
    partitions: usize,
    arguments: Vec<String>,
    directory: TempDir,
    /// All members so far. One that has left is `None`.
    members: Vec<Option<Running>>,
}

impl<'c> Group<'c> {
    /// Starts a group with these options of `keyway run`, and waits until it is balanced.
    pub(super) fn start(case: Case<'c>, topic: &str, members: usize, options: &[&str]) -> Self {
        let name = case.cluster.unique("group");
        case.use_default_session(&name);
        let mut arguments = vec![
            "run".to_owned(),
            format!("--brokers={}", case.bootstrap()),
            format!("--group={name}"),
            format!("--topic={topic}"),
        ];
        let mut client = ClientConfig::new();
        case.protocol.set(&mut client);
        let properties = client
            .config_map()
            .into_iter()
            .filter(|(name, _)| *name != "log_level");
        arguments.extend(properties.map(|(name, value)| format!("-X{name}={value}")));
        arguments.extend(options.iter().map(|option| (*option).to_owned()));
        let mut group = Group {
            case,
            name,
            partitions: case.cluster.partitions(topic) as usize,
            arguments,
            directory: tempfile::tempdir().expect("a temporary directory"),
            members: Vec::new(),
        };
        (0..members).for_each(|_| group.join());
        group.until_balanced();
        group
    }

    fn file(&self, kind: &str, member: usize) -> PathBuf {
        self.directory.path().join(format!("{kind}-{member}"))
    }

    /// Starts another member.
    pub(super) fn join(&mut self) {
        let member = self.members.len();
        let events = format!("--events={}", self.file("events", member).display());
        let arguments = Vec::from_iter(self.arguments.iter().chain([&events]).map(String::as_str));
        let log = File::create(self.file("log", member)).expect("a file");
        self.members.push(Some(Running::logged(&arguments, log)));
    }

    /// Stops a member gracefully.
    pub(super) fn leave(&mut self, member: usize) {
        let running = self.members[member].take().expect("a running member");
        running.signal("TERM");
        let end = running.join(WAIT_TIMEOUT);
        assert!(end.success(), "{end}:\n{}", self.log(member));
    }

    fn log(&self, member: usize) -> String {
        fs::read_to_string(self.file("log", member)).expect("the member's log")
    }

    /// Returns the events of all members.
    pub(super) fn events(&self) -> EventLog {
        let files = (0..self.members.len()).map(|member| self.file("events", member));
        EventLog::merge(files.map(|file| EventLog::read(&file)))
    }

    /// Returns the partitions that a member owns, according to its own log.
    pub(super) fn partitions_of(&self, member: usize) -> Vec<i32> {
        let events = EventLog::read(&self.file("events", member)).events;
        let owned = events.last().map(|last| held(&events, &last.member));
        Vec::from_iter(owned.into_iter().flatten().map(|(_, partition)| partition))
    }

    /// Waits until the running members own all partitions, and each has at least one.
    pub(super) fn until_balanced(&mut self) {
        self.until("a balanced group", WAIT_TIMEOUT, |group| {
            let running =
                (0..group.members.len()).filter(|member| group.members[*member].is_some());
            let owned = Vec::from_iter(running.map(|member| group.partitions_of(member).len()));
            !owned.contains(&0) && owned.iter().sum::<usize>() == group.partitions
        });
    }

    /// Waits until the committed offsets add up to `records`.
    pub(super) fn until_committed(&mut self, records: usize) {
        self.until(
            &format!("{records} committed records"),
            WAIT_TIMEOUT,
            |group| count::exactly(group.committed(), records),
        );
    }

    pub(super) fn committed(&self) -> Option<i64> {
        self.case.committed(&self.name)
    }

    /// Waits for a condition, and fails as soon as a member stops.
    #[track_caller]
    pub(super) fn until(
        &mut self,
        what: &str,
        timeout: Duration,
        condition: impl Fn(&Self) -> bool,
    ) {
        let met = wait::try_until_every(POLL_INTERVAL, timeout, || {
            self.assert_running();
            condition(self).then_some(())
        });
        let logs = || {
            String::from_iter(
                (0..self.members.len())
                    .map(|member| format!("--- member {member}\n{}", self.log(member))),
            )
        };
        assert!(
            met.is_some(),
            "timed out after {timeout:?} waiting for {what}, with {:?} committed\n{}",
            self.committed(),
            logs()
        );
    }

    fn assert_running(&mut self) {
        for member in 0..self.members.len() {
            if let Some(end) = self.members[member].as_mut().and_then(Running::ended) {
                panic!(
                    "member {member} stopped on its own, {end}:\n{}",
                    self.log(member)
                );
            }
        }
    }
}
