//! A contender in a case, from this build or another one. Starts its process and reads its figures.

use std::io::{BufRead as _, BufReader, Write as _};
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::sync::mpsc;
use std::thread;
use std::time::{Duration, Instant};

use keyway_tests::cluster::Cluster;
use keyway_tests::java;
use rdkafka::Message as _;
use rdkafka::consumer::{BaseConsumer, Consumer as _};

use crate::cases::Case;
use crate::contend::{Contender, Measured, STAGE, Task};
use crate::topics::{self, COMPACTED, VALUE};

/// The bound for a run. A longer one has failed.
const PATIENCE: Duration = Duration::from_secs(600);

/// The options of the JVM. The heap has to take what Java's client fetches ahead, and 10,000 threads need small stacks.
const JVM: [&str; 3] = [
    "-Xmx2g",
    "-Xss256k",
    "-Dorg.slf4j.simpleLogger.defaultLogLevel=error",
];

/// A participant in a comparison.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Entrant {
    /// The program to measure.
    pub contender: Contender,
    /// The path of the build to run.
    pub program: PathBuf,
    /// The text after the contender's name on the page, such as ", before".
    pub suffix: &'static str,
    /// The index of the entrant to compare with. The peer has its own.
    pub peer: usize,
}

/// A process that is killed when dropped.
struct Process(Child);

impl Drop for Process {
    fn drop(&mut self) {
        // Fails when it has ended, which is as good.
        let _ = self.0.kill();
        let _ = self.0.wait();
    }
}

impl Entrant {
    /// Returns the name that the page shows.
    pub fn title(&self) -> String {
        format!("{}{}", self.contender.title(), self.suffix)
    }

    /// Reads the topic once in a process of its own. Returns the figures, or the reason why there are none.
    pub fn run(&self, cluster: &Cluster, case: &Case, topic: &str) -> Result<Measured, String> {
        let (task, awaited) = self.prepare(cluster, case, topic);
        let mut process = Process(self.start(&task)?);
        let answer = process.0.stdout.take().expect("it is piped");
        let (tell, answered) = mpsc::channel();
        thread::spawn(move || {
            let mut line = String::new();
            // Whoever waits for it may have lost patience.
            let _ = tell.send(BufReader::new(answer).read_line(&mut line).map(|_| line));
        });
        if let Some(output) = &awaited {
            let has_ended = || !matches!(process.0.try_wait(), Ok(None));
            read_outputs(cluster, output, task.records, has_ended)?;
            let orders = process.0.stdin.as_mut().expect("it is piped");
            writeln!(orders, "arrived").map_err(|error| format!("it ended: {error}"))?;
        }
        let line = answered.recv_timeout(PATIENCE);
        let line = line.map_err(|_| format!("no figures within {PATIENCE:?}"))?;
        let line = line.map_err(|error| error.to_string())?;
        serde_json::from_str(&line).map_err(|error| format!("no figures: {error}: {line:?}"))
    }

    /// Creates the topics of one run. Returns its task, and the topic that gets something for each record, if there is one.
    fn prepare(&self, cluster: &Cluster, case: &Case, topic: &str) -> (Task, Option<String>) {
        let mut task = Task {
            contender: self.contender,
            brokers: cluster.bootstrap().to_owned(),
            group: cluster.unique("contender"),
            topic: topic.to_owned(),
            records: case.load.records(),
            work: case.work,
            at_once: case.at_once,
            output: None,
            changelog: None,
        };
        let output = || Some(topics::empty(cluster, "outputs", &[]));
        let changelog = || Some(topics::empty(cluster, "state", COMPACTED));
        match self.contender {
            Contender::Transactional | Contender::JavaTransactional => task.output = output(),
            Contender::Fold => (task.output, task.changelog) = (output(), changelog()),
            Contender::StateOnly => task.changelog = changelog(),
            Contender::Restore | Contender::Restart => {
                task.changelog = Some(topic.to_owned());
                task.topic = topics::finished(cluster, &format!("{}.{STAGE}", task.group));
                return (task, None);
            }
            _ => {}
        }
        let awaited = task.output.clone().or_else(|| task.changelog.clone());
        (task, awaited)
    }

    fn start(&self, task: &Task) -> Result<Child, String> {
        let mut command = match self.contender.is_java() {
            true => java::interop("Contender", &JVM),
            false => contend(&self.program),
        };
        command
            .args(task.arguments())
            .stdin(Stdio::piped())
            .stdout(Stdio::piped());
        let started = command.spawn();
        started.map_err(|error| format!("{:?}: {error}", command.get_program()))
    }
}

fn contend(program: &Path) -> Command {
    let mut command = Command::new(program);
    command.arg("contend");
    command
}

/// Reads committed outputs until each record has one. Reports a duplicate as a fault of the contender.
fn read_outputs(
    cluster: &Cluster,
    topic: &str,
    records: u64,
    mut has_ended: impl FnMut() -> bool,
) -> Result<(), String> {
    let consumer: BaseConsumer = cluster
        .client()
        .set("group.id", topic)
        .set("enable.auto.commit", "false")
        .set("auto.offset.reset", "earliest")
        .set("isolation.level", "read_committed")
        .create()
        .map_err(|error| error.to_string())?;
    consumer
        .subscribe(&[topic])
        .map_err(|error| error.to_string())?;
    let (begun, mut missing) = (Instant::now(), records);
    let mut is_there = vec![false; records as usize];
    while missing > 0 {
        let Some(output) = consumer.poll(Duration::from_millis(100)) else {
            if begun.elapsed() > PATIENCE || has_ended() {
                return Err(format!("{missing} outputs did not come"));
            }
            continue;
        };
        let output = output.map_err(|error| error.to_string())?;
        // An entry of a changelog ends with the value.
        let value = output.payload().and_then(<[u8]>::last_chunk::<VALUE>);
        let number = value.and_then(|value| value.first_chunk());
        let number = number.map(|number| u64::from_be_bytes(*number) as usize);
        match number.and_then(|number| is_there.get_mut(number)) {
            Some(is_there) if !*is_there => *is_there = true,
            _ => return Err(format!("output {number:?} is there twice, or of no record")),
        }
        missing -= 1;
    }
    Ok(())
}
