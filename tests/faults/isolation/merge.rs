//! A merge whose upstream group's coordinator is isolated. The merge must read that group's commits from the successor.
//!
//! ```text
//!   source --> upstream stage --> copy --.
//!                               direct --+--> merging stage --> merged
//! ```

use std::fs::{self, File};
use std::path::Path;
use std::time::Instant;

use keyway_tests::cluster::Record;
use keyway_tests::command::Running;
use keyway_tests::world::Protocol;
use keyway_tests::{count, wait};
use tempfile::NamedTempFile;

use super::case::{Case, Cases, Listed};
use crate::fleet::{WAIT_TIMEOUT, now_nanos, sleep_millis};

/// A merge does not support `cooperative-sticky`.
const CLIENTS: [(Protocol, Listed); 4] = [
    (Protocol::Range, Listed::First),
    (Protocol::Range, Listed::Alone),
    (Protocol::Consumer, Listed::First),
    (Protocol::Consumer, Listed::Alone),
];

/// The min time for which the upstream stage holds a record: many times the merge's wait for a quiet source.
const HOLD_MILLIS: u64 = 3_000;

/// The end of the warning that a merge logs when it gives up on a source.
const TIMEOUT_WARNING: &str = "out of timestamp order";

/// The application `merge` of `member/recipes.rs`, in one process.
struct Application<'c> {
    case: Case<'c>,
    name: String,
    running: Running,
    log: NamedTempFile,
    /// The timestamps of all inputs, in ascending order.
    timestamps: Vec<i64>,
}

impl<'c> Application<'c> {
    fn start(case: Case<'c>) -> Self {
        let name = case.cluster.unique("merge");
        for topic in ["source", "copy", "direct", "merged"] {
            case.create_topic(&format!("{name}.{topic}"), 1);
        }
        for stage in ["upstream", "merging"] {
            case.use_default_session(&format!("{name}.{stage}"));
        }
        let mut arguments = vec![
            format!("brokers={}", case.bootstrap()),
            format!("protocol={}", case.protocol),
            "recipe=merge".to_owned(),
            format!("application={name}"),
        ];
        if case.protocol != Protocol::Consumer {
            arguments.push("session.timeout.ms=45000".to_owned());
        }
        let arguments = Vec::from_iter(arguments.iter().map(String::as_str));
        let program = Path::new(env!("CARGO_BIN_EXE_fault-member"));
        let log = NamedTempFile::new().expect("a temporary file");
        let file = File::create(&log).expect("the log can be written");
        Application {
            case,
            name,
            running: Running::program_logged(program, &arguments, file),
            log,
            timestamps: Vec::new(),
        }
    }

    fn named(&self, topic_or_group: &str) -> String {
        format!("{}.{topic_or_group}", self.name)
    }

    fn log(&self) -> String {
        fs::read_to_string(&self.log).expect("the log")
    }

    /// Produces a record with a later timestamp than all before it.
    fn produce(&mut self, topic: &str, value: &str) {
        let now = (now_nanos() / 1_000_000) as i64;
        let timestamp = self.timestamps.last().map_or(now, |last| now.max(last + 1));
        let record = Record {
            timestamp: Some(timestamp),
            ..(Some(0), Some("key"), value).into()
        };
        self.case.cluster.produce(&self.named(topic), [record]);
        self.timestamps.push(timestamp);
    }

    /// Produces a record that the upstream stage holds until the returned file is dropped, and a later one that has to wait
    /// for it.
    fn begin_race(&mut self) -> NamedTempFile {
        let gate = NamedTempFile::new().expect("a temporary file");
        self.produce("source", gate.path().to_str().expect("a UTF-8 path"));
        self.produce("direct", "later");
        sleep_millis(HOLD_MILLIS);
        gate
    }

    fn run_race(&mut self) {
        drop(self.begin_race());
        self.assert_merged_in_order();
    }

    /// Waits until the merge has an output for each input, and asserts their order.
    fn assert_merged_in_order(&mut self) {
        let topic = self.named("merged");
        let merged = wait::try_until(WAIT_TIMEOUT, || {
            assert_eq!(self.running.ended(), None, "{}", self.log());
            let ends: i64 = self.case.cluster.end_offsets(&topic).iter().sum();
            let merged =
                (ends >= self.timestamps.len() as i64).then(|| self.case.cluster.read(&topic))?;
            count::at_least(merged.len(), self.timestamps.len()).then_some(merged)
        });
        let merged = merged.unwrap_or_else(|| panic!("the merge has stalled:\n{}", self.log()));
        let timestamps = Vec::from_iter(merged.iter().filter_map(|record| record.timestamp));
        assert!(
            timestamps == self.timestamps,
            "out of order: {timestamps:?}\n{}",
            self.log()
        );
    }
}

/// The isolation begins while the merge waits. A later wait would begin with a Metadata request to a partition's leader,
/// from which the client learns that its coordinator is gone.
#[test]
#[ignore = "long"]
fn merge_keeps_order_without_timeout() {
    let cases = Cases::start(&CLIENTS);
    cases.spare_transaction_coordinators();
    let started = cases.prepare(|case| {
        let mut application = Application::start(case);
        application.run_race();
        application
    });
    let waiting = cases.run(started, |_, mut application| {
        (application.begin_race(), application)
    });
    cases.isolate_coordinator();
    cases.run(waiting, |case, (gate, mut application)| {
        let released_at = Instant::now();
        drop(gate);
        let upstream = application.named("upstream");
        wait::until("the upstream stage's commit", WAIT_TIMEOUT, || {
            count::exactly(case.committed(&upstream), 2).then_some(())
        });
        let upstream_time = released_at.elapsed();
        case.assert_serves_old_commits(&upstream);
        application.assert_merged_in_order();
        println!(
            "{case}: the upstream stage took {upstream_time:.1?}, and the merge {:.1?}",
            released_at.elapsed()
        );
        // After a timeout, the merge may no longer wait for the upstream stage.
        application.run_race();
        let log = application.log();
        assert!(!log.contains(TIMEOUT_WARNING), "{log}");
    });
}
