//! `keyway run` when no broker responds or its topic is missing.

use std::process::{Child, Stdio};
use std::thread;
use std::time::{Duration, Instant};

use keyway::testing::{MockBroker, MockFault, MockRequest};
use tempfile::NamedTempFile;

use crate::common::{keyway, signal, unresponsive_port};

/// The timeout for a run: ten seconds for the command to give up, and the rest for a busy machine.
const TIMEOUT: Duration = Duration::from_secs(100);

/// Starts a server that closes each connection immediately. Returns its address.
fn closing_server() -> String {
    let (port, address) = unresponsive_port();
    thread::spawn(move || port.incoming().for_each(drop));
    address
}

/// A `keyway run` process whose output goes to files. It is killed on drop.
struct Run {
    child: Child,
    stdout: NamedTempFile,
    stderr: NamedTempFile,
}

impl Run {
    fn start(arguments: &str) -> Self {
        let [stdout, stderr] = [(); 2].map(|()| NamedTempFile::new().unwrap());
        let mut command = keyway(&format!("run {arguments}"));
        command.env("KEYWAY_DEFAULT_HANDLER", "noop");
        command.env("RUST_LOG", "off,keyway=warn");
        command.stdin(Stdio::null());
        command.stdout(stdout.reopen().unwrap());
        command.stderr(stderr.reopen().unwrap());
        let child = command.spawn().unwrap();
        Self {
            child,
            stdout,
            stderr,
        }
    }

    fn wait_until(&mut self, what: &str, condition: impl Fn(&mut Self) -> bool) {
        let began = Instant::now();
        while !condition(self) {
            let stderr = read_output(&self.stderr);
            assert!(
                began.elapsed() < TIMEOUT,
                "timed out waiting for: {what}\n{stderr}"
            );
            thread::sleep(Duration::from_millis(10));
        }
    }

    /// Waits for the process to exit. Returns the exit code, the summary line and stderr.
    fn wait_for_exit(mut self, arguments: &str) -> (Option<i32>, String, String) {
        self.wait_until(arguments, |run| run.child.try_wait().unwrap().is_some());
        let status = self.child.wait().unwrap();
        (
            status.code(),
            read_output(&self.stdout),
            read_output(&self.stderr),
        )
    }
}

impl Drop for Run {
    fn drop(&mut self) {
        // `kill` returns an error if the process has already exited, which is fine.
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}

/// Reads by path: rewinding the handle shared with the process would move its write position.
fn read_output(file: &NamedTempFile) -> String {
    std::fs::read_to_string(file).unwrap()
}

/// A run with `--until-idle` must time out on a missing broker, topic or ACL, instead of waiting forever.
#[test]
fn bounded_run_gives_up_and_names_the_cause() {
    let broker = MockBroker::start(1).unwrap();
    broker.create_topic("there", 1).unwrap();
    let faults = [MockFault::TopicDenied; 1_000];
    let denying = MockBroker::start(1).unwrap();
    denying.create_topic("there", 1).unwrap();
    denying.produce_numbered("there", 0, 0, 5).unwrap();
    denying.fail_requests(MockRequest::Produce, &faults);
    let at_mock = format!("--brokers {} --group g", broker.bootstrap());
    let (_port, unresponsive) = unresponsive_port();
    let runs = [
        (
            format!(
                "--brokers {} --group g --topic t --until-idle 1s",
                closing_server()
            ),
            "no broker can be reached",
        ),
        (
            format!("--brokers {unresponsive} --group g --topic t --until-idle 1s"),
            "no broker",
        ),
        (
            format!("{at_mock} --topic missing --until-idle 1s"),
            "missing",
        ),
        (
            format!("{at_mock}2 --topic there --topic missing --until-idle 1s"),
            "missing",
        ),
        (
            format!(
                "--brokers {} --group g --topic there --output closed --until-idle 1s",
                denying.bootstrap()
            ),
            "closed",
        ),
    ];
    let runs = runs.map(|(arguments, reason)| (Run::start(&arguments), arguments, reason));
    for (run, arguments, reason) in runs {
        let (code, stdout, stderr) = run.wait_for_exit(&arguments);
        assert_eq!(code, Some(1), "{arguments}: {stderr}");
        let last = stderr.lines().last().unwrap_or_default();
        assert!(
            last.contains("gave up") && last.contains(reason),
            "{arguments}: {stderr}"
        );
        assert!(stdout.contains(r#""records":0"#), "{stdout}");
    }
}

#[test]
fn unbounded_run_waits_and_logs_the_cause() {
    let arguments = format!(
        "--brokers {} --group g --topic t --records 5",
        closing_server()
    );
    let mut run = Run::start(&arguments);
    run.wait_until("the reason for waiting is logged", |run| {
        read_output(&run.stderr).contains("waiting: no broker can be reached")
    });
    assert!(run.child.try_wait().unwrap().is_none());
    signal(&run.child, "TERM");
    let (code, stdout, _) = run.wait_for_exit(&arguments);
    assert_eq!(code, Some(0));
    assert!(stdout.contains(r#""records":0"#), "{stdout}");
}
