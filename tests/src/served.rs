//! A `keyway` process that serves HTTP, and the figures that `group serve` and `group inspect` tell.

use std::fs;

use serde_json::Value;

use crate::command::{Running, answer};
use crate::wait;
use crate::world::{PATIENCE, World};

/// A running command with `--http`. It is killed when dropped.
#[derive(Debug)]
pub struct Served {
    /// The process.
    pub process: Running,
    /// The address that it listens on.
    pub address: String,
}

impl Served {
    /// Starts `keyway group serve` with these further options.
    pub fn start(brokers: &str, more: &[&str]) -> Self {
        let serve = ["group", "serve", "--brokers", brokers, "--every", "200ms"];
        Self::command(&[&serve, more].concat())
    }

    /// Starts a command on a free port of loopback.
    pub fn command(arguments: &[&str]) -> Self {
        let log = tempfile::NamedTempFile::new().expect("a temporary file");
        let process = Running::logged(
            &[arguments, &["--http", "127.0.0.1:0"]].concat(),
            log.reopen().expect("it is there"),
        );
        let address = wait::until("the address in the log", PATIENCE, || {
            let said = fs::read_to_string(log.path()).ok()?;
            Some(said.split_once("http://")?.1.split_once('/')?.0.to_owned())
        });
        Self { process, address }
    }

    /// Returns the body of the answer to a `GET`.
    pub fn get(&self, path: &str) -> String {
        let request = minreq::get(self.url() + path).with_timeout(PATIENCE.as_secs());
        let answer = request.send().expect("it answers");
        answer.as_str().expect("text").to_owned()
    }

    /// Returns the address of the page.
    pub fn url(&self) -> String {
        format!("http://{}", self.address)
    }

    /// Returns the answer of `/status`.
    pub fn status(&self) -> Value {
        serde_json::from_str(&self.get("/status")).expect("JSON")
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

    /// Waits until the metrics say that so much is left for the world's group. Asserts that `/status` and `group inspect` agree.
    pub fn until_left(&self, world: &World<'_>, left: usize) {
        wait::until(&format!("{left} left"), PATIENCE, || {
            (self.sum("remaining_offsets", &world.group) == Some(left as u64)).then_some(())
        });
        assert_eq!(self.status()["groups"][0]["totals"]["remaining"], left);
        let shown = answer(&[
            "group",
            "inspect",
            "-b",
            world.cluster.bootstrap(),
            &world.group,
        ]);
        assert_eq!(shown.json["remaining"], left, "{shown:?}");
    }
}
