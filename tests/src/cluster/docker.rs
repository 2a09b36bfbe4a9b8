//! Nodes as containers, started through testcontainers. Faults are injected with the `docker` command.
//!
//! Each node has a host port that is chosen before it starts, and bound to loopback only. So its advertised address
//! stays valid across a restart, unlike a port that Docker picks. Three nodes find each other by name on a dedicated
//! network.

use std::process::{Command, Output, Stdio};
use std::thread;

use testcontainers::bollard::models::HostConfig;
use testcontainers::core::{ContainerPort, WaitFor};
use testcontainers::runners::SyncRunner as _;
use testcontainers::{Container, ContainerRequest, GenericImage, ImageExt as _};

use super::settings::{self, CLIENT_LISTENER, CONTROLLER_LISTENER, INTER_BROKER_LISTENER};
use super::{
    Config, KAFKA_VERSION, LOG_FILES, Nodes, STARTUP_TIMEOUT, WAIT_TIMEOUT, cleanup, ports, tail,
    unique,
};
use crate::wait;

/// The log line that shows that a node is ready.
const READY_LOG_LINE: &str = "Kafka Server started";

/// The ports inside a container: for clients, for the other nodes, and for the controllers.
const CLIENT_PORT: u16 = 9092;
const BROKER_PORT: u16 = 9093;
const CONTROLLER_PORT: u16 = 9094;

/// The storage directory of the image.
const DATA_DIR: &str = "/var/lib/kafka/data";

pub(super) struct Containers {
    names: Vec<String>,
    containers: Vec<Container<GenericImage>>,
}

impl Containers {
    /// Starts all nodes in parallel, since a three-node cluster needs a quorum of two to come up.
    pub(super) fn start(config: &Config<'_>) -> (String, Box<dyn Nodes>) {
        let names: Vec<String> = (1..=config.nodes)
            .map(|node| unique(&format!("keyway-kafka{node}")))
            .collect();
        let host_ports = ports::free(config.nodes);
        let network = (config.nodes > 1).then(|| unique("keyway-kafka"));
        if let Some(network) = &network {
            cleanup::network(network);
        }
        // Threads of their own, since testcontainers blocks on a runtime, and the caller may be in one.
        let containers = thread::scope(|scope| {
            let (names, network) = (&names, network.as_deref());
            let start = |(node, &port): (usize, &u16)| {
                scope.spawn(move || {
                    let name = &names[node - 1];
                    cleanup::container(name);
                    let started = container_request(config, names, node, port, network).start();
                    started.unwrap_or_else(|error| {
                        panic!("broker {name} failed to start: {error}\n{}", logs(name))
                    })
                })
            };
            let starting: Vec<_> = (1..).zip(&host_ports).map(start).collect();
            let started = starting.into_iter().map(|node| node.join());
            started
                .map(|node| node.expect("the node starts; see the panic above"))
                .collect()
        });
        let bootstrap: Vec<String> = host_ports
            .iter()
            .map(|port| format!("127.0.0.1:{port}"))
            .collect();
        (
            bootstrap.join(","),
            Box::new(Containers { names, containers }),
        )
    }

    fn run_on_node(&self, action: &str, node: usize) {
        docker(&[action, &self.names[node - 1]]);
    }
}

impl Drop for Containers {
    fn drop(&mut self) {
        let containers = std::mem::take(&mut self.containers);
        // Anything left over is removed when this process exits.
        let _ = thread::spawn(move || drop(containers)).join();
    }
}

impl Nodes for Containers {
    fn kill(&self, node: usize) {
        self.run_on_node("kill", node);
    }

    fn kill_with_log(&self, node: usize, topic: &str, partition: i32) {
        // `docker exec` needs a running container, so delete first. The broker keeps its open files until the kill.
        let log = format!("{DATA_DIR}/{topic}-{partition}");
        let remove = format!("cd {log} && rm {}", LOG_FILES.join(" "));
        docker(&["exec", &self.names[node - 1], "sh", "-c", &remove]);
        self.kill(node);
    }

    fn start(&self, node: usize) {
        self.run_on_node("start", node);
    }

    fn pause(&self, node: usize) {
        // The kernel's freezer gives up ("unable to freeze") while a thread of the node is inside a long system call.
        let mut last = String::new();
        wait::try_until(WAIT_TIMEOUT, || {
            try_docker(&["pause", &self.names[node - 1]])
                .map_err(|error| last = error)
                .ok()
        })
        .unwrap_or_else(|| panic!("docker pause: {last}"));
    }

    fn resume(&self, node: usize) {
        self.run_on_node("unpause", node);
    }

    fn log(&self, node: usize) -> String {
        logs(&self.names[node - 1])
    }
}

/// Returns the definition of a node's container.
fn container_request(
    config: &Config<'_>,
    names: &[String],
    node: usize,
    host_port: u16,
    network: Option<&str>,
) -> ContainerRequest<GenericImage> {
    // A single node has no network in which to resolve its name.
    let host = |name: &String| match network {
        Some(_) => name.clone(),
        None => "localhost".to_owned(),
    };
    let own_host = host(&names[node - 1]);
    let mut properties = settings::common(config);
    let own = [
        ("node.id", node.to_string()),
        ("log.dirs", DATA_DIR.to_owned()),
        (
            "controller.quorum.voters",
            settings::voters(
                names
                    .iter()
                    .map(|n| format!("{}:{CONTROLLER_PORT}", host(n))),
            ),
        ),
        (
            "listeners",
            format!(
                "{CLIENT_LISTENER}://0.0.0.0:{CLIENT_PORT},{INTER_BROKER_LISTENER}://0.0.0.0:{BROKER_PORT},\
                 {CONTROLLER_LISTENER}://0.0.0.0:{CONTROLLER_PORT}"
            ),
        ),
        (
            "advertised.listeners",
            format!(
                "{CLIENT_LISTENER}://127.0.0.1:{host_port},{INTER_BROKER_LISTENER}://{own_host}:{BROKER_PORT}"
            ),
        ),
    ];
    properties.extend(own.map(|(name, value)| (name.to_owned(), value)));

    let mut request = GenericImage::new("apache/kafka", KAFKA_VERSION)
        .with_wait_for(WaitFor::message_on_stdout(READY_LOG_LINE))
        .with_startup_timeout(STARTUP_TIMEOUT)
        .with_container_name(&names[node - 1])
        .with_mapped_port(host_port, ContainerPort::Tcp(CLIENT_PORT))
        .with_host_config_modifier(bind_to_loopback)
        .with_env_var("KAFKA_HEAP_OPTS", JVM_OPTIONS);
    for (name, value) in properties {
        request = request.with_env_var(property_to_env_var(&name), value);
    }
    match network {
        Some(network) => request.with_network(network),
        None => request,
    }
}

pub(crate) fn bind_to_loopback(host: &mut HostConfig) {
    let ports = host
        .port_bindings
        .iter_mut()
        .flat_map(|ports| ports.values_mut());
    for binding in ports.flatten().flatten() {
        binding.host_ip = Some("127.0.0.1".to_owned());
    }
}

/// The options for a small JVM that starts quickly.
const JVM_OPTIONS: &str = "-Xmx512m -XX:+UseSerialGC -XX:TieredStopAtLevel=1 -XX:+UnlockDiagnosticVMOptions -XX:-BytecodeVerificationRemote";

/// Returns the environment variable through which the Kafka image sets a broker property.
fn property_to_env_var(property: &str) -> String {
    let escaped = property
        .replace('_', "__")
        .replace('-', "___")
        .replace('.', "_");
    format!("KAFKA_{}", escaped.to_uppercase())
}

fn logs(name: &str) -> String {
    try_docker(&["logs", "--tail", "1000", name])
        .map(|output| tail(&String::from_utf8_lossy(&output.stdout)))
        .unwrap_or_default()
}

/// Runs a command that has to succeed.
fn docker(arguments: &[impl AsRef<str>]) {
    let action = arguments[0].as_ref();
    try_docker(arguments).unwrap_or_else(|error| panic!("docker {action}: {error}"));
}

fn try_docker(arguments: &[impl AsRef<str>]) -> Result<Output, String> {
    let output = Command::new("docker")
        .args(arguments.iter().map(AsRef::as_ref))
        .stdin(Stdio::null())
        .output()
        .expect("docker is installed");
    if !output.status.success() {
        return Err(String::from_utf8_lossy(&output.stderr).into_owned());
    }
    Ok(output)
}
