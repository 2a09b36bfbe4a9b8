//! Nodes as plain processes, from the broker's jars on Maven Central.
//!
//! ```text
//!   test process --pipe: start|kill|pause|resume--> supervisor (sh) --child--> java kafka.Kafka
//! ```
//! The supervisor is the broker's parent, so it never signals another process by mistake. The pipe closes when the test
//! process exits or drops the cluster. The supervisor then kills the broker and removes its directory.

use std::collections::BTreeMap;
use std::fs;
use std::io::{BufRead as _, BufReader, Write as _};
use std::os::unix::process::CommandExt as _;
use std::path::{Path, PathBuf};
use std::process::{Child, ChildStdin, ChildStdout, Command, Stdio};
use std::sync::Mutex;
use std::thread;

use super::settings::{self, CLIENT_LISTENER, CONTROLLER_LISTENER, INTER_BROKER_LISTENER};
use super::{Config, LOG_FILES, Nodes, backend, ports, tail, unique};
use crate::java;
use crate::proxy::links::Links;

/// The cluster's id, which formatting the storage requires. Nothing else uses it.
const CLUSTER_ID: &str = "5L6g3nShT-eMCtK--X86sw";
const JVM_OPTIONS: [&str; 4] = [
    "-Xmx512m",
    "-XX:+UseSerialGC",
    "-XX:TieredStopAtLevel=1",
    "-Xshare:auto",
];

const ZOOKEEPER_PROPERTY: &str = "zookeeper.connect";
const PROPERTIES_FILE: &str = "server.properties";

const SUPERVISOR_SCRIPT: &str = r#"
directory=$1; shift
broker=
while read -r order; do
    case $order in
        start) "$@" </dev/null >>"$directory/log" 2>&1 & broker=$! ;;
        kill) kill -KILL $broker; wait $broker; broker= ;;
        pause) kill -STOP $broker ;;
        resume) kill -CONT $broker ;;
    esac
    echo "$order"
done 2>/dev/null
[ -z "$broker" ] || { kill -KILL $broker; wait $broker; } 2>/dev/null
rm -rf "$directory"
"#;

pub(super) struct Processes {
    nodes: Vec<Node>,
    /// Dropped after the brokers.
    _zookeeper: Option<Node>,
}

impl Processes {
    pub(super) fn start(config: &Config<'_>) -> (String, Box<dyn Nodes>) {
        let (broker_ports, controller_ports) =
            (ports::free(config.nodes), ports::free(config.nodes));
        Self::start_on(config, &broker_ports, &controller_ports, |port| port)
    }

    /// Starts nodes that reach each other only through the returned proxy.
    pub(super) fn start_with_links(config: &Config<'_>) -> (String, Box<dyn Nodes>, Links) {
        let (broker_ports, controller_ports) =
            (ports::free(config.nodes), ports::free(config.nodes));
        let links = Links::start(&broker_ports, &controller_ports);
        let advertised = |port| links.advertised_port(port);
        let (bootstrap, nodes) =
            Self::start_on(config, &broker_ports, &controller_ports, advertised);
        (bootstrap, nodes, links)
    }

    /// `advertised` returns the port at which the other nodes reach a broker port or a controller port.
    fn start_on(
        config: &Config<'_>,
        broker_ports: &[u16],
        controller_ports: &[u16],
        advertised: impl Fn(u16) -> u16 + Sync,
    ) -> (String, Box<dyn Nodes>) {
        let version = backend::other_version();
        let jars = version
            .as_deref()
            .map_or_else(|| java::built(&java::BROKER), java::built_broker);
        // Before 3.0, a cluster without ZooKeeper has no transactions.
        let needs_zookeeper = version.is_some_and(|version| version.starts_with("2."));
        let (zookeeper_port, zookeeper) = needs_zookeeper.then(|| Node::zookeeper(&jars)).unzip();
        let client_ports = ports::free(config.nodes);
        let voters = settings::voters(
            controller_ports
                .iter()
                .map(|port| format!("127.0.0.1:{}", advertised(*port))),
        );
        let properties = |node: usize| {
            let mut properties = settings::common(config);
            let [client, broker, controller] =
                [&client_ports, broker_ports, controller_ports].map(|ports| ports[node - 1]);
            let addresses = |broker: u16| {
                format!(
                    "{CLIENT_LISTENER}://127.0.0.1:{client},{INTER_BROKER_LISTENER}://127.0.0.1:{broker}"
                )
            };
            let with_controller = |addresses: String, port: u16| {
                format!("{addresses},{CONTROLLER_LISTENER}://127.0.0.1:{port}")
            };
            let own = match zookeeper_port {
                Some(port) => {
                    properties.remove("process.roles");
                    properties.remove("controller.listener.names");
                    [
                        ("broker.id", node.to_string()),
                        (ZOOKEEPER_PROPERTY, format!("127.0.0.1:{port}")),
                        ("listeners", addresses(broker)),
                    ]
                }
                None => [
                    ("node.id", node.to_string()),
                    ("controller.quorum.voters", voters.clone()),
                    ("listeners", with_controller(addresses(broker), controller)),
                ],
            };
            let mut advertised_addresses = addresses(advertised(broker));
            // Kafka before 3.9 rejects a controller's address here.
            if advertised(controller) != controller {
                advertised_addresses =
                    with_controller(advertised_addresses, advertised(controller));
            }
            properties.insert("advertised.listeners".to_owned(), advertised_addresses);
            properties.extend(own.map(|(name, value)| (name.to_owned(), value)));
            properties
        };
        let nodes = thread::scope(|scope| {
            let (jars, properties) = (&jars, &properties);
            let start = |node| scope.spawn(move || Node::broker(jars, properties(node)));
            let starting: Vec<_> = (1..=config.nodes).map(start).collect();
            starting
                .into_iter()
                .map(|node| node.join().expect("the node starts; see the panic above"))
                .collect()
        });
        let bootstrap: Vec<String> = client_ports
            .iter()
            .map(|port| format!("127.0.0.1:{port}"))
            .collect();
        (
            bootstrap.join(","),
            Box::new(Processes {
                nodes,
                _zookeeper: zookeeper,
            }),
        )
    }
}

impl Nodes for Processes {
    fn kill(&self, node: usize) {
        self.nodes[node - 1].send_command("kill");
    }

    fn kill_with_log(&self, node: usize, topic: &str, partition: i32) {
        self.kill(node);
        self.nodes[node - 1].remove_log(topic, partition);
    }

    fn start(&self, node: usize) {
        self.nodes[node - 1].send_command("start");
    }

    fn pause(&self, node: usize) {
        self.nodes[node - 1].send_command("pause");
    }

    fn resume(&self, node: usize) {
        self.nodes[node - 1].send_command("resume");
    }

    fn log(&self, node: usize) -> String {
        self.nodes[node - 1].log()
    }
}

/// One server and its supervisor.
struct Node {
    directory: PathBuf,
    supervisor: Child,
    /// The pipes to and from the supervisor; `None` once the node is dropped.
    pipes: Mutex<Option<(ChildStdin, BufReader<ChildStdout>)>>,
}

impl Node {
    fn broker(jars: &Path, properties: BTreeMap<String, String>) -> Node {
        let uses_zookeeper = properties.contains_key(ZOOKEEPER_PROPERTY);
        let node = Node::supervise(jars, "kafka.Kafka", "log.dirs", properties);
        if !uses_zookeeper {
            node.format_storage(jars);
        }
        node.send_command("start");
        node
    }

    /// Starts a ZooKeeper server, and returns it after its port.
    fn zookeeper(jars: &Path) -> (u16, Node) {
        let port = ports::free(1)[0];
        let properties = [
            ("clientPort", port.to_string()),
            ("clientPortAddress", "127.0.0.1".to_owned()),
            ("admin.enableServer", "false".to_owned()),
        ];
        let properties = properties.map(|(name, value)| (name.to_owned(), value));
        let class = "org.apache.zookeeper.server.ZooKeeperServerMain";
        let node = Node::supervise(jars, class, "dataDir", properties.into());
        node.send_command("start");
        (port, node)
    }

    /// Writes a server's properties and starts its supervisor. `data_property` names its storage directory.
    fn supervise(
        jars: &Path,
        class: &str,
        data_property: &str,
        mut properties: BTreeMap<String, String>,
    ) -> Node {
        let directory = std::env::temp_dir().join(unique("keyway-kafka"));
        fs::create_dir_all(&directory).expect("the directory for temporary files can be written");
        properties.insert(
            data_property.to_owned(),
            directory.join("data").display().to_string(),
        );
        let lines: Vec<String> = properties
            .iter()
            .map(|(name, value)| format!("{name}={value}\n"))
            .collect();
        let server = directory.join(PROPERTIES_FILE);
        fs::write(&server, lines.concat()).expect("the node's directory is writable");

        // Start the supervisor first, so that the directory is always removed.
        let mut shell = Command::new("sh");
        shell
            .args(["-c", SUPERVISOR_SCRIPT, "supervisor"])
            .arg(&directory);
        let broker = kafka_command(jars, class, &[server.as_os_str()]);
        shell.arg(broker.get_program()).args(broker.get_args());
        shell
            .process_group(0)
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .stderr(Stdio::null());
        let mut supervisor = shell.spawn().expect("sh is installed");
        let pipes = supervisor
            .stdin
            .take()
            .zip(supervisor.stdout.take().map(BufReader::new));
        Node {
            directory,
            supervisor,
            pipes: Mutex::new(pipes),
        }
    }

    fn format_storage(&self, jars: &Path) {
        let server = self.directory.join(PROPERTIES_FILE);
        let arguments = [
            "format".as_ref(),
            "-t".as_ref(),
            CLUSTER_ID.as_ref(),
            "-c".as_ref(),
            server.as_os_str(),
        ];
        let format = kafka_command(jars, "kafka.tools.StorageTool", &arguments)
            .stdin(Stdio::null())
            .output();
        let format = format.expect("java is installed");
        let text = [format.stdout, format.stderr].concat();
        assert!(
            format.status.success(),
            "formatting the broker's storage failed:\n{}",
            String::from_utf8_lossy(&text)
        );
    }

    /// Sends the supervisor a command and waits until it is executed.
    fn send_command(&self, command: &str) {
        let mut pipes = self.pipes.lock().expect("not poisoned");
        let (to, from) = pipes.as_mut().expect("the pipes are open until the drop");
        writeln!(to, "{command}").expect("the supervisor is running");
        let mut response = String::new();
        from.read_line(&mut response)
            .expect("the supervisor acknowledges each command");
        assert_eq!(
            response.trim(),
            command,
            "the supervisor exited\n{}",
            self.log()
        );
    }

    fn remove_log(&self, topic: &str, partition: i32) {
        let log = self
            .directory
            .join("data")
            .join(format!("{topic}-{partition}"));
        let remove = format!("rm {}", LOG_FILES.join(" "));
        let removed = Command::new("sh")
            .args(["-c", &remove])
            .current_dir(&log)
            .status();
        assert!(
            removed.is_ok_and(|status| status.success()),
            "{}",
            log.display()
        );
    }

    fn log(&self) -> String {
        tail(&fs::read_to_string(self.directory.join("log")).unwrap_or_default())
    }
}

impl Drop for Node {
    fn drop(&mut self) {
        if let Ok(mut pipes) = self.pipes.lock() {
            pipes.take();
        }
        // The supervisor exits once the pipe is closed. Nothing can be done about an error here.
        let _ = self.supervisor.wait();
    }
}

/// Returns the command that runs a main class of the broker's jars.
fn kafka_command(built: &Path, class: &str, arguments: &[&std::ffi::OsStr]) -> Command {
    let mut command = Command::new(java::program("java"));
    command
        .args(JVM_OPTIONS)
        .arg(format!(
            "-Dlog4j2.configurationFile={}",
            java::BROKER.directory().join("log4j2.xml").display()
        ))
        .arg("-cp")
        .arg(built.join("libs").join("*"))
        .arg(class)
        .args(arguments);
    command
}
