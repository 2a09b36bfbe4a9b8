//! A member in a process of its own, which reaches the database through its own proxy.

use std::os::unix::process::parent_id;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;
use std::{env, fs, thread};

use keyway::{CommitMode, Failure, Keyway, StartAt};
use keyway_postgres::database;
use keyway_tests::command::Running;
use keyway_tests::wait;
use serde::{Deserialize, Serialize};
use tempfile::NamedTempFile;

use crate::TIMEOUT;
use crate::proxy::Proxy;
use crate::service::{Service, Variant};

const CALL_STARTED: &str = "call started";

#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub(crate) struct Handler {
    pub(crate) variant: Variant,
    pub(crate) is_batched: bool,
}

#[derive(Serialize, Deserialize)]
pub(crate) struct Options {
    pub(crate) brokers: String,
    /// The name of both the topic and the group.
    pub(crate) name: String,
    pub(crate) url: String,
    pub(crate) handler: Handler,
    pub(crate) timeout: Duration,
    pub(crate) events: String,
    pub(crate) is_transactional: bool,
    pub(crate) starts_at_end: bool,
    pub(crate) continues_after_restore: bool,
}

pub(crate) struct Member {
    pub(crate) process: Running,
    pub(crate) proxy: Arc<Proxy>,
    log: Log,
}

impl Member {
    pub(crate) fn start(options: &Options, proxy: Arc<Proxy>) -> Self {
        // libtest takes the options for the name of another test.
        let options = serde_json::to_string(options).unwrap();
        let arguments = [
            &options,
            "member::run",
            "--exact",
            "--ignored",
            "--nocapture",
        ];
        Self::of_program(&env::current_exe().unwrap(), &arguments, proxy)
    }

    pub(crate) fn of_program(program: &Path, arguments: &[&str], proxy: Arc<Proxy>) -> Self {
        let log = Log(NamedTempFile::new().unwrap());
        let process = Running::program_logged(program, arguments, log.0.reopen().unwrap());
        Self {
            process,
            proxy,
            log,
        }
    }

    /// Returns the first line with this text.
    pub(crate) fn logged(&self, text: &str) -> Option<String> {
        let log = self.log.text();
        log.split_inclusive('\n')
            .find(|line| line.contains(text) && line.ends_with('\n'))
            .map(str::to_owned)
    }

    #[track_caller]
    pub(crate) fn until_logged(&self, text: &str) -> String {
        wait::until(text, TIMEOUT, || self.logged(text))
    }

    #[track_caller]
    pub(crate) fn until_next_call(&self) {
        let calls = || self.log.text().matches(CALL_STARTED).count();
        let before = calls();
        wait::until("another call", TIMEOUT, || (calls() > before).then_some(()));
    }

    #[track_caller]
    pub(crate) fn stop(self) {
        self.process.signal("TERM");
        assert!(self.process.join(TIMEOUT).success());
    }
}

/// A member's output, which is shown if the test fails.
struct Log(NamedTempFile);

impl Log {
    fn text(&self) -> String {
        fs::read_to_string(&self.0).unwrap_or_default()
    }
}

impl Drop for Log {
    fn drop(&mut self) {
        if thread::panicking() {
            let text = self.text().replace(&format!("{CALL_STARTED}\n"), "");
            eprintln!("a member's log:\n{text}");
        }
    }
}

#[tokio::test]
#[ignore = "run by other tests, as a member"]
async fn run() {
    let Some(options) = env::args().find(|argument| argument.starts_with('{')) else {
        return;
    };
    let options: Options = serde_json::from_str(&options).unwrap();
    tracing_subscriber::fmt().with_ansi(false).init();
    let service = Service::new(
        options.handler.variant,
        &options.url,
        &options.name,
        &options.events,
    );
    if options.continues_after_restore {
        _ = service.payments.receipts.clone().continue_after_restore();
    }
    let mut builder = database::configure(Keyway::connect(&options.brokers))
        .property("session.timeout.ms", "6000")
        .property("heartbeat.interval.ms", "500")
        .property("topic.metadata.refresh.interval.ms", "1000")
        .group(&options.name)
        .topics([&options.name])
        .start_at(StartAt::Earliest)
        .concurrency(8)
        .partition_buffer(200)
        .commit_interval(Duration::from_millis(200))
        .retry_delay(Duration::from_millis(200))
        .timeout(options.timeout);
    if options.is_transactional {
        builder = builder.commit_mode(CommitMode::Transactional(Duration::from_millis(200)));
    }
    if options.starts_at_end {
        builder = builder.start_at(StartAt::Latest);
    }
    let batch_max = if options.handler.is_batched { 10 } else { 1 };
    let builder = service.handle(
        builder,
        batch_max,
        || println!("{CALL_STARTED}"),
        log_failure,
    );
    let engine = builder.build().unwrap().start().unwrap();
    let parent = parent_id();
    let orphaned = async {
        while parent_id() == parent {
            for trouble in &engine.status().troubles {
                println!(
                    "trouble {}: {}",
                    trouble.kind.name(),
                    trouble.error.as_deref().unwrap_or_default()
                );
            }
            tokio::time::sleep(Duration::from_secs(1)).await;
        }
    };
    tokio::select! {
        result = engine.run_until_signal(TIMEOUT) => assert_eq!(result.unwrap().left_running, 0),
        never = service.prune_forever(&engine) => match never {},
        () = orphaned => engine.abandon(),
    }
}

/// The engine's own log is rate-limited.
fn log_failure(result: Result<usize, &Failure>) {
    let Err(failure) = result else { return };
    match failure.reason().as_str() {
        text if *failure == Failure::connect_failed(text) => println!("connect failed: {text}"),
        text if *failure == Failure::connection_lost(text) => println!("connection lost: {text}"),
        text => println!("failed: {text}"),
    }
}
