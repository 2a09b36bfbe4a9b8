//! A child process and its pipes.

use std::fmt;
use std::io;
use std::os::fd::AsFd;
use std::pin::Pin;
use std::process::Stdio;
use std::sync::Arc;
use std::time::{Duration, Instant};

use rustix::io::ioctl_fionread;
use rustix::process::{
    Pid, Signal, WaitId, WaitIdOptions, WaitIdStatus, kill_process_group, waitid,
};
use tokio::io::{AsyncBufRead, AsyncBufReadExt, AsyncReadExt, AsyncWriteExt, BufReader};
use tokio::process::{Child, ChildStdin, ChildStdout};

use super::audit::Audit;
use super::balancer::Health;
use crate::handlers::exhaustion::Exhaustion;
use crate::login::secret_variables;
use crate::output::stderr::PIPE_BYTES;

/// Max size of a response including its newline: enough for outputs of librdkafka's max message size, as text.
const MAX_RESPONSE_BYTES: u64 = 4 * 1024 * 1024;

/// A child process that responds to requests. Its pipes are close-on-exec, so that no sibling keeps them open.
#[derive(Debug)]
pub(super) struct ChildProcess {
    /// `None` after it has been closed.
    stdin: Option<ChildStdin>,
    stdout: BufReader<ChildStdout>,
    pub(super) group: Arc<ProcessGroup>,
    pub(super) audit: Audit,
    pub(super) health: Health,
    /// The number of bytes that the child has written outside of its responses.
    extra_bytes: u64,
    /// The trailing extra bytes that don't form a complete line yet.
    partial_line: Vec<u8>,
}

/// How long to wait for a child to exit after it has closed a pipe; after that it is assumed to keep running. Most
/// children take microseconds, unless the machine is very busy.
const EXIT_TIMEOUT: Duration = Duration::from_secs(2);
const EXIT_POLL_INTERVAL: Duration = Duration::from_millis(2);

/// A request that got no response.
#[derive(Debug)]
pub(super) struct NoResponse {
    pub(super) error: ChildError,
    /// True if the child has not read any of the request.
    pub(super) unread: bool,
}

/// An I/O failure of a child.
#[derive(Debug)]
pub(super) enum ChildError {
    /// The child has closed a pipe, usually because it exited.
    Closed,
    /// The host lacks a resource for using a pipe.
    Exhausted(Exhaustion, String),
    /// Any other error, with its message.
    Other(String),
}

impl ChildError {
    fn of(action: &str, error: &io::Error) -> Self {
        let message = format!("{action} failed: {error}");
        match Exhaustion::of(error) {
            Some(cause) => Self::Exhausted(cause, message),
            None => Self::Other(message),
        }
    }
}

/// A child's exit status.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Exit {
    Code(i32),
    Signal(i32),
}

impl Exit {
    /// Returns true if the exit code means that the shell could not start the command.
    pub(super) fn is_command_not_runnable(self) -> bool {
        matches!(self, Self::Code(126 | 127))
    }
}

impl fmt::Display for Exit {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Code(127) => f.write_str(
                "exit code 127: the shell did not find the command; see stderr for its name",
            ),
            Self::Code(126) => f.write_str(
                "exit code 126: the shell could not execute the command; see stderr for the reason",
            ),
            Self::Code(code) => write!(f, "exit code {code}"),
            Self::Signal(signal) => write!(f, "signal {signal}"),
        }
    }
}

impl ChildProcess {
    pub(super) fn start(command: &str, stderr: Stdio) -> io::Result<Self> {
        // The child gets a process group of its own. Otherwise ^C in a terminal would reach it before the engine has
        // drained.
        let mut child = secret_variables::shell(command)
            .envs(default_locale())
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .stderr(stderr)
            .process_group(0)
            .kill_on_drop(true)
            .spawn()?;
        let (Some(stdin), Some(stdout)) = (child.stdin.take(), child.stdout.take()) else {
            return Err(io::Error::other("it has no pipes"));
        };
        Ok(Self {
            stdin: Some(stdin),
            stdout: BufReader::new(stdout),
            group: Arc::new(ProcessGroup { child }),
            audit: Audit::default(),
            health: Health::new(Instant::now()),
            extra_bytes: 0,
            partial_line: Vec::new(),
        })
    }

    /// Returns true if the child has written anything after its last response. This queries the OS, because the async
    /// runtime only knows the pipe's state at its last poll.
    pub(super) fn has_extra_output(&self) -> bool {
        self.extra_bytes > 0
            || !self.stdout.buffer().is_empty()
            || unread_bytes(self.stdout.get_ref()) > 0
    }

    /// Returns true if part of a request is still in the pipe.
    pub(super) fn has_unread_input(&self) -> bool {
        self.stdin
            .as_ref()
            .is_some_and(|stdin| unread_bytes(stdin) > 0)
    }

    /// Closes the child's stdin, to signal that no more records follow.
    pub(super) fn close_stdin(&mut self) {
        self.stdin = None;
    }

    /// Checks what the child has written since its last response for contradictions of that response. Does not block,
    /// and needs no runtime.
    pub(super) fn audit_extra_output(&mut self) -> Result<(), String> {
        while !self.is_flooding() && self.read_extra() {
            let Some(end) = self.partial_line.iter().rposition(|byte| *byte == b'\n') else {
                continue;
            };
            let lines: Vec<u8> = self.partial_line.drain(..=end).collect();
            let mut lines = lines.split(|byte| *byte == b'\n');
            lines.try_for_each(|line| self.audit.check(line))?;
        }
        Ok(())
    }

    /// Returns true if the child has written so much extra output that no more is read.
    pub(super) fn is_flooding(&self) -> bool {
        self.extra_bytes >= MAX_RESPONSE_BYTES
    }

    /// Moves pending output to `partial_line`. Returns false if there is none.
    fn read_extra(&mut self) -> bool {
        let mut read = self.stdout.buffer().to_vec();
        Pin::new(&mut self.stdout).consume(read.len());
        let pipe = self.stdout.get_ref();
        if read.is_empty() && unread_bytes(pipe) > 0 {
            read.resize(PIPE_BYTES, 0);
            let length = rustix::io::read(pipe, &mut read[..]).unwrap_or(0);
            read.truncate(length);
        }
        self.extra_bytes += read.len() as u64;
        self.partial_line.extend_from_slice(&read);
        !read.is_empty()
    }

    /// Writes the request and reads the response concurrently. Otherwise a child that responds while it is still
    /// reading would deadlock with us.
    pub(super) async fn send_request(&mut self, request: &[u8]) -> Result<Vec<u8>, NoResponse> {
        let (Some(stdin), stdout) = (&mut self.stdin, &mut self.stdout) else {
            return Err(NoResponse {
                error: ChildError::Closed,
                unread: true,
            });
        };
        let mut written = 0;
        let write_request = async {
            while let rest @ [_, ..] = &request[written..] {
                written += stdin
                    .write(rest)
                    .await
                    .map_err(|error| match error.kind() {
                        io::ErrorKind::BrokenPipe => ChildError::Closed,
                        _ => ChildError::of("writing to the child", &error),
                    })?;
            }
            Ok(())
        };
        match tokio::try_join!(read_line(stdout), write_request) {
            Ok((response, ())) => Ok(response),
            Err(error) => Err(NoResponse {
                error,
                unread: unread_bytes(stdin) == written as u64,
            }),
        }
    }
}

/// Returns the variable for a UTF-8 locale, unless the user has chosen a locale. Without one, Java 17 decodes its input as ASCII.
fn default_locale() -> Option<(&'static str, &'static str)> {
    // POSIX treats an empty variable as unset.
    let is_unset = |name| std::env::var_os(name).is_none_or(|value| value.is_empty());
    ["LANG", "LC_ALL", "LC_CTYPE"]
        .into_iter()
        .all(is_unset)
        .then_some(("LANG", "C.UTF-8"))
}

/// Reads a line and returns it without the newline.
async fn read_line(stdout: &mut BufReader<ChildStdout>) -> Result<Vec<u8>, ChildError> {
    let mut response = Vec::new();
    let mut bounded = stdout.take(MAX_RESPONSE_BYTES);
    let read: io::Result<usize> = bounded.read_until(b'\n', &mut response).await;
    read.map_err(|error| ChildError::of("reading from the child", &error))?;
    match response.pop() {
        Some(b'\n') => Ok(response),
        _ if response.len() as u64 + 1 == MAX_RESPONSE_BYTES => Err(ChildError::Other(format!(
            "a response of more than {MAX_RESPONSE_BYTES} bytes"
        ))),
        _ => Err(ChildError::Closed),
    }
}

/// Returns the number of unread bytes in a pipe, from either end; 0 if the OS can't report it.
fn unread_bytes(pipe: impl AsFd) -> u64 {
    ioctl_fionread(pipe).unwrap_or(0)
}

/// A child's process group, which is killed on drop. The child is not reaped before that, so its PID can't be reused.
#[derive(Debug)]
pub(super) struct ProcessGroup {
    child: Child,
}

impl ProcessGroup {
    pub(super) fn pid(&self) -> Option<Pid> {
        let id = self.child.id()?;
        Pid::from_raw(i32::try_from(id).ok()?)
    }

    pub(super) fn has_exited(&self) -> bool {
        let Some(pid) = self.pid() else { return true };
        !matches!(peek_exit_status(pid), Ok(None))
    }

    /// Waits for the child's exit status after its pipes have closed. Returns `None` if it keeps running.
    pub(super) async fn exit(&self) -> Option<Exit> {
        let exited = async {
            loop {
                if let Some(status) = peek_exit_status(self.pid()?).ok()? {
                    let code = status.exit_status().map(Exit::Code);
                    return code.or(status.terminating_signal().map(Exit::Signal));
                }
                tokio::time::sleep(EXIT_POLL_INTERVAL).await;
            }
        };
        tokio::time::timeout(EXIT_TIMEOUT, exited).await.ok()?
    }

    pub(super) fn kill(&self) {
        if let Some(pid) = self.pid() {
            // An error means that the processes have already exited.
            let _ = kill_process_group(pid, Signal::KILL);
        }
    }
}

/// Returns a child's exit status without reaping it, so that its PID can't be reused.
fn peek_exit_status(pid: Pid) -> rustix::io::Result<Option<WaitIdStatus>> {
    let options = WaitIdOptions::EXITED | WaitIdOptions::NOHANG | WaitIdOptions::NOWAIT;
    waitid(WaitId::Pid(pid), options)
}

impl Drop for ProcessGroup {
    fn drop(&mut self) {
        self.kill();
    }
}
