//! The sink as a process on a real broker: no row is lost over SIGKILLs, and none repeats in a rebalance.

use std::fs::{self, File};
use std::path::{Path, PathBuf};
use std::time::Duration;

use keyway_tests::cluster::Cluster;
use keyway_tests::command::Running;
use keyway_tests::{count, wait};
use parquet::file::serialized_reader::SerializedFileReader;
use parquet::record::RowAccessor as _;
use tempfile::TempDir;

const TIMEOUT: Duration = Duration::from_secs(240);
const BATCH: usize = 50_000;

/// A record's partition and offset, and its value.
type Row = (i32, i64, Vec<u8>);

struct Sink {
    cluster: &'static Cluster,
    group: String,
    topic: String,
    /// Each member has a folder in it.
    root: TempDir,
    produced: Vec<Row>,
}

impl Sink {
    fn new() -> Self {
        let cluster = Cluster::start();
        let topic = cluster.unique("rows");
        cluster.create_topic(&topic, 4, &[]);
        let root = tempfile::tempdir().expect("a temporary folder");
        Self {
            cluster,
            group: cluster.unique("sink"),
            topic,
            root,
            produced: Vec::new(),
        }
    }

    fn produce(&mut self, count: usize) {
        let numbers = self.produced.len()..self.produced.len() + count;
        let record = |n: usize| {
            (
                Some(n as i32 % 4),
                Some((n % 500).to_string()),
                n.to_string(),
            )
        };
        let placed = self
            .cluster
            .produce(&self.topic, numbers.clone().map(record));
        self.produced.extend(
            placed
                .iter()
                .zip(numbers)
                .map(|(at, n)| (at.partition, at.offset, n.to_string().into_bytes())),
        );
    }

    /// Starts a static member, so that its successor does not wait for a session timeout.
    fn start(&self, member: &str) -> Running {
        let (folder, id) = (
            self.root.path().join(member),
            format!("group.instance.id={member}"),
        );
        let arguments = [
            self.cluster.bootstrap(),
            &self.group,
            &self.topic,
            folder.to_str().expect("UTF-8"),
            &id,
        ];
        Running::program(Path::new(env!("CARGO_BIN_EXE_parquet-sink")), &arguments)
    }

    /// Returns a member's files, with those that are not finished.
    fn files(&self, member: &str) -> Vec<PathBuf> {
        let entries = fs::read_dir(self.root.path().join(member))
            .into_iter()
            .flatten();
        entries.flatten().map(|entry| entry.path()).collect()
    }

    fn finished_files(&self, member: &str) -> Vec<PathBuf> {
        let mut files = self.files(member);
        files.retain(|path| path.extension().is_some_and(|ending| ending == "parquet"));
        files
    }

    /// Waits until everything is committed, and returns the rows of these members in order.
    fn rows_at_end(&mut self, members: &[&str]) -> Vec<Row> {
        let ends = self.cluster.end_offsets(&self.topic);
        wait::until("everything is committed", TIMEOUT, || {
            let committed = self.cluster.committed(&self.group, &self.topic);
            count::each_exactly(committed.iter().map(|commit| commit.offset), &ends).then_some(())
        });
        let mut rows = Vec::new();
        for path in members
            .iter()
            .flat_map(|member| self.finished_files(member))
        {
            let reader = SerializedFileReader::new(File::open(path).expect("a file"))
                .expect("a whole Parquet file");
            for row in reader {
                let row = row.expect("a row");
                let value = row.get_bytes(4).expect("a value").data().to_vec();
                rows.push((
                    row.get_int(0).expect("a partition"),
                    row.get_long(1).expect("an offset"),
                    value,
                ));
            }
        }
        rows.sort_unstable();
        self.produced.sort_unstable();
        rows
    }
}

#[test]
fn sigkills_lose_no_row() {
    let mut sink = Sink::new();
    sink.produce(BATCH / 5);
    // The member is killed while it writes a file, or between a file and its commit.
    for files in [Sink::files, Sink::finished_files, Sink::files] {
        sink.produce(BATCH);
        let (before, member) = (files(&sink, "a").len(), sink.start("a"));
        wait::until("another file", TIMEOUT, || {
            (files(&sink, "a").len() > before).then_some(())
        });
        member.kill();
    }
    let _member = sink.start("a");
    let mut rows = sink.rows_at_end(&["a"]);
    rows.dedup();
    assert!(
        rows == sink.produced,
        "{} of {} rows",
        rows.len(),
        sink.produced.len()
    );
}

#[test]
fn rebalance_repeats_no_row() {
    let mut sink = Sink::new();
    sink.produce(BATCH + BATCH / 5);
    let _first = sink.start("a");
    wait::until("the first file", TIMEOUT, || sink.files("a").pop());
    let second = sink.start("b");
    sink.produce(2 * BATCH);
    wait::until("the second member's file", TIMEOUT, || {
        sink.finished_files("b").pop()
    });
    let rows = sink.rows_at_end(&["a", "b"]);
    assert!(
        rows == sink.produced,
        "{} of {} rows",
        rows.len(),
        sink.produced.len()
    );
    second.signal("TERM");
    assert!(second.join(TIMEOUT).success());
}
