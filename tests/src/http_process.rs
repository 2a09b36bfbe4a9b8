//! A `keyway` process that serves HTTP, with helpers to read the statistics that `group serve` and `group inspect`
//! report.

use std::fs;
use std::path::Path;

use serde_json::Value;

use crate::command::{Running, keyway, run_json};
use crate::world::{WAIT_TIMEOUT, World};
use crate::{count, wait};

/// A running command with `--http`. It is killed when dropped.
#[derive(Debug)]
pub struct HttpProcess {
    /// The process.
    pub process: Running,
    /// The address that it listens on.
    pub address: String,
    log: tempfile::NamedTempFile,
}

impl HttpProcess {
    /// Starts `keyway group serve` with these further options.
    pub fn start(brokers: &str, more: &[&str]) -> Self {
        let serve = ["group", "serve", "--brokers", brokers, "--every", "200ms"];
        Self::command(&[&serve, more].concat())
    }

    /// Starts a command on a free port of loopback.
    pub fn command(arguments: &[&str]) -> Self {
        Self::program(keyway(), arguments)
    }

    /// Starts another build of the command like [`command`](Self::command).
    pub fn program(program: &Path, arguments: &[&str]) -> Self {
        let log = tempfile::NamedTempFile::new().expect("a temporary file");
        let process = Running::program_logged(
            program,
            &[arguments, &["--http", "127.0.0.1:0"]].concat(),
            log.reopen().expect("the path exists"),
        );
        let address = wait::until("the address in the log", WAIT_TIMEOUT, || {
            let text = fs::read_to_string(log.path()).ok()?;
            // A handler's URL is logged too, with its path redacted.
            let mut urls = text
                .split("http://")
                .skip(1)
                .filter_map(|url| url.split_once('/'));
            Some(urls.find(|(_, path)| !path.starts_with('*'))?.0.to_owned())
        });
        Self {
            process,
            address,
            log,
        }
    }

    /// Returns what the process has logged so far.
    pub fn log(&self) -> String {
        fs::read_to_string(self.log.path()).expect("the log")
    }

    /// Returns the response body of a `GET`.
    pub fn get(&self, path: &str) -> String {
        let request = minreq::get(self.url() + path).with_timeout(WAIT_TIMEOUT.as_secs());
        let response = request.send().expect("the server responds");
        response.as_str().expect("text").to_owned()
    }

    /// Returns the URL of the status page.
    pub fn url(&self) -> String {
        format!("http://{}", self.address)
    }

    /// Returns the response of `/status`.
    pub fn status(&self) -> Value {
        serde_json::from_str(&self.get("/status")).expect("JSON")
    }

    /// Waits for a response of `/status` that meets the condition, and returns it.
    #[track_caller]
    pub fn until_status(&self, what: &str, is_met: impl Fn(&Value) -> bool) -> Value {
        let found = wait::try_until(WAIT_TIMEOUT, || Some(self.status()).filter(&is_met));
        found.unwrap_or_else(|| panic!("timed out waiting for {what}: {}", self.status()))
    }

    /// Returns the sum of a group's series of `keyway_group_<name>`; `None` if it has none.
    pub fn sum(&self, name: &str, group: &str) -> Option<u64> {
        let (metrics, start) = (
            self.get("/metrics"),
            format!("keyway_group_{name}{{group=\"{group}\""),
        );
        let series = metrics.lines().filter(|line| line.starts_with(&start));
        let values = series.filter_map(|line| line.rsplit(' ').next()?.parse::<u64>().ok());
        values.reduce(|sum, value| sum + value)
    }

    /// Waits until the metrics report this many remaining offsets for the world's group. Asserts that `/status` and
    /// `group inspect` agree.
    pub fn until_remaining(&self, world: &World<'_>, left: usize) {
        wait::until(&format!("{left} remaining offsets"), WAIT_TIMEOUT, || {
            count::exactly(self.sum("remaining_offsets", &world.group), left).then_some(())
        });
        assert_eq!(self.status()["groups"][0]["totals"]["remaining"], left);
        let shown = run_json(&[
            "group",
            "inspect",
            "-b",
            world.cluster.bootstrap(),
            "--group",
            &world.group,
        ]);
        assert_eq!(shown.json["remaining"], left, "{shown:?}");
    }
}
