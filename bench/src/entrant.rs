//! A contender from this build or another one. Spawns its process and reads its measurement.

use std::io::{BufRead as _, BufReader, Write as _};
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::sync::mpsc;
use std::time::Duration;
use std::{fs, thread};

use keyway_tests::cluster::Cluster;
use keyway_tests::proxy::Proxy;
use keyway_tests::{cpu_time, java};
use serde::{Deserialize, Serialize};

use crate::cases::{Case, Section};
use crate::contender::{Contender, Measurement, STAGE, Task, Work, peak_memory};
use crate::topics::{self, COMPACTED, Load};
use crate::verify::read_outputs;
use crate::{bound, committed, coordinator, libraries, output_latency, rivals, service};

/// The timeout of one run.
pub(crate) const RUN_TIMEOUT: Duration = Duration::from_secs(600);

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

/// What a plan decides about a run.
#[derive(Debug, Clone, Copy, Default)]
pub struct RunOptions {
    /// See [`Task::capacity`].
    pub capacity: Option<u32>,
    /// See [`Task::warm_up`].
    pub warm_up: bool,
}

/// A process that is killed when dropped.
pub(crate) struct Process(pub(crate) Child);

impl Process {
    /// Returns the CPU time so far; zero without `/proc`.
    pub(crate) fn cpu_time(&self) -> Duration {
        let stat = fs::read_to_string(format!("/proc/{}/stat", self.0.id())).unwrap_or_default();
        cpu_time::parse(&stat).unwrap_or_default()
    }

    /// Returns the peak resident memory in bytes; 0 without `/proc`.
    pub(crate) fn peak_memory(&self) -> u64 {
        peak_memory(&self.0.id().to_string()).unwrap_or_default()
    }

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
    pub fn run(
        &self,
        cluster: &Cluster,
        case: &Case,
        topic: &str,
        options: RunOptions,
    ) -> Result<Measurement, String> {
        let Load::LiveCauses { is_stuck, .. } = case.load else {
            let measured = self.consume(cluster, case, topic, options)?;
            return bound::check(case, self.contender, &measured).map(|()| measured);
        };
        topics::with_live_causes(cluster, is_stuck, |topics, port| {
            let case = Case {
                work: Work::Http(port),
                ..case.clone()
            };
            self.consume(cluster, &case, &topics, options)
        })
    }

    fn consume(
        &self,
        cluster: &Cluster,
        case: &Case,
        topic: &str,
        options: RunOptions,
    ) -> Result<Measurement, String> {
        let (mut task, awaited) = self.prepare(cluster, case, topic, options);
        let counts = matches!(
            case.section,
            Section::LargeRecords | Section::Coordinator | Section::ProduceCosts
        );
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
            (Section::OutputLatency, _) => {
                output_latency::measure(cluster, &task, self.start(&task)?)
            }
            (Section::ProduceCosts, Some(proxy)) => {
                output_latency::measure_costs(cluster, &task, self.start(&task)?, proxy)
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
            read_outputs(cluster.client(), output, task, has_ended, drop)?;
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
        if let Some(output) = awaited.filter(|_| !self.contender.is_java()) {
            // Verified after the measurement, so that the reader takes no CPU from the contender.
            read_outputs(cluster.client(), &output, task, || false, drop)?;
        }
        Ok(measured)
    }

    /// Creates the topics of one run. Returns its task, and the topic that receives one message per record, if any.
    fn prepare(
        &self,
        cluster: &Cluster,
        case: &Case,
        topic: &str,
        options: RunOptions,
    ) -> (Task, Option<String>) {
        let work = match case.work {
            Work::Http(0) => Work::Http(service::port()),
            work => work,
        };
        let (group, records) = (cluster.unique("contender"), case.load.records());
        let mut task = Task {
            at_once: case.at_once,
            seconds: case.seconds(),
            capacity: options.capacity,
            warm_up: options.warm_up,
            properties: login_properties(cluster),
            ..Task::new(
                self.contender,
                cluster.bootstrap(),
                group,
                topic,
                records,
                work,
            )
        };
        let tuned = rivals::properties(self.contender, options.capacity);
        task.properties
            .extend(tuned.iter().map(|&it| it.to_owned()));
        if matches!(case.section, Section::OutputLatency | Section::ProduceCosts) {
            task.topic = topics::create_empty(cluster, "live", &[]);
        }
        if case.section == Section::OutputLatency && !self.contender.is_keyway() {
            // librdkafka's default of 5 ms would be part of the peer's latency.
            task.properties.push("linger.ms=1".to_owned());
        }
        if case.section == Section::Latency {
            let trickle = topics::create_empty(cluster, "trickle", &[]);
            task.topic = match topic {
                "" => trickle.clone(),
                backlog => format!("{backlog},{trickle}"),
            };
            task.trickle = Some(trickle);
        }
        let output = || {
            let (topic, partitions) = (cluster.unique("outputs"), case.setup.output_partitions);
            cluster.create_topic(&topic, partitions.unwrap_or(topics::PARTITIONS as i32), &[]);
            Some(topic)
        };
        let changelog = || Some(topics::create_empty(cluster, "state", COMPACTED));
        match self.contender {
            Contender::Fold => (task.output, task.changelog) = (output(), changelog()),
            Contender::StateOnly | Contender::StateOnDisk => task.changelog = changelog(),
            Contender::Restore | Contender::RestoreOnDisk | Contender::Restart => {
                task.changelog = Some(topic.to_owned());
                task.topic =
                    topics::create_fully_consumed(cluster, &format!("{}.{STAGE}", task.group));
                return (task, None);
            }
            Contender::OutputLoop | Contender::TransactionLoop | Contender::JavaTransactional => {
                task.output = output();
            }
            _ if case.has_outputs() => task.output = output(),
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

/// Returns the properties without which a client can't connect to this cluster.
fn login_properties(cluster: &Cluster) -> Vec<String> {
    let client = cluster.client();
    let is_login = |name: &str| {
        ["security.", "ssl.", "sasl."]
            .iter()
            .any(|prefix| name.starts_with(prefix))
    };
    // The map's own values have their secrets redacted.
    let names = client
        .config_map()
        .into_keys()
        .filter(|name| is_login(name));
    names
        .filter_map(|name| Some(format!("{name}={}", client.get(name)?)))
        .collect()
}

fn contender_command(program: &Path) -> Command {
    let mut command = Command::new(program);
    command.arg("contend");
    command
}
