//! An engine in a separate process (`examples/member.rs`), so that its memory and CPU time can be measured in isolation
//! and it can be killed.

use std::fs;
use std::io::{BufRead, BufReader, Write};
use std::path::Path;
use std::process::{Child, ChildStdin, ChildStdout, Command, ExitStatus, Stdio};
use std::time::{Duration, Instant};

use serde_json::Value;

use crate::command;
use crate::cpu_time;
use crate::wait;

/// The process. It is killed when dropped.
#[derive(Debug)]
pub struct MemberProcess {
    child: Child,
    commands: Option<ChildStdin>,
    responses: BufReader<ChildStdout>,
}

impl MemberProcess {
    /// Starts the process with these arguments, `name=value` each.
    pub fn start(arguments: &[String]) -> Self {
        Self::start_with_variables(arguments, &[])
    }

    /// Starts the process with these arguments and environment variables.
    pub fn start_with_variables(arguments: &[String], variables: &[(&str, &str)]) -> Self {
        Self::run(command::member(), arguments, variables)
    }

    /// Starts the plain consumer loop that the engine is compared with (`examples/stream.rs`). It supports only the
    /// `status` command.
    pub fn start_stream(arguments: &[String]) -> Self {
        Self::run(command::stream(), arguments, &[])
    }

    fn run(program: &Path, arguments: &[String], variables: &[(&str, &str)]) -> Self {
        let mut child = Command::new(program)
            .args(arguments)
            .envs(variables.iter().copied())
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .spawn()
            .expect("the binary was built");
        let commands = child.stdin.take();
        let responses = child.stdout.take().expect("the stream is piped");
        Self {
            child,
            commands,
            responses: BufReader::new(responses),
        }
    }

    /// Sends a command that has no response.
    pub fn send_command(&mut self, command: &str) {
        let commands = self.commands.as_mut().expect("the process was not stopped");
        writeln!(commands, "{command}").expect("the process is running");
    }

    /// Returns the engine's status.
    pub fn status(&mut self) -> Value {
        self.send_command("status");
        self.response()
    }

    /// Waits until `condition` accepts the status.
    #[track_caller]
    pub fn until(
        &mut self,
        what: &str,
        timeout: Duration,
        condition: impl Fn(&Value) -> bool,
    ) -> Value {
        let mut last = Value::Null;
        let met = wait::try_until(timeout, || {
            last = self.status();
            condition(&last).then_some(())
        });
        assert!(
            met.is_some(),
            "timed out after {timeout:?} waiting for {what}: {last}"
        );
        last
    }

    fn response(&mut self) -> Value {
        let mut line = String::new();
        let read = self
            .responses
            .read_line(&mut line)
            .expect("the output is UTF-8");
        assert!(read > 0, "the process exited: {:?}", self.child.try_wait());
        serde_json::from_str(&line).unwrap_or_else(|error| panic!("{error}: {line}"))
    }

    /// Returns the resident memory in bytes.
    pub fn resident(&self) -> u64 {
        self.memory("VmRSS:")
    }

    /// Returns the peak resident memory in bytes.
    pub fn peak_resident(&self) -> u64 {
        self.memory("VmHWM:")
    }

    fn memory(&self, name: &str) -> u64 {
        let status = self.read_proc("status");
        let line = status.lines().find_map(|line| line.strip_prefix(name));
        let kib = line.and_then(|rest| rest.trim().strip_suffix(" kB"));
        let kib: u64 = kib
            .and_then(|digits| digits.parse().ok())
            .expect("a size in kB");
        kib * 1_024
    }

    /// Measures CPU utilization as a fraction of one core, over at least `window`.
    pub fn cpu_utilization(&self, window: Duration) -> f64 {
        let (before, began) = (self.cpu(), Instant::now());
        wait::until("the measurement window to pass", window * 2, || {
            (began.elapsed() >= window).then_some(())
        });
        (self.cpu() - before) / began.elapsed().as_secs_f64()
    }

    /// Returns the CPU time so far in seconds, on all cores.
    pub fn cpu(&self) -> f64 {
        let time = cpu_time::parse(&self.read_proc("stat"));
        time.expect("a stat line").as_secs_f64()
    }

    /// Returns the part of [`MemberProcess::cpu`] that librdkafka's own threads took.
    pub fn cpu_of_client(&self) -> f64 {
        let threads = fs::read_dir(format!("/proc/{}/task", self.child.id()));
        let time: Duration = threads
            .expect("Linux, and the process is running")
            .filter_map(|thread| fs::read_to_string(thread.ok()?.path().join("stat")).ok())
            .filter(|stat| stat.contains("(rdk:"))
            .map(|stat| cpu_time::parse(&stat).expect("a stat line"))
            .sum();
        time.as_secs_f64()
    }

    /// Returns the number of open librdkafka clients. Each has one main thread.
    pub fn clients(&self) -> usize {
        let threads = self.threads();
        threads.iter().filter(|name| *name == "rdk:main").count()
    }

    /// Returns the name of each thread.
    pub fn threads(&self) -> Vec<String> {
        let threads = fs::read_dir(format!("/proc/{}/task", self.child.id()));
        let names = threads
            .expect("Linux, and the process is running")
            .filter_map(|thread| fs::read_to_string(thread.ok()?.path().join("comm")).ok());
        names.map(|name| name.trim().to_owned()).collect()
    }

    fn read_proc(&self, file: &str) -> String {
        let path = format!("/proc/{}/{file}", self.child.id());
        fs::read_to_string(path).expect("Linux, and the process is running")
    }

    /// Kills the process with SIGKILL and waits until it is gone.
    pub fn kill(mut self) {
        let ended = self
            .child
            .try_wait()
            .expect("the child process is accessible");
        assert_eq!(ended, None, "the process had already exited");
        self.child.kill().expect("the child process is accessible");
        self.child.wait().expect("the child process is accessible");
    }

    /// Stops the process with SIGSTOP, and waits until it is stopped. It doesn't respond until resumed.
    pub fn pause(&self) {
        command::pause(&self.child);
    }

    /// Lets the stopped process continue.
    pub fn resume(&self) {
        command::signal(&self.child, "CONT");
    }

    /// Waits until the process exits on its own.
    #[track_caller]
    pub fn wait_for_exit(mut self, timeout: Duration) -> ExitStatus {
        wait::until("the process to exit", timeout, || {
            self.child
                .try_wait()
                .expect("the child process is accessible")
        })
    }

    /// Stops the engine gracefully and returns its report.
    #[track_caller]
    pub fn stop(mut self) -> Value {
        drop(self.commands.take());
        let report = self.response();
        let status = self.child.wait().expect("the child process is accessible");
        assert!(status.success(), "{status}: {report}");
        report
    }
}

impl Drop for MemberProcess {
    fn drop(&mut self) {
        // The kill fails if the process has already exited, which is fine.
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}
