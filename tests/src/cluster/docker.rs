//! Nodes as containers, started with the `docker` command.
//!
//! Each node has a host port that is chosen before it starts, and bound to loopback only. So its advertised address
//! stays valid when it restarts, which a port that the engine picks does not. Three nodes find each other by name, in a
//! network of their own.

use std::io::{BufRead as _, BufReader};
use std::process::{Command, Output, Stdio};
use std::sync::mpsc;
use std::thread;
use std::time::Duration;

use super::settings::{self, BETWEEN_NODES, CLIENTS, CONTROLLERS};
use super::{Config, KAFKA_VERSION, LOG_FILES, Nodes, PATIENCE, leftovers, ports, tail, unique};
use crate::wait;

/// The bound for a start. The first one may have to pull the image.
const STARTUP: Duration = Duration::from_secs(300);

/// The line of a node's log that tells that it serves.
const STARTED: &str = "Kafka Server started";

/// The ports inside a container: for clients, for the other nodes, and for the controllers.
const CLIENT_PORT: u16 = 9092;
const BROKER_PORT: u16 = 9093;
const CONTROLLER_PORT: u16 = 9094;

/// The storage directory of the image.
const DATA: &str = "/var/lib/kafka/data";

pub(super) struct Containers {
    names: Vec<String>,
    network: Option<String>,
}

impl Containers {
    /// Starts all nodes at once, since a cluster of three is up only when two are.
    pub(super) fn start(config: &Config<'_>) -> (String, Box<dyn Nodes>) {
        let names: Vec<String> = (1..=config.nodes)
            .map(|node| unique(&format!("keyway-kafka{node}")))
            .collect();
        let host_ports = ports::free(config.nodes);
        let network = (config.nodes > 1).then(|| unique("keyway-kafka"));
        if let Some(network) = &network {
            leftovers::network(network);
            docker(&["network", "create", network]);
        }
        thread::scope(|scope| {
            for (node, &port) in (1..).zip(&host_ports) {
                let (names, network) = (&names, network.as_deref());
                scope.spawn(move || {
                    let name = &names[node - 1];
                    leftovers::container(name);
                    docker(&arguments(config, names, node, port, network));
                    if !has_started(name) {
                        panic!("the broker {name} does not start:\n{}", logs(name));
                    }
                });
            }
        });
        let bootstrap: Vec<String> = host_ports
            .iter()
            .map(|port| format!("127.0.0.1:{port}"))
            .collect();
        (bootstrap.join(","), Box::new(Containers { names, network }))
    }

    fn act(&self, action: &str, node: usize) {
        docker(&[action, &self.names[node - 1]]);
    }
}

impl Drop for Containers {
    fn drop(&mut self) {
        let mut remove = vec!["rm", "--force", "--volumes"];
        remove.extend(self.names.iter().map(String::as_str));
        // What is left is removed when this process ends.
        let _ = try_docker(&remove);
        if let Some(network) = &self.network {
            let _ = try_docker(&["network", "rm", network]);
        }
    }
}

impl Nodes for Containers {
    fn kill(&self, node: usize) {
        self.act("kill", node);
    }

    fn kill_with_log(&self, node: usize, topic: &str, partition: i32) {
        // While it runs, since nothing can be done in a container that does not. It keeps what it has open to the end.
        let log = format!("{DATA}/{topic}-{partition}");
        let remove = format!("cd {log} && rm {}", LOG_FILES.join(" "));
        docker(&["exec", &self.names[node - 1], "sh", "-c", &remove]);
        self.kill(node);
    }

    fn start(&self, node: usize) {
        self.act("start", node);
    }

    fn pause(&self, node: usize) {
        // The kernel's freezer gives up ("unable to freeze") while a thread of the node is inside a long system call.
        let mut last = String::new();
        wait::try_until(PATIENCE, || {
            try_docker(&["pause", &self.names[node - 1]])
                .map_err(|error| last = error)
                .ok()
        })
        .unwrap_or_else(|| panic!("docker pause: {last}"));
    }

    fn resume(&self, node: usize) {
        self.act("unpause", node);
    }

    fn log(&self, node: usize) -> String {
        logs(&self.names[node - 1])
    }
}

/// Returns the arguments that start a node.
fn arguments(
    config: &Config<'_>,
    names: &[String],
    node: usize,
    host_port: u16,
    network: Option<&str>,
) -> Vec<String> {
    // Alone, a node has no name that it could resolve.
    let host = |name: &String| match network {
        Some(_) => name.clone(),
        None => "localhost".to_owned(),
    };
    let own_host = host(&names[node - 1]);
    let mut properties = settings::common(config);
    let own = [
        ("node.id", node.to_string()),
        ("log.dirs", DATA.to_owned()),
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
                "{CLIENTS}://0.0.0.0:{CLIENT_PORT},{BETWEEN_NODES}://0.0.0.0:{BROKER_PORT},\
                 {CONTROLLERS}://0.0.0.0:{CONTROLLER_PORT}"
            ),
        ),
        (
            "advertised.listeners",
            format!("{CLIENTS}://127.0.0.1:{host_port},{BETWEEN_NODES}://{own_host}:{BROKER_PORT}"),
        ),
    ];
    properties.extend(own.map(|(name, value)| (name.to_owned(), value)));

    let mut arguments = vec![
        "run".to_owned(),
        "--detach".to_owned(),
        format!("--name={}", names[node - 1]),
        format!("--publish=127.0.0.1:{host_port}:{CLIENT_PORT}"),
        format!("--env=KAFKA_HEAP_OPTS={HEAP}"),
    ];
    arguments.extend(network.map(|network| format!("--network={network}")));
    let variables = properties.iter();
    arguments.extend(variables.map(|(name, value)| format!("--env={}={value}", variable(name))));
    arguments.push(format!("apache/kafka:{KAFKA_VERSION}"));
    arguments
}

/// The options for a small JVM that starts quickly.
const HEAP: &str = "-Xmx512m -XX:+UseSerialGC -XX:TieredStopAtLevel=1 -XX:+UnlockDiagnosticVMOptions -XX:-BytecodeVerificationRemote";

/// Returns the image's name for a broker property.
fn variable(property: &str) -> String {
    let escaped = property
        .replace('_', "__")
        .replace('-', "___")
        .replace('.', "_");
    format!("KAFKA_{}", escaped.to_uppercase())
}

/// Waits until a node serves. Returns false if it ends before, or takes too long.
fn has_started(name: &str) -> bool {
    let mut follower = Command::new("docker")
        .args(["logs", "--follow", name])
        .stdin(Stdio::null())
        .stdout(Stdio::piped())
        .stderr(Stdio::null())
        .spawn()
        .expect("docker ran before");
    let log = follower.stdout.take().expect("it is piped");
    let (tell, told) = mpsc::channel();
    let reader = thread::spawn(move || {
        let mut lines = BufReader::new(log).lines().map_while(Result::ok);
        // Nobody listens any more after the bound.
        let _ = tell.send(lines.any(|line| line.contains(STARTED)));
    });
    let has_started = told.recv_timeout(STARTUP).unwrap_or(false);
    // It fails if the follower has ended by itself, with its node.
    let _ = follower.kill();
    follower.wait().expect("it is our child");
    reader.join().expect("it only reads");
    has_started
}

fn logs(name: &str) -> String {
    try_docker(&["logs", "--tail", "40", name])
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
        .expect("docker ran before");
    match output.status.success() {
        true => Ok(output),
        false => Err(String::from_utf8_lossy(&output.stderr).into_owned()),
    }
}
