//! A `keyway run` process that serves HTTP on a free loopback port and logs to a file.

use std::fs;
use std::io::{Read, Write};
use std::net::TcpStream;
use std::process::{Child, Command, Stdio};

use serde_json::Value;
use tempfile::NamedTempFile;

use super::{TIMEOUT, poll_until};
use crate::count;

/// A `keyway run` child process with an HTTP server. It is killed on drop.
pub(crate) struct ServerProcess {
    pub(crate) child: Child,
    pub(crate) address: String,
    log: NamedTempFile,
}

impl ServerProcess {
    /// Starts it with the mock broker, and waits until it is ready.
    pub(crate) fn start(command: &mut Command) -> Self {
        let run = Self::spawn(command.args(["--brokers", "mock"]));
        poll_until("readiness", || {
            (run.send_request("GET /ready", &[], "").0 == 200).then_some(())
        });
        run
    }

    pub(crate) fn spawn(command: &mut Command) -> Self {
        let log = NamedTempFile::new().unwrap();
        command.args(["--http", "0"]).env_remove("RUST_LOG");
        let child = command
            .stdout(Stdio::null())
            .stderr(log.reopen().unwrap())
            .spawn()
            .unwrap();
        let mut run = Self {
            child,
            address: String::new(),
            log,
        };
        let line = run.wait_for_log("the status page is at");
        run.address = line.split('/').nth(2).unwrap().to_owned();
        run
    }

    pub(crate) fn log(&self) -> String {
        fs::read_to_string(self.log.path()).unwrap()
    }

    /// Waits for a log line that contains `words`.
    pub(crate) fn wait_for_log(&self, words: &str) -> String {
        poll_until(words, || {
            self.log()
                .lines()
                .find(|line| line.contains(words))
                .map(str::to_owned)
        })
    }

    pub(crate) fn connect(&self) -> TcpStream {
        let stream = TcpStream::connect(&self.address).unwrap();
        stream.set_read_timeout(Some(TIMEOUT)).unwrap();
        stream
    }

    /// Sends a request such as `GET /`. Returns the status code and the raw response, including headers.
    pub(crate) fn send_request(
        &self,
        request: &str,
        headers: &[&str],
        body: &str,
    ) -> (u16, String) {
        let mut text = format!("{request} HTTP/1.1\r\nContent-Length: {}\r\n", body.len());
        if !headers.iter().any(|header| header.starts_with("Host:")) {
            text += &format!("Host: {}\r\n", self.address);
        }
        text.extend(headers.iter().flat_map(|header| [header, "\r\n"]));
        let (mut stream, mut response) = (self.connect(), String::new());
        // The server may respond and close before it has read the whole request.
        let _ = stream.write_all(format!("{text}\r\n{body}").as_bytes());
        let _ = stream.read_to_string(&mut response);
        (
            response.split(' ').nth(1).expect(request).parse().unwrap(),
            response,
        )
    }

    /// Waits until `/status` has this value at a JSON pointer. Returns that status.
    pub(crate) fn wait_for_status(&self, pointer: &str, value: impl Into<Value>) -> Value {
        let value = value.into();
        poll_until(&format!("{pointer} = {value}"), || {
            let (_, response) = self.send_request("GET /status", &[], "");
            let status: Value = serde_json::from_str(response.split_once("\r\n\r\n")?.1).unwrap();
            let found = status.pointer(pointer)?;
            (count::exactly(found, &value) || *found == value).then_some(status)
        })
    }

    /// Waits for the exit code.
    pub(crate) fn wait_for_exit(&mut self) -> Option<i32> {
        poll_until("process exit", || self.child.try_wait().unwrap()).code()
    }
}

impl Drop for ServerProcess {
    fn drop(&mut self) {
        let _ = self.child.kill().and_then(|()| self.child.wait());
        if std::thread::panicking() {
            eprintln!("{}", self.log());
        }
    }
}
