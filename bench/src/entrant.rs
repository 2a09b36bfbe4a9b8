//! A contender from this build or another one. Spawns its process and reads its measurement.

use std::io::{BufRead as _, BufReader, Write as _};
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::sync::mpsc;
use std::thread;
use std::time::{Duration, Instant};

use keyway_tests::cluster::Cluster;
use keyway_tests::java;
use keyway_tests::proxy::Proxy;
use rdkafka::Message as _;
use rdkafka::consumer::{BaseConsumer, Consumer as _};
use serde::{Deserialize, Serialize};

use crate::cases::{Case, Section};
use crate::contender::{Contender, Measurement, STAGE, Task, Work, tune_fetching};
use crate::topics::{self, COMPACTED, Load};
use crate::{committed, coordinator, libraries, service};

/// The timeout of one run.
const RUN_TIMEOUT: Duration = Duration::from_secs(600);

/// The seconds that are measured of a sustained case.
const SUSTAINED_SECONDS: u64 = 10;

/// The max seconds of a run with at-least-once outputs. With few keys, all records would take many minutes.
const AT_LEAST_ONCE_SECONDS: u64 = 4;

/// The seconds that are measured of a saga, whose backlog would take minutes without lineages, and of counted requests.
const SAGA_SECONDS: u64 = 5;

/// The seconds that are measured of a library, which may need minutes for all records.
const LIBRARY_SECONDS: u64 = 3;

/// JVM options. The heap must hold what Java's client prefetches, and 10,000 threads need small stacks.
const JVM_OPTIONS: [&str; 3] = [
    "-Xmx2g",
    "-Xss256k",
    "-Dorg.slf4j.simpleLogger.defaultLogLevel=error",
];

/// A contender from a specific build, as one row of a comparison.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Entrant {
    /// The program to measure.
    pub contender: Contender,
    /// The path of the build to run.
    #[serde(skip)]
    pub program: PathBuf,
    /// The text after the contender's name in the report, such as ", before".
    #[serde(skip)]
    pub suffix: &'static str,
    /// The index of the baseline entrant to compare with. The baseline has its own index.
    pub baseline: usize,
}

/// A process that is killed when dropped.
pub(crate) struct Process(pub(crate) Child);

impl Process {
    pub(crate) fn check_running(&mut self) -> Result<(), String> {
        match self.0.try_wait().map_err(|error| error.to_string())? {
            None => Ok(()),
            Some(status) => Err(format!(
                "the contender ended with {status}: see its errors above"
            )),
        }
    }
}

impl Drop for Process {
    fn drop(&mut self) {
        // This only fails if the process has already exited.
        let _ = self.0.kill();
        let _ = self.0.wait();
    }
}

impl Entrant {
    /// Returns the name shown in the report.
    pub fn title(&self) -> String {
        format!("{}{}", self.contender.title(), self.suffix)
    }

    /// Consumes the topic once in a child process. Returns the measurement, or why there is none.
    pub fn run(&self, cluster: &Cluster, case: &Case, topic: &str) -> Result<Measurement, String> {
        let Load::LiveCauses { is_stuck, .. } = case.load else {
            return self.consume(cluster, case, topic);
        };
        topics::with_live_causes(cluster, is_stuck, |topics, port| {
            let case = Case {
                work: Work::Http(port),
                ..case.clone()
            };
            self.consume(cluster, &case, &topics)
        })
    }

    fn consume(&self, cluster: &Cluster, case: &Case, topic: &str) -> Result<Measurement, String> {
        let (mut task, awaited) = self.prepare(cluster, case, topic);
        let counts = matches!(case.section, Section::LargeRecords | Section::Coordinator);
        let proxy = (counts || !case.round_trip.is_zero())
            .then(|| Proxy::with_round_trip(cluster, case.round_trip));
        if let Some(proxy) = &proxy {
            task.brokers = proxy.address();
        }
        let measure = || self.measure(cluster, &task, awaited);
        match (case.section, &proxy) {
            (Section::SustainedExactlyOnce, _) => {
                committed::measure(cluster, &task, self.start(&task)?)
            }
            (Section::Coordinator, Some(proxy)) => coordinator::count_requests(proxy, measure),
            (Section::LargeRecords, Some(proxy)) => measure().map(|measured| Measurement {
                downloaded_bytes: Some(proxy.fetched_bytes()),
                ..measured
            }),
            _ => measure(),
        }
    }

    /// Runs a task in a child process. `awaited` is the topic that receives one message per record, if any.
    pub(crate) fn measure(
        &self,
        cluster: &Cluster,
        task: &Task,
        awaited: Option<String>,
    ) -> Result<Measurement, String> {
        let mut process = self.start(task)?;
        let stdout = process
            .0
            .stdout
            .take()
            .expect("the child's stdout is piped");
        let (sender, lines) = mpsc::channel();
        thread::spawn(move || {
            let mut line = String::new();
            // The receiver may have timed out.
            let _ = sender.send(BufReader::new(stdout).read_line(&mut line).map(|_| line));
        });
        // Java's engine can't report its last commit, so it is told when a reader has all outputs.
        if let Some(output) = awaited.as_ref().filter(|_| self.contender.is_java()) {
            let has_ended = || process.check_running().is_err();
            read_outputs(cluster, output, task, has_ended)?;
            let stdin = process
                .0
                .stdin
                .as_mut()
                .expect("the child's stdin is piped");
            writeln!(stdin, "arrived")
                .map_err(|error| format!("the contender process exited early: {error}"))?;
        }
        let line = lines.recv_timeout(RUN_TIMEOUT);
        let line = line
            .map_err(|_| format!("the contender printed no measurement within {RUN_TIMEOUT:?}"))?;
        let line = line.map_err(|error| error.to_string())?;
        let measured: Measurement = serde_json::from_str(&line).map_err(|error| {
            format!("failed to parse the contender's measurement: {error}: {line:?}")
        })?;
        let has_finished = task.seconds.is_none() || measured.records >= task.records;
        if let Some(output) = awaited.filter(|_| has_finished && !self.contender.is_java()) {
            // Verified after the measurement, so that the reader takes no CPU from the contender.
            read_outputs(cluster, &output, task, || false)?;
        }
        Ok(measured)
    }

    /// Creates the topics of one run. Returns its task, and the topic that receives one message per record, if any.
    fn prepare(&self, cluster: &Cluster, case: &Case, topic: &str) -> (Task, Option<String>) {
        let mut task = Task {
            contender: self.contender,
            brokers: cluster.bootstrap().to_owned(),
            group: cluster.unique("contender"),
            topic: topic.to_owned(),
            records: case.load.records(),
            work: match case.work {
                Work::Http(0) => Work::Http(service::port()),
                work => work,
            },
            at_once: case.at_once,
            output: None,
            changelog: None,
            trickle: None,
            rate: None,
            delay: None,
            seconds: match case.section {
                Section::Sustained => Some(SUSTAINED_SECONDS),
                Section::Sagas | Section::Coordinator => Some(SAGA_SECONDS),
                // With skewed keys, the end of the backlog decides.
                Section::Libraries if matches!(case.load, Load::Keyed { .. }) => {
                    Some(LIBRARY_SECONDS)
                }
                Section::AtLeastOnce => Some(AT_LEAST_ONCE_SECONDS),
                _ => None,
            },
        };
        if case.section == Section::Latency {
            let trickle = topics::create_empty(cluster, "trickle", &[]);
            task.topic = match topic {
                "" => trickle.clone(),
                backlog => format!("{backlog},{trickle}"),
            };
            task.trickle = Some(trickle);
        }
        let output = || Some(topics::create_empty(cluster, "outputs", &[]));
        let changelog = || Some(topics::create_empty(cluster, "state", COMPACTED));
        match self.contender {
            Contender::Transactional
            | Contender::TransactionLoop
            | Contender::OutputLoop
            | Contender::AtLeastOnce
            | Contender::Pipelined
            | Contender::JavaTransactional => task.output = output(),
            Contender::Fold => (task.output, task.changelog) = (output(), changelog()),
            Contender::StateOnly => task.changelog = changelog(),
            Contender::Restore | Contender::Restart => {
                task.changelog = Some(topic.to_owned());
                task.topic =
                    topics::create_fully_consumed(cluster, &format!("{}.{STAGE}", task.group));
                return (task, None);
            }
            _ => {}
        }
        let awaited = task.output.clone().or_else(|| task.changelog.clone());
        (task, awaited)
    }

    pub(crate) fn start(&self, task: &Task) -> Result<Process, String> {
        let mut command = match self.contender {
            java if java.is_java() => java::interop("Contender", &JVM_OPTIONS),
            library if library.is_library() => contender_command(&libraries::program()?),
            _ => contender_command(&self.program),
        };
        // Without the path, the child would run cargo in each round. Another build measures its own command.
        if self.contender == Contender::Command
            && std::env::current_exe().is_ok_and(|own| own == self.program)
        {
            command.env("KEYWAY_COMMAND", keyway_tests::command::keyway());
        }
        command
            .args(task.arguments())
            .stdin(Stdio::piped())
            .stdout(Stdio::piped());
        let started = command.spawn().map(Process);
        started.map_err(|error| format!("{:?}: {error}", command.get_program()))
    }
}

fn contender_command(program: &Path) -> Command {
    let mut command = Command::new(program);
    command.arg("contend");
    command
}

/// Reads committed outputs until each record has its own. A duplicate is reported as an error.
fn read_outputs(
    cluster: &Cluster,
    topic: &str,
    task: &Task,
    mut has_ended: impl FnMut() -> bool,
) -> Result<(), String> {
    let consumer: BaseConsumer = tune_fetching(&mut cluster.client())
        .set("group.id", topic)
        .set("enable.auto.commit", "false")
        .set("auto.offset.reset", "earliest")
        .set("isolation.level", "read_committed")
        .create()
        .map_err(|error| error.to_string())?;
    consumer
        .subscribe(&[topic])
        .map_err(|error| error.to_string())?;
    let mut seen = Vec::from_iter((0..task.records).map(|number| !task.work.has_output(number)));
    let (start_time, mut missing) = (Instant::now(), seen.iter().filter(|seen| !**seen).count());
    while missing > 0 {
        let Some(output) = consumer.poll(Duration::from_millis(100)) else {
            if start_time.elapsed() > RUN_TIMEOUT || has_ended() {
                return Err(format!(
                    "{missing} output records were still missing when the contender exited or timed out"
                ));
            }
            continue;
        };
        let output = output.map_err(|error| error.to_string())?;
        let number = output
            .payload()
            .and_then(|value| task.work.source_of(value));
        match number.and_then(|number| seen.get_mut(number as usize)) {
            Some(seen) if !*seen => *seen = true,
            _ => {
                return Err(format!(
                    "output {number:?} is a duplicate, or matches no input record"
                ));
            }
        }
        missing -= 1;
    }
    Ok(())
}
