//! A run with an HTTP server on a free port of this machine, and with its log in a file.

use std::fs;
use std::io::{Read, Write};
use std::net::TcpStream;
use std::process::{Child, Command, Stdio};

use serde_json::Value;
use tempfile::NamedTempFile;

use super::{PATIENCE, until};

/// The run. It is killed when this is dropped.
pub(crate) struct Served {
    pub(crate) child: Child,
    pub(crate) address: String,
    log: NamedTempFile,
}

impl Served {
    pub(crate) fn start(command: &mut Command) -> Self {
        let log = NamedTempFile::new().unwrap();
        command
            .args(["--brokers", "mock", "--http", "0"])
            .env_remove("RUST_LOG");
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
        let line = run.logged("the status page is at");
        run.address = line.split('/').nth(2).unwrap().to_owned();
        until("readiness", || {
            (run.ask("GET /ready", &[], "").0 == 200).then_some(())
        });
        run
    }

    pub(crate) fn log(&self) -> String {
        fs::read_to_string(self.log.path()).unwrap()
    }

    /// Waits for a line of the log with these words.
    pub(crate) fn logged(&self, words: &str) -> String {
        until(words, || {
            self.log()
                .lines()
                .find(|line| line.contains(words))
                .map(str::to_owned)
        })
    }

    pub(crate) fn connect(&self) -> TcpStream {
        let stream = TcpStream::connect(&self.address).unwrap();
        stream.set_read_timeout(Some(PATIENCE)).unwrap();
        stream
    }

    /// Sends a request such as `GET /`. Returns the status, and the whole answer with its headers.
    pub(crate) fn ask(&self, request: &str, headers: &[&str], body: &str) -> (u16, String) {
        let mut text = format!("{request} HTTP/1.1\r\nContent-Length: {}\r\n", body.len());
        if !headers.iter().any(|header| header.starts_with("Host:")) {
            text += &format!("Host: {}\r\n", self.address);
        }
        text.extend(headers.iter().flat_map(|header| [header, "\r\n"]));
        let (mut stream, mut answer) = (self.connect(), String::new());
        // The server may answer and close before it has read everything.
        let _ = stream.write_all(format!("{text}\r\n{body}").as_bytes());
        let _ = stream.read_to_string(&mut answer);
        (
            answer.split(' ').nth(1).expect(request).parse().unwrap(),
            answer,
        )
    }

    /// Waits until `/status` has this value at a JSON pointer. Returns that status.
    pub(crate) fn until(&self, pointer: &str, value: impl Into<Value>) -> Value {
        let value = value.into();
        until(&format!("{pointer} = {value}"), || {
            let (_, answer) = self.ask("GET /status", &[], "");
            let status: Value = serde_json::from_str(answer.split_once("\r\n\r\n")?.1).unwrap();
            (status.pointer(pointer) == Some(&value)).then_some(status)
        })
    }

    /// Waits for the exit code.
    pub(crate) fn end(&mut self) -> Option<i32> {
        until("the end", || self.child.try_wait().unwrap()).code()
    }
}

impl Drop for Served {
    fn drop(&mut self) {
        let _ = self.child.kill().and_then(|()| self.child.wait());
        if std::thread::panicking() {
            eprintln!("{}", self.log());
        }
    }
}
