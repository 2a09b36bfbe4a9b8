//! Runs the real binary, and reads what it writes.

pub(crate) mod served;

use std::collections::{BTreeSet, HashMap};
use std::io::Write;
use std::net::TcpListener;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, ExitStatus, Output, Stdio};
use std::thread;
use std::time::{Duration, Instant};

use serde_json::{Value, json};
use tempfile::{NamedTempFile, TempDir};
use tokio::net::TcpSocket;

/// The time after which a condition counts as failed.
const PATIENCE: Duration = Duration::from_secs(60);

/// Returns the command with these arguments, which are separated by spaces.
pub(crate) fn keyway(arguments: &str) -> Command {
    let mut command = Command::new(env!("CARGO_BIN_EXE_keyway"));
    command.args(arguments.split_whitespace());
    // It names the cluster for other tests, and the command would take it for --brokers.
    command.env_remove("KEYWAY_BROKERS");
    // Spans of tests must not reach the collector of whoever runs them.
    for (name, _) in std::env::vars_os() {
        if name.as_encoded_bytes().starts_with(b"OTEL_") {
            command.env_remove(name);
        }
    }
    command
}

/// Returns a file with this content. It is deleted when dropped.
pub(crate) fn file(content: impl AsRef<[u8]>) -> NamedTempFile {
    let mut file = NamedTempFile::new().unwrap();
    file.write_all(content.as_ref()).unwrap();
    file
}

/// Waits until `look` finds something.
pub(crate) fn until<T>(what: &str, mut look: impl FnMut() -> Option<T>) -> T {
    let deadline = Instant::now() + PATIENCE;
    loop {
        if let Some(found) = look() {
            return found;
        }
        assert!(Instant::now() < deadline, "{what}: never");
        thread::sleep(Duration::from_millis(20));
    }
}

/// Opens a port that accepts connections and never answers. Returns it with its address. The port stays reserved as
/// long as the listener is kept.
pub(crate) fn silent() -> (TcpListener, String) {
    let port = TcpListener::bind("127.0.0.1:0").unwrap();
    let address = port.local_addr().unwrap().to_string();
    (port, address)
}

/// Binds a port without listening, so that it refuses connections. Returns it with its address. The port stays reserved
/// as long as the socket is kept.
pub(crate) fn refusing() -> (TcpSocket, String) {
    let port = TcpSocket::new_v4().unwrap();
    port.bind(([127, 0, 0, 1], 0).into()).unwrap();
    let address = port.local_addr().unwrap().to_string();
    (port, address)
}

/// Runs the command to its end.
pub(crate) fn output(arguments: &str) -> Output {
    keyway(arguments).stdin(Stdio::null()).output().unwrap()
}

/// Returns the exit code and the text on stderr.
pub(crate) fn said(arguments: &str, words: &[&str]) -> (Option<i32>, String) {
    let mut command = keyway(arguments);
    let output = command.args(words).stdin(Stdio::null()).output().unwrap();
    let text = String::from_utf8(output.stderr).unwrap();
    (output.status.code(), text)
}

/// Returns the exit code and the JSON on stdout.
pub(crate) fn answer(command: &mut Command) -> (i32, Value) {
    let output = command.stdin(Stdio::null()).output().unwrap();
    let code = output.status.code();
    let code = code.unwrap_or_else(|| panic!("ended by a signal: {output:?}"));
    let json = serde_json::from_slice(&output.stdout);
    (
        code,
        json.unwrap_or_else(|error| panic!("{error}: {output:?}")),
    )
}

/// Returns the answers to lines on stdin.
pub(crate) fn answers(arguments: &str, input: &[u8]) -> Vec<Value> {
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

/// Returns the answer to one line.
pub(crate) fn one(command: &str, line: &Value) -> Value {
    let mut answers = answers(
        &format!("{command} --lines"),
        format!("{line}\n").as_bytes(),
    );
    assert_eq!(answers.len(), 1);
    answers.remove(0)
}

/// Checks that an answer is this error, with a detail.
pub(crate) fn refused(answer: &Value, name: &str) {
    let fault = (&answer["ok"], &answer["error"]);
    assert_eq!(fault, (&json!(false), &json!(name)), "{answer}");
    assert!(!answer["detail"].as_str().unwrap().is_empty(), "{answer}");
}

/// A run with the mock broker and an event log.
pub(crate) struct Run {
    child: Child,
    events: PathBuf,
    _folder: TempDir,
}

impl Run {
    pub(crate) fn start(arguments: &str) -> Self {
        Self::with(&[], arguments)
    }

    /// Starts a run like [`Run::start`], with these words before the arguments. The words may contain spaces.
    pub(crate) fn with(words: &[&str], arguments: &str) -> Self {
        Self::of(keyway("").env("RUST_LOG", "error"), words, arguments)
    }

    /// Starts a run like [`Run::with`], from a command that has no arguments yet.
    pub(crate) fn of(command: &mut Command, words: &[&str], arguments: &str) -> Self {
        let folder = tempfile::tempdir().unwrap();
        let events = folder.path().join("events.jsonl");
        let child = command
            .args(["run", "--brokers", "mock", "--events"])
            .arg(&events)
            .args(words)
            .args(arguments.split_whitespace())
            .stdin(Stdio::null())
            .stdout(Stdio::piped())
            .spawn()
            .unwrap();
        Self {
            child,
            events,
            _folder: folder,
        }
    }

    pub(crate) fn signal(&self, name: &str) {
        signal(&self.child, name);
    }

    /// Sends a signal to the process group of the command.
    pub(crate) fn signal_group(&self, name: &str) {
        let group = format!("-{}", self.child.id());
        let status = Command::new("sh")
            .args(["-c", "kill -s \"$0\" -- \"$1\"", name, &group])
            .status();
        assert!(status.unwrap().success());
    }

    /// Sends signals until the process has ended, at most `most` times. Two equal signals at once may count as one.
    pub(crate) fn signal_until_end(&mut self, most: usize) {
        for name in ["TERM", "INT"].into_iter().cycle().take(most) {
            if self.child.try_wait().unwrap().is_some() {
                return;
            }
            self.signal(name);
            thread::sleep(Duration::from_millis(100));
        }
    }

    /// Waits until the event log exists. The command creates it once it listens to signals.
    pub(crate) fn wait_until_it_listens(&self) {
        let deadline = Instant::now() + PATIENCE;
        while !self.events.exists() {
            assert!(Instant::now() < deadline, "it does not begin");
            thread::sleep(Duration::from_millis(1));
        }
    }

    pub(crate) fn events(&self) -> Vec<Event> {
        read_events(&self.events)
    }

    /// Waits until `condition` accepts the events.
    pub(crate) fn wait_until(&mut self, what: &str, condition: impl Fn(&[Event]) -> bool) {
        let deadline = Instant::now() + PATIENCE;
        while !condition(&self.events()) {
            assert!(Instant::now() < deadline, "{what}: never");
            let ended = self.child.try_wait().unwrap();
            assert!(
                ended.is_none() || condition(&self.events()),
                "{what}: ended before"
            );
            thread::sleep(Duration::from_millis(5));
        }
    }

    /// Waits for the end. Returns the exit status, the closing line if there is one, and all events.
    pub(crate) fn end(mut self) -> (ExitStatus, Option<Value>, Vec<Event>) {
        let deadline = Instant::now() + PATIENCE;
        while self.child.try_wait().unwrap().is_none() {
            if Instant::now() > deadline {
                self.child.kill().unwrap();
                panic!("the run does not end");
            }
            thread::sleep(Duration::from_millis(5));
        }
        let events = self.events();
        let output = self.child.wait_with_output().unwrap();
        let text = String::from_utf8(output.stdout).unwrap();
        assert!(text.lines().count() <= 1, "one line: {text}");
        let summary = text
            .lines()
            .next()
            .map(|line| serde_json::from_str(line).unwrap());
        (output.status, summary, events)
    }

    /// Waits for the end like [`Run::end`], and asserts that the run succeeded.
    pub(crate) fn success(self) -> (Value, Vec<Event>) {
        let (status, summary, events) = self.end();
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
    pub(crate) fn place(&self) -> (String, i64, i64) {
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
    // A last line without its end was cut by a kill.
    let whole = text.rfind('\n').map_or("", |end| &text[..end]);
    whole
        .lines()
        .map(|line| {
            Event(serde_json::from_str(line).unwrap_or_else(|error| panic!("{error}: {line}")))
        })
        .collect()
}

pub(crate) fn count(events: &[Event], kind: &str) -> usize {
    events.iter().filter(|event| event.is(kind)).count()
}

/// Sends a signal with the shell's built-in `kill`, since a machine may lack the program of that name.
pub(crate) fn signal(child: &Child, name: &str) {
    let status = Command::new("sh")
        .args(["-c", "kill -s \"$0\" \"$1\"", name, &child.id().to_string()])
        .status()
        .unwrap();
    assert!(status.success());
}

/// Asserts that records of a key run one after another, with ascending offsets.
pub(crate) fn assert_keys_in_order(events: &[Event]) {
    let mut running: HashMap<(String, i64, String), i64> = HashMap::new();
    let mut last: HashMap<(String, i64, String), i64> = HashMap::new();
    for event in events.iter().filter(|event| {
        ["start", "done", "failed"]
            .iter()
            .any(|kind| event.is(kind))
    }) {
        let (topic, partition, offset) = event.place();
        let lane = (topic, partition, event.key().unwrap());
        if event.is("start") {
            assert_eq!(
                running.insert(lane.clone(), offset),
                None,
                "two of {lane:?} at once"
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
                "{lane:?} ended what it had not started"
            );
        }
    }
}

/// Returns the reasons of all failed attempts.
pub(crate) fn reasons(events: &[Event]) -> BTreeSet<String> {
    let failed = events.iter().filter(|event| event.is("failed"));
    failed
        .map(|event| event.0["reason"].as_str().unwrap().to_owned())
        .collect()
}
