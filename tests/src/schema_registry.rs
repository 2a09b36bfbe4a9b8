//! A real schema registry on loopback: Apicurio, through its Confluent-compatible API.

use std::fs;
use std::io::Write as _;
use std::os::unix::process::CommandExt as _;
use std::process::{Child, Command, Stdio};
use std::sync::{Mutex, OnceLock, PoisonError};
use std::time::Duration;

use serde_json::{Value, json};
use tempfile::NamedTempFile;

use crate::{java, wait};

/// The JVM starts within 15 s on an idle machine.
const START_TIMEOUT: Duration = Duration::from_secs(300);

/// Passes each line of stdin to the JVM as a signal, and kills it when stdin closes, even if the test is killed.
const SUPERVISOR: &str = r#"
"$@" </dev/null & registry=$!
while read -r signal; do kill -s "$signal" $registry; done
kill -s KILL $registry; wait
"#;

/// A running registry. It exits when dropped.
#[derive(Debug)]
pub struct SchemaRegistry {
    supervisor: Child,
    /// The base URL of the Confluent-compatible API.
    pub url: String,
}

impl SchemaRegistry {
    /// Returns the registry that the tests of this process share. Use unique subjects, add them only through
    /// [`Self::register`], and don't pause it.
    pub fn shared() -> &'static Self {
        static SHARED: OnceLock<SchemaRegistry> = OnceLock::new();
        SHARED.get_or_init(Self::start)
    }

    /// Starts an empty registry, and waits until it responds.
    pub fn start() -> Self {
        let jar =
            java::built(&java::REGISTRY).join("libs/apicurio-registry-app-2.3.1.Final-runner.jar");
        let log = NamedTempFile::new().expect("a temporary file");
        let output = log.reopen().expect("the path exists");
        let supervisor = Command::new("sh")
            .args(["-c", SUPERVISOR, "supervisor"])
            .arg(java::program("java"))
            .args([
                "-Xmx384m",
                "-XX:+UseSerialGC",
                "-XX:TieredStopAtLevel=1",
                "-Dquarkus.http.host=127.0.0.1",
                "-Dquarkus.http.port=0",
                "-jar",
            ])
            .arg(jar)
            .process_group(0)
            .stdin(Stdio::piped())
            .stderr(output.try_clone().expect("a file descriptor"))
            .stdout(output)
            .spawn()
            .expect("sh is installed");
        let text = || fs::read_to_string(log.path()).unwrap_or_default();
        let url = wait::try_until(START_TIMEOUT, || {
            let text = text();
            let (address, _) = text.split_once("Listening on: ")?.1.split_once('\n')?;
            let url = format!("{}/apis/ccompat/v6", address.trim());
            let response = minreq::get(format!("{url}/subjects"))
                .with_timeout(30)
                .send()
                .ok()?;
            (response.status_code == 200).then_some(url)
        });
        Self {
            supervisor,
            url: url.unwrap_or_else(|| panic!("the registry did not start:\n{}", text())),
        }
    }

    /// Registers an Avro schema as the subject's next version, and returns its id.
    ///
    /// # Errors
    /// The HTTP status, if the registry rejects the schema.
    pub fn register(
        &self,
        subject: &str,
        schema: &Value,
        references: &[Value],
    ) -> Result<u32, u16> {
        // Apicurio's in-memory storage responds 500 to concurrent registrations.
        static WRITER: Mutex<()> = Mutex::new(());
        let _writer = WRITER.lock().unwrap_or_else(PoisonError::into_inner);
        let body = json!({"schema": schema.to_string(), "references": references});
        let response = minreq::post(format!("{}/subjects/{subject}/versions", self.url))
            .with_header("content-type", "application/json")
            .with_body(body.to_string())
            .with_timeout(START_TIMEOUT.as_secs())
            .send()
            .expect("a response");
        let body: Value = serde_json::from_slice(response.as_bytes()).expect("JSON");
        let id = body["id"].as_u64().and_then(|id| id.try_into().ok());
        id.ok_or(response.status_code)
    }

    /// Freezes the registry, so that requests get no response, or lets it continue.
    pub fn set_paused(&self, is_paused: bool) {
        let mut stdin = self.supervisor.stdin.as_ref().expect("a pipe");
        writeln!(stdin, "{}", if is_paused { "STOP" } else { "CONT" })
            .expect("the supervisor is running");
    }
}

impl Drop for SchemaRegistry {
    fn drop(&mut self) {
        // `wait` closes the supervisor's stdin first.
        let _ = self.supervisor.wait();
    }
}
