//! `keyway run` without a broker that answers, or without its topic.

use std::process::{Child, Stdio};
use std::thread;
use std::time::{Duration, Instant};

use keyway::testing::{MockBroker, MockFault, MockRequest};
use tempfile::NamedTempFile;

use crate::common::{keyway, signal, silent};

/// The bound for a run: ten seconds to wait for what is missing, and the rest for a busy machine.
const PATIENCE: Duration = Duration::from_secs(100);

/// Starts a server that closes each connection at once, and returns its address.
fn hangs_up() -> String {
    let (port, address) = silent();
    thread::spawn(move || port.incoming().for_each(drop));
    address
}

/// A run whose output goes to files. It is killed when dropped.
struct Run {
    child: Child,
    answer: NamedTempFile,
    said: NamedTempFile,
}

impl Run {
    fn start(arguments: &str) -> Self {
        let [answer, said] = [(); 2].map(|()| NamedTempFile::new().unwrap());
        let mut command = keyway(&format!("run {arguments}"));
        command.env("RUST_LOG", "off,keyway=warn");
        command.stdin(Stdio::null());
        command.stdout(answer.reopen().unwrap());
        command.stderr(said.reopen().unwrap());
        let child = command.spawn().unwrap();
        Self {
            child,
            answer,
            said,
        }
    }

    fn until(&mut self, what: &str, is_it: impl Fn(&mut Self) -> bool) {
        let began = Instant::now();
        while !is_it(self) {
            let said = text(&self.said);
            assert!(began.elapsed() < PATIENCE, "{what}: never\n{said}");
            thread::sleep(Duration::from_millis(10));
        }
    }

    /// Waits for the end. Returns the exit code, the closing line, and stderr.
    fn end(mut self, arguments: &str) -> (Option<i32>, String, String) {
        self.until(arguments, |run| run.child.try_wait().unwrap().is_some());
        let status = self.child.wait().unwrap();
        (status.code(), text(&self.answer), text(&self.said))
    }
}

impl Drop for Run {
    fn drop(&mut self) {
        // Fails when it has ended, which is as good.
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}

/// Reads by the path: rewinding a handle that the run shares would move the place where it writes.
fn text(file: &NamedTempFile) -> String {
    std::fs::read_to_string(file).unwrap()
}

/// Fails if the command has no bound for missing things: each run then goes on for ever.
#[test]
fn a_run_that_is_to_end_gives_up_what_is_not_there_and_says_what() {
    let broker = MockBroker::start(1).unwrap();
    broker.create_topic("there", 1).unwrap();
    let faults = [MockFault::TopicDenied; 1_000];
    let full = MockBroker::start(1).unwrap();
    full.create_topic("there", 1).unwrap();
    full.produce_numbered("there", 0, 0, 5).unwrap();
    full.fail_requests(MockRequest::Produce, &faults);
    let at_mock = format!("--brokers {} --group g", broker.bootstrap());
    let (_port, says_nothing) = silent();
    let runs = [
        (
            format!(
                "--brokers {} --group g --topic t --until-idle 1s",
                hangs_up()
            ),
            "no broker can be reached",
        ),
        (
            format!("--brokers {says_nothing} --group g --topic t --until-idle 1s"),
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
                full.bootstrap()
            ),
            "closed",
        ),
    ];
    let runs = runs.map(|(arguments, reason)| (Run::start(&arguments), arguments, reason));
    for (run, arguments, reason) in runs {
        let (code, answer, said) = run.end(&arguments);
        assert_eq!(code, Some(1), "{arguments}: {said}");
        let last = said.lines().last().unwrap_or_default();
        assert!(
            last.contains("given up") && last.contains(reason),
            "{arguments}: {said}"
        );
        assert!(answer.contains(r#""records":0"#), "{answer}");
    }
}

#[test]
fn a_run_without_an_end_waits_until_a_signal_and_says_for_what() {
    let arguments = format!("--brokers {} --group g --topic t --records 5", hangs_up());
    let mut run = Run::start(&arguments);
    run.until("what it waits for", |run| {
        text(&run.said).contains("waiting: no broker can be reached")
    });
    assert!(run.child.try_wait().unwrap().is_none());
    signal(&run.child, "TERM");
    let (code, answer, _) = run.end(&arguments);
    assert_eq!(code, Some(0));
    assert!(answer.contains(r#""records":0"#), "{answer}");
}
