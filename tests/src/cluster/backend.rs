//! Chooses the backend that runs a cluster, and reports what is missing if none is available.

use std::env;
use std::fmt;
use std::io::Write as _;
use std::process::{Command, Stdio};
use std::sync::Mutex;

use crate::java;

/// The environment variable that names a running cluster: `host:port,host:port`.
pub(super) const BROKERS_ENV_VAR: &str = "KEYWAY_BROKERS";
/// The environment variable that forces a backend: `env`, `docker` or `process`.
const BACKEND_ENV_VAR: &str = "KEYWAY_CLUSTER";

/// The environment variable that names another version of Kafka than [`KAFKA_VERSION`](super::KAFKA_VERSION).
const VERSION_ENV_VAR: &str = "KEYWAY_KAFKA_VERSION";

/// The backends that can provide a cluster.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Backend {
    /// The existing cluster in `KEYWAY_BROKERS`.
    Named,
    /// Containers on a Docker engine.
    Docker,
    /// Plain processes, from the broker's jars on Maven Central.
    Process,
}

impl Backend {
    /// Checks that this backend is available on this machine.
    ///
    /// # Errors
    /// If the backend is not available. The error names what is missing.
    pub fn check_available(self) -> Result<(), String> {
        match self {
            Backend::Named => named_brokers()
                .map(drop)
                .ok_or_else(|| format!("{BROKERS_ENV_VAR} is not set")),
            Backend::Docker => docker_responds(),
            Backend::Process => java::available(),
        }
    }

    pub(super) fn assert_available(self) {
        if let Err(missing) = self.check_available() {
            panic!("the cluster backend {self} is not available: {missing}");
        }
    }
}

impl fmt::Display for Backend {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Backend::Named => "env",
            Backend::Docker => "docker",
            Backend::Process => "process",
        })
    }
}

/// Returns the cluster in `KEYWAY_BROKERS`, unless another backend is forced.
pub(super) fn named_brokers() -> Option<String> {
    let brokers = env::var(BROKERS_ENV_VAR)
        .ok()
        .filter(|brokers| !brokers.is_empty());
    match forced_backend() {
        Some(Backend::Named) => {
            Some(brokers.unwrap_or_else(|| {
                panic!("{BACKEND_ENV_VAR}=env, but {BROKERS_ENV_VAR} is not set")
            }))
        }
        Some(_) => None,
        None => brokers,
    }
}

/// Chooses the backend for a dedicated cluster.
pub(super) fn for_dedicated_cluster() -> Backend {
    match forced_backend() {
        Some(Backend::Named) => {
            panic!("this test needs a dedicated cluster, which {BACKEND_ENV_VAR}=env rules out")
        }
        Some(backend) => backend,
        None => {
            let if_available = |backend: Backend| backend.check_available().map(|()| backend);
            if_available(Backend::Docker).or_else(|no_docker| {
                if_available(Backend::Process).map_err(|no_process| {
                    format!(
                        "no Kafka cluster to test against. Any one of these is enough:\n  \
                     {BROKERS_ENV_VAR}=host:port of a running one: not set, or not enough for this test\n  \
                     a Docker engine: {no_docker}\n  a JDK and Maven: {no_process}"
                    )
                })
            })
        }
        .unwrap_or_else(|nothing| panic!("{nothing}")),
    }
}

/// Returns the version of Kafka to run, if it is not the usual one.
pub(super) fn other_version() -> Option<String> {
    env::var(VERSION_ENV_VAR)
        .ok()
        .filter(|version| !version.is_empty())
}

fn forced_backend() -> Option<Backend> {
    if other_version().is_some() {
        return Some(Backend::Process);
    }
    match env::var(BACKEND_ENV_VAR).ok()?.as_str() {
        "" => None,
        "env" => Some(Backend::Named),
        "docker" => Some(Backend::Docker),
        "process" => Some(Backend::Process),
        other => panic!("{BACKEND_ENV_VAR}={other}: use env, docker or process"),
    }
}

fn docker_responds() -> Result<(), String> {
    let mut version = Command::new("docker");
    version
        .args(["version", "--format", "{{.Server.Version}}"])
        .stdin(Stdio::null());
    match version.output() {
        Ok(output) if output.status.success() => Ok(()),
        Ok(output) => Err(format!(
            "`docker version`: {}",
            String::from_utf8_lossy(&output.stderr).trim()
        )),
        Err(error) => Err(format!("failed to run `docker`: {error}")),
    }
}

/// Prints the chosen backend to stderr, once per process. libtest doesn't capture this text, so it shows without
/// `--nocapture`.
pub(super) fn announce(backend: Backend) {
    static ANNOUNCED: Mutex<Vec<Backend>> = Mutex::new(Vec::new());
    let mut text = ANNOUNCED.lock().expect("not poisoned");
    if !text.contains(&backend) {
        text.push(backend);
        let how = match backend {
            Backend::Named => format!("the cluster in {BROKERS_ENV_VAR}"),
            Backend::Docker => "containers on the Docker engine, through testcontainers".to_owned(),
            Backend::Process => format!(
                "broker processes from the jars of {} on Maven Central",
                other_version().as_deref().unwrap_or(super::KAFKA_VERSION)
            ),
        };
        // A closed stderr is no reason to fail a test.
        let _ = writeln!(
            std::io::stderr(),
            "keyway-tests: Kafka backend `{backend}`: {how}"
        );
    }
}
