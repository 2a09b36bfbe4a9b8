//! Helpers that run the real binary and parse its output.

mod hangup;
pub(crate) mod server;
pub(crate) mod topic;

use std::collections::{BTreeSet, HashMap};
use std::io::{Read, Write};
use std::net::TcpListener;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, ExitStatus, Output, Stdio};
use std::thread;
use std::time::{Duration, Instant};

use serde_json::{Value, json};
use tempfile::{NamedTempFile, TempDir};
use tokio::net::TcpSocket;

use crate::count;

/// The timeout for any awaited condition.
pub(crate) const TIMEOUT: Duration = Duration::from_secs(60);

/// The option that `--handler http:URL` needs for values that are not JSON.
pub(crate) const BINARY_VALUES: &str = "--content-type=application/octet-stream";

/// Returns a `keyway` command with these space-separated arguments.
pub(crate) fn keyway(arguments: &str) -> Command {
    let mut command = isolated(env!("CARGO_BIN_EXE_keyway"));
    command.args(arguments.split_whitespace());
    command
}

/// Returns a `keyway` command without arguments, which runs under a `ulimit` such as `-n 128`.
pub(crate) fn keyway_with_ulimit(limit: &str) -> Command {
    let mut command = isolated("sh");
    let script = format!("ulimit {limit} && exec \"$0\" \"$@\"");
    command.args(["-c", &script, env!("CARGO_BIN_EXE_keyway")]);
    command
}

fn isolated(program: &str) -> Command {
    hangup::reset_for_children();
    let mut command = Command::new(program);
    // The command would otherwise pick up the test suite's variables, such as KEYWAY_BROKERS, and export spans to the
    // developer's own collector.
    for (name, _) in std::env::vars_os() {
        let bytes = name.as_encoded_bytes();
        if bytes.starts_with(b"KEYWAY_") || bytes.starts_with(b"OTEL_") {
            command.env_remove(name);
        }
    }
    command
}

/// Returns a temporary file with this content.
pub(crate) fn temp_file(content: impl AsRef<[u8]>) -> NamedTempFile {
    let mut file = NamedTempFile::new().unwrap();
    file.write_all(content.as_ref()).unwrap();
    file
}

/// Polls until `poll` returns `Some`. On timeout, panics with `description`.
pub(crate) fn poll_until<T>(description: &str, mut poll: impl FnMut() -> Option<T>) -> T {
    let mut timeout = count::Timeout::start(TIMEOUT);
    loop {
        if let Some(found) = timeout.poll(&mut poll) {
            return found;
        }
        assert!(
            !timeout.is_expired(),
            "timed out waiting for: {description}"
        );
        thread::sleep(Duration::from_millis(20));
    }
}

/// Opens a port that accepts connections and never responds. Returns the listener, which keeps the port reserved, and
/// its address.
pub(crate) fn unresponsive_port() -> (TcpListener, String) {
    let port = TcpListener::bind("127.0.0.1:0").unwrap();
    let address = port.local_addr().unwrap().to_string();
    (port, address)
}

/// Binds a port without listening, so that connections are refused. Returns the socket, which keeps the port reserved,
/// and its address.
pub(crate) fn closed_port() -> (TcpSocket, String) {
    let port = TcpSocket::new_v4().unwrap();
    port.bind(([127, 0, 0, 1], 0).into()).unwrap();
    let address = port.local_addr().unwrap().to_string();
    (port, address)
}

/// Runs the command to completion.
pub(crate) fn output(arguments: &str) -> Output {
    keyway(arguments).stdin(Stdio::null()).output().unwrap()
}

/// Runs the command and returns its exit code and stderr. `raw_args` are extra arguments that may contain spaces.
pub(crate) fn run_stderr(arguments: &str, raw_args: &[&str]) -> (Option<i32>, String) {
    let mut command = keyway(arguments);
    let output = command
        .args(raw_args)
        .stdin(Stdio::null())
        .output()
        .unwrap();
    let text = String::from_utf8(output.stderr).unwrap();
    (output.status.code(), text)
}

/// Runs the command and returns its exit code and the JSON on stdout.
pub(crate) fn run_json(command: &mut Command) -> (i32, Value) {
    let output = command.stdin(Stdio::null()).output().unwrap();
    let code = output.status.code();
    let code = code.unwrap_or_else(|| panic!("killed by a signal: {output:?}"));
    let json = serde_json::from_slice(&output.stdout);
    (
        code,
        json.unwrap_or_else(|error| panic!("{error}: {output:?}")),
    )
}

/// Writes `input` to the command's stdin and returns one JSON response per line.
pub(crate) fn run_lines(arguments: &str, input: &[u8]) -> Vec<Value> {
    let mut child = keyway(arguments)
        .stdin(Stdio::piped())
        .stdout(Stdio::piped())
        .spawn()
        .unwrap();
    let mut stdin = child.stdin.take().unwrap();
    let input = input.to_vec();
    let writer = thread::spawn(move || stdin.write_all(&input).unwrap());
    let output = child.wait_with_output().unwrap();
    writer.join().unwrap();
    assert_eq!(output.status.code(), Some(0));
    let text = String::from_utf8(output.stdout).unwrap();
    text.lines()
        .map(|line| serde_json::from_str(line).unwrap())
        .collect()
}

/// Sends one request in `--lines` mode and returns the response.
pub(crate) fn run_line(command: &str, line: &Value) -> Value {
    let mut responses = run_lines(
        &format!("{command} --lines"),
        format!("{line}\n").as_bytes(),
    );
    assert_eq!(responses.len(), 1);
    responses.remove(0)
}

/// Asserts that the response is the error `name` and has a `detail`.
pub(crate) fn assert_error(response: &Value, name: &str) {
    let error = (&response["ok"], &response["error"]);
    assert_eq!(error, (&json!(false), &json!(name)), "{response}");
    assert!(
        !response["detail"].as_str().unwrap().is_empty(),
        "{response}"
    );
}

/// A process that does not outlive a test that fails.
pub(crate) struct KillOnDrop(pub(crate) Child);

impl Drop for KillOnDrop {
    fn drop(&mut self) {
        // The kill fails if the process has already exited, which is fine.
        let _ = self.0.kill();
        let _ = self.0.wait();
    }
}

/// A `keyway run` process with the mock broker and an event log.
pub(crate) struct Run {
    child: KillOnDrop,
    events: PathBuf,
    _folder: TempDir,
}

impl Run {
    pub(crate) fn start(arguments: &str) -> Self {
        Self::with_args(&[], arguments)
    }

    /// Like [`Run::start`], with `raw_args` before the arguments. They may contain spaces.
    pub(crate) fn with_args(raw_args: &[&str], arguments: &str) -> Self {
        Self::from_command(keyway("").env("RUST_LOG", "error"), raw_args, arguments)
    }

    /// Like [`Run::with_args`], for a prepared command that has no arguments yet.
    pub(crate) fn from_command(command: &mut Command, raw_args: &[&str], arguments: &str) -> Self {
        let folder = tempfile::tempdir().unwrap();
        let events = folder.path().join("events.jsonl");
        let child = command
            .args(["run", "--brokers", "mock", "--events"])
            .arg(&events)
            .args(raw_args)
            .args(arguments.split_whitespace())
            .stdin(Stdio::null())
            .stdout(Stdio::piped())
            .spawn()
            .unwrap();
        Self {
            child: KillOnDrop(child),
            events,
            _folder: folder,
        }
    }

    pub(crate) fn signal(&self, name: &str) {
        signal(&self.child.0, name);
    }

    /// Sends a signal to the process group of the command.
    pub(crate) fn signal_group(&self, name: &str) {
        let group = format!("-{}", self.child.0.id());
        let status = Command::new("sh")
            .args(["-c", "kill -s \"$0\" -- \"$1\"", name, &group])
            .status();
        assert!(status.unwrap().success());
    }

    /// Sends up to `max` signals until the process exits. Alternates SIGTERM and SIGINT, since identical pending
    /// signals may be coalesced.
    pub(crate) fn signal_until_exit(&mut self, max: usize) {
        for name in ["TERM", "INT"].into_iter().cycle().take(max) {
            if self.child.0.try_wait().unwrap().is_some() {
                return;
            }
            self.signal(name);
            thread::sleep(Duration::from_millis(100));
        }
    }

    /// Waits until the event log exists. The command creates it after installing its signal handlers.
    pub(crate) fn wait_until_started(&self) {
        let deadline = Instant::now() + TIMEOUT;
        while !self.events.exists() {
            assert!(Instant::now() < deadline, "the run did not start");
            thread::sleep(Duration::from_millis(1));
        }
    }

    pub(crate) fn events(&self) -> Vec<Event> {
        read_events(&self.events)
    }

    /// Waits until the event log satisfies `condition`.
    pub(crate) fn wait_until(&mut self, description: &str, condition: impl Fn(&[Event]) -> bool) {
        let mut timeout = count::Timeout::start(TIMEOUT);
        while !timeout.poll(|| condition(&self.events())) {
            assert!(
                !timeout.is_expired(),
                "timed out waiting for: {description}"
            );
            let ended = self.child.0.try_wait().unwrap();
            assert!(
                ended.is_none() || condition(&self.events()),
                "{description}: the process exited first"
            );
            thread::sleep(Duration::from_millis(5));
        }
    }

    /// Waits for the process to exit. Returns its status, its summary line if any, and all events.
    pub(crate) fn wait_for_exit(mut self) -> (ExitStatus, Option<Value>, Vec<Event>) {
        let deadline = Instant::now() + TIMEOUT;
        while self.child.0.try_wait().unwrap().is_none() {
            assert!(Instant::now() < deadline, "the run did not exit");
            thread::sleep(Duration::from_millis(5));
        }
        let events = self.events();
        let mut text = String::new();
        let mut stdout = self.child.0.stdout.take().unwrap();
        stdout.read_to_string(&mut text).unwrap();
        assert!(
            text.lines().count() <= 1,
            "expected at most one line: {text}"
        );
        let summary = text
            .lines()
            .next()
            .map(|line| serde_json::from_str(line).unwrap());
        (self.child.0.wait().unwrap(), summary, events)
    }

    /// Like [`Run::wait_for_exit`], and asserts exit code 0.
    pub(crate) fn success(self) -> (Value, Vec<Event>) {
        let (status, summary, events) = self.wait_for_exit();
        assert_eq!(status.code(), Some(0), "{summary:?}");
        (summary.unwrap(), events)
    }
}

/// A line of the event log.
pub(crate) struct Event(pub(crate) Value);

impl Event {
    pub(crate) fn is(&self, kind: &str) -> bool {
        self.0["event"] == kind
    }

    /// Returns topic, partition and offset.
    pub(crate) fn record_id(&self) -> (String, i64, i64) {
        let (topic, partition) = self.partition();
        (topic, partition, self.0["offset"].as_i64().unwrap())
    }

    pub(crate) fn partition(&self) -> (String, i64) {
        let topic = self.0["topic"].as_str().unwrap();
        (topic.to_owned(), self.0["partition"].as_i64().unwrap())
    }

    pub(crate) fn key(&self) -> Option<String> {
        self.0["key"].as_str().map(str::to_owned)
    }

    pub(crate) fn attempt(&self) -> i64 {
        self.0["attempt"].as_i64().unwrap()
    }
}

fn read_events(path: &Path) -> Vec<Event> {
    let text = std::fs::read_to_string(path).unwrap_or_default();
    // A kill may leave an unterminated last line.
    let complete_lines = text.rfind('\n').map_or("", |end| &text[..end]);
    complete_lines
        .lines()
        .map(|line| {
            Event(serde_json::from_str(line).unwrap_or_else(|error| panic!("{error}: {line}")))
        })
        .collect()
}

pub(crate) fn count_events(events: &[Event], kind: &str) -> usize {
    events.iter().filter(|event| event.is(kind)).count()
}

/// Sends a signal with the shell's built-in `kill`, since the program of that name may not be installed.
pub(crate) fn signal(child: &Child, name: &str) {
    let status = Command::new("sh")
        .args(["-c", "kill -s \"$0\" \"$1\"", name, &child.id().to_string()])
        .status()
        .unwrap();
    assert!(status.success());
}

/// Asserts that the records of each key run one at a time, in offset order.
pub(crate) fn assert_keys_in_order(events: &[Event]) {
    let mut running: HashMap<(String, i64, String), i64> = HashMap::new();
    let mut last: HashMap<(String, i64, String), i64> = HashMap::new();
    for event in events.iter().filter(|event| {
        ["start", "done", "failed"]
            .iter()
            .any(|kind| event.is(kind))
    }) {
        let (topic, partition, offset) = event.record_id();
        let lane = (topic, partition, event.key().unwrap());
        if event.is("start") {
            assert_eq!(
                running.insert(lane.clone(), offset),
                None,
                "two records of {lane:?} in flight"
            );
            assert!(
                last.get(&lane).is_none_or(|&last| last <= offset),
                "{lane:?} went back to {offset}"
            );
            last.insert(lane, offset);
        } else {
            assert_eq!(
                running.remove(&lane),
                Some(offset),
                "{lane:?} finished a record that it had not started"
            );
        }
    }
}

/// Returns the reasons of all failed attempts.
pub(crate) fn failure_reasons(events: &[Event]) -> BTreeSet<String> {
    let failed = events.iter().filter(|event| event.is("failed"));
    failed
        .map(|event| event.0["reason"].as_str().unwrap().to_owned())
        .collect()
}
