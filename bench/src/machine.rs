//! Describes the machine and the versions of a measurement.

use std::fs;
use std::path::Path;
use std::process::Command;

use keyway_tests::cluster::{Backend, Cluster, KAFKA_VERSION};
use keyway_tests::java;

/// Returns one line each for the machine, its load and the software versions.
pub fn describe(cluster: &Cluster) -> Vec<String> {
    let (_, librdkafka) = rdkafka::util::get_rdkafka_version();
    let broker = match cluster.backend() {
        Backend::Named => "a cluster named by `KEYWAY_BROKERS`".to_owned(),
        Backend::Docker => format!("Apache Kafka {KAFKA_VERSION} in a container on this machine"),
        Backend::Process => format!("Apache Kafka {KAFKA_VERSION} as a process on this machine"),
    };
    vec![
        format!("{}, {} cores", cpu_model(), core_count()),
        format!(
            "{} on {}",
            first_line_of("uname", &["-sr"]),
            std::env::consts::ARCH
        ),
        format!("load average at the start: {}", load_average()),
        format!("broker: {broker}"),
        format!(
            "Keyway {} at {}",
            env!("CARGO_PKG_VERSION"),
            source_version()
        ),
        format!(
            "librdkafka {librdkafka}, {}",
            first_line_of("rustc", &["--version"])
        ),
        format!(
            "Java's Parallel Consumer {}, {}",
            parallel_consumer_version(),
            jvm_version()
        ),
    ]
}

fn core_count() -> usize {
    std::thread::available_parallelism().map_or(1, usize::from)
}

fn cpu_model() -> String {
    let known = fs::read_to_string("/proc/cpuinfo").unwrap_or_default();
    let model = known.lines().find_map(|line| {
        let (name, value) = line.split_once(':')?;
        (name.trim() == "model name").then(|| value.trim().to_owned())
    });
    model.unwrap_or_else(|| "unknown processor".to_owned())
}

/// Returns the one-minute load average, which shows whether the machine was doing other work.
fn load_average() -> String {
    let loads = fs::read_to_string("/proc/loadavg").unwrap_or_default();
    loads
        .split(' ')
        .next()
        .map_or("unknown".to_owned(), str::to_owned)
}

/// Returns the checked-out commit.
pub(crate) fn git_commit() -> String {
    let here = env!("CARGO_MANIFEST_DIR");
    first_line_of("git", &["-C", here, "rev-parse", "--short", "HEAD"])
}

fn source_version() -> String {
    let (here, git_commit) = (env!("CARGO_MANIFEST_DIR"), git_commit());
    match first_line_of("git", &["-C", here, "status", "--porcelain", "-uno"]).as_str() {
        "" => git_commit,
        _ => format!("{git_commit}, with uncommitted changes"),
    }
}

fn jvm_version() -> String {
    let output = Command::new(java::program("java")).arg("-version").output();
    let text = output.map(|output| String::from_utf8_lossy(&output.stderr).into_owned());
    let first = text
        .ok()
        .and_then(|text| text.lines().next().map(str::to_owned));
    first.unwrap_or_else(|| "no JVM".to_owned())
}

/// Returns the version of the Parallel Consumer, read from Maven's `pom.xml`.
fn parallel_consumer_version() -> String {
    let project = java::INTEROP.directory().join(Path::new("pom.xml"));
    let project = fs::read_to_string(project).unwrap_or_default();
    let version = project
        .split_once("parallel-consumer-core")
        .and_then(|(_, rest)| rest.split_once("<version>")?.1.split_once('<'));
    version.map_or_else(String::new, |(version, _)| version.to_owned())
}

/// Returns the first line that a program prints, or an empty string if it can't be run.
fn first_line_of(program: &str, arguments: &[&str]) -> String {
    let output = Command::new(program).args(arguments).output();
    let text = output.map(|output| String::from_utf8_lossy(&output.stdout).into_owned());
    let text = text.unwrap_or_default();
    text.lines().next().unwrap_or_default().to_owned()
}
