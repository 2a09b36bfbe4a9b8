//! Java's Parallel Consumer as a member of a group, over the same broker as Keyway.
//!
//! ```no_run
//! use keyway_tests::cluster::Cluster;
//! use keyway_tests::peer::{Peer, Until};
//!
//! # let (group, topic) = ("group", "topic");
//! let peer = Peer::new(Cluster::start(), group, topic).hold(0, 3).hold(0, 7);
//! let report = peer.run(Until::Processed(8)); // of ten records: it leaves holes at 3 and 7 and stops
//! assert_eq!(report.processed.len(), 8);
//! ```
//!
//! The program is `tests/java/interop`, which Maven builds when it is first needed.

use std::fs;
use std::io::Read as _;
use std::path::PathBuf;
use std::process::{Child, ExitStatus, Stdio};
use std::thread::{self, JoinHandle};
use std::time::Duration;

use tempfile::TempDir;

use crate::cluster::Cluster;
use crate::{count, java, wait};

/// The timeout for a run of the peer. It covers JVM startup, joining the group, and a close that waits out a session.
const WAIT_TIMEOUT: Duration = Duration::from_secs(120);

/// The exit code of a peer whose engine failed.
const FAILURE_EXIT_CODE: i32 = 3;

/// The configuration of a peer that is not started yet.
#[derive(Debug, Clone)]
pub struct Peer {
    bootstrap: String,
    group: String,
    topic: String,
    concurrency: usize,
    ordering: &'static str,
    commit_mode: &'static str,
    commit_interval: Duration,
    session_timeout: Option<Duration>,
    held: Vec<(i32, i64)>,
}

/// When a peer stops on its own.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Until {
    /// After this many records are processed and the next commit is acknowledged.
    Processed(usize),
    /// After nothing was processed for this long, counted from the first assignment.
    Idle(Duration),
    /// Only when the test calls [`RunningPeer::stop`].
    StopRequested,
}

/// A record that the peer has processed.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Processed {
    /// The record's partition.
    pub partition: i32,
    /// The record's offset.
    pub offset: i64,
    /// The record's key; `None` for a null key.
    pub key: Option<Vec<u8>>,
}

/// The results of a peer that has stopped.
#[derive(Debug)]
pub struct Report {
    /// The processed records, in order.
    pub processed: Vec<Processed>,
    /// All text on stdout and stderr.
    pub output: String,
}

impl Peer {
    /// Configures a peer with ordering by key, 16 concurrent records, and a commit every 100 ms.
    pub fn new(cluster: &Cluster, group: &str, topic: &str) -> Peer {
        Peer {
            bootstrap: cluster.bootstrap().to_owned(),
            group: group.to_owned(),
            topic: topic.to_owned(),
            concurrency: 16,
            ordering: "KEY",
            commit_mode: "PERIODIC_CONSUMER_SYNC",
            commit_interval: Duration::from_millis(100),
            session_timeout: None,
            held: Vec::new(),
        }
    }

    /// Keeps the record at this offset from completing: its handler blocks until the peer stops, and then fails. It
    /// occupies one [`concurrency`](Self::concurrency) slot.
    pub fn hold(mut self, partition: i32, offset: i64) -> Peer {
        self.held.push((partition, offset));
        self
    }

    /// Sets how many records are processed at once.
    pub fn concurrency(mut self, records: usize) -> Peer {
        self.concurrency = records;
        self
    }

    /// Sets the ordering by Java's name: `KEY`, `PARTITION` or `UNORDERED`.
    pub fn ordering(mut self, ordering: &'static str) -> Peer {
        self.ordering = ordering;
        self
    }

    /// Sets the commit mode by Java's name: `PERIODIC_CONSUMER_SYNC` or `PERIODIC_CONSUMER_ASYNCHRONOUS`.
    pub fn commit_mode(mut self, mode: &'static str) -> Peer {
        self.commit_mode = mode;
        self
    }

    /// Sets the time between two commits.
    pub fn commit_interval(mut self, interval: Duration) -> Peer {
        self.commit_interval = interval;
        self
    }

    /// Sets how long the group waits for a member that is gone without leaving. Kafka's default is 45 s.
    pub fn session_timeout(mut self, timeout: Duration) -> Peer {
        self.session_timeout = Some(timeout);
        self
    }

    /// Runs the peer to completion.
    ///
    /// # Panics
    /// If the peer fails, or does not stop by itself. The message includes the peer's output.
    pub fn run(&self, until: Until) -> Report {
        self.start(until).join()
    }

    /// Starts the peer and returns at once.
    pub fn start(&self, until: Until) -> RunningPeer {
        assert!(
            self.held.len() < self.concurrency,
            "the held records would occupy every concurrency slot"
        );
        let directory =
            tempfile::tempdir().expect("the directory for temporary files can be written");
        let lines = directory.path().join("processed");
        let held: Vec<String> = self
            .held
            .iter()
            .map(|(partition, offset)| format!("{partition}:{offset}"))
            .collect();

        let small = ["-Xmx256m", "-XX:+UseSerialGC", "-XX:TieredStopAtLevel=1"];
        let mut command = java::interop("PeerConsumer", &small);
        command.args([
            "--bootstrap",
            &self.bootstrap,
            "--group",
            &self.group,
            "--topic",
            &self.topic,
        ]);
        command.args([
            "--concurrency",
            &self.concurrency.to_string(),
            "--ordering",
            self.ordering,
        ]);
        command.args([
            "--commit-interval-ms",
            &self.commit_interval.as_millis().to_string(),
        ]);
        command.args(["--commit-mode", self.commit_mode]);
        if let Some(timeout) = self.session_timeout {
            command.args(["--session-timeout-ms", &timeout.as_millis().to_string()]);
        }
        command
            .args(["--hold", &held.join(",")])
            .arg("--output")
            .arg(&lines);
        match until {
            Until::Processed(records) => {
                command.args(["--stop-after-processed", &records.to_string()])
            }
            Until::Idle(time) => command.args(["--until-idle-ms", &time.as_millis().to_string()]),
            Until::StopRequested => &mut command,
        };
        command.stdout(Stdio::piped()).stderr(Stdio::piped());
        let mut child = command.spawn().expect("java is installed");
        let (out, err) = (child.stdout.take(), child.stderr.take());
        let captured = thread::spawn(move || {
            let mut texts = [String::new(), String::new()];
            thread::scope(|scope| {
                let [out_text, err_text] = &mut texts;
                // Read errors are ignored, since the output is only used for diagnostics.
                scope.spawn(|| out.map(|mut out| out.read_to_string(out_text)));
                scope.spawn(|| err.map(|mut err| err.read_to_string(err_text)));
            });
            texts.concat()
        });
        RunningPeer {
            child,
            captured: Some(captured),
            lines,
            _directory: directory,
        }
    }
}

/// A running peer. It is killed when dropped.
#[derive(Debug)]
pub struct RunningPeer {
    child: Child,
    captured: Option<JoinHandle<String>>,
    lines: PathBuf,
    _directory: TempDir,
}

impl RunningPeer {
    /// Returns the records processed so far.
    pub fn processed(&self) -> Vec<Processed> {
        let lines = fs::read_to_string(&self.lines).unwrap_or_default();
        // The last line may be half written.
        let complete = lines.rfind('\n').map_or("", |end| &lines[..end]);
        complete
            .lines()
            .map(|line| {
                parse(line)
                    .unwrap_or_else(|| panic!("can't parse the Java peer's output line {line:?}"))
            })
            .collect()
    }

    /// Waits until this many records are processed.
    pub fn wait_for(&mut self, records: usize) {
        let what = format!("{records} records processed by the Java peer");
        wait::until(&what, WAIT_TIMEOUT, || {
            if count::at_least(self.processed().len(), records) {
                return Some(());
            }
            match self
                .child
                .try_wait()
                .expect("the child process is accessible")
            {
                Some(status) => panic!("the Java peer ended with {status}\n{}", self.output()),
                None => None,
            }
        });
    }

    /// Stops the peer gracefully and waits for it to exit. The peer commits all complete records first.
    pub fn stop(mut self) -> Report {
        self.child.stdin.take();
        self.join()
    }

    /// Kills the peer as a crash would, without a last commit.
    pub fn kill(mut self) -> Report {
        self.child.kill().expect("the child process is accessible");
        self.child.wait().expect("the child process is accessible");
        Report {
            processed: self.processed(),
            output: self.output(),
        }
    }

    /// Waits until the Java engine has failed by itself.
    ///
    /// # Panics
    /// If the peer exits in any other way, or doesn't exit.
    pub fn join_failed(self) -> Report {
        let (status, report) = self.ended();
        assert_eq!(status.code(), Some(FAILURE_EXIT_CODE), "{}", report.output);
        report
    }

    /// Waits until the peer has stopped by itself.
    pub fn join(self) -> Report {
        let (status, report) = self.ended();
        assert!(
            status.success(),
            "the Java peer ended with {status}\n{}",
            report.output
        );
        report
    }

    fn ended(mut self) -> (ExitStatus, Report) {
        let ended = wait::try_until(WAIT_TIMEOUT, || {
            self.child
                .try_wait()
                .expect("the child process is accessible")
        });
        let Some(status) = ended else {
            let processed = self.processed().len();
            self.child.kill().expect("the child process is accessible");
            panic!(
                "the Java peer did not stop after processing {processed} records\n{}",
                self.output()
            );
        };
        let report = Report {
            processed: self.processed(),
            output: self.output(),
        };
        (status, report)
    }

    /// Returns the peer's output, which is complete only after it has exited.
    fn output(&mut self) -> String {
        self.captured
            .take()
            .and_then(|captured| captured.join().ok())
            .unwrap_or_default()
    }
}

impl Drop for RunningPeer {
    fn drop(&mut self) {
        // The kill fails if the process has already exited, which is fine.
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}

fn parse(line: &str) -> Option<Processed> {
    let mut words = line.split(' ');
    let partition = words.next()?.parse().ok()?;
    let offset = words.next()?.parse().ok()?;
    let key = match words.next()? {
        "-" => None,
        hex => Some(crate::hex::decode(hex)?),
    };
    Some(Processed {
        partition,
        offset,
        key,
    })
}
