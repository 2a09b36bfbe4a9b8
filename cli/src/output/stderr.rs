//! All writes to stderr. They never fail, and once [`detach`] is called they never block.
//!
//! ```text
//!   log, errors, progress ---------.
//!   children --> pipe --> Relay ---+--> queue --> writer thread --> stderr
//!                                  '--> full: dropped and counted <-- error
//! ```
//!
//! `tracing-appender` has such a queue, but it doesn't count failed writes, and prints to stdout if its flush times out.

use std::io::{self, PipeWriter, Read, Write};
use std::process::Stdio;
use std::sync::mpsc::{Receiver, channel};
use std::sync::{Condvar, Mutex, MutexGuard, PoisonError};
use std::thread;
use std::time::{Duration, Instant};

use crate::output::log;

/// Max bytes that wait for the writer thread: several thousand log lines.
const MAX_QUEUED_BYTES: usize = 1024 * 1024;

/// Stderr counts as stalled while one write takes longer than this.
const STALL_TIMEOUT: Duration = Duration::from_secs(1);

/// How long to wait for the queue at the exit, unless `--grace` ends earlier.
const FLUSH_TIMEOUT: Duration = Duration::from_secs(5);

/// The time for the last lines if `--grace` is already over.
const MIN_FLUSH_TIME: Duration = Duration::from_millis(250);

const POLL_INTERVAL: Duration = Duration::from_millis(10);

/// The size of a pipe's buffer on Linux.
pub(crate) const PIPE_BYTES: usize = 64 * 1024;

struct Queue {
    is_detached: bool,
    texts: Vec<Vec<u8>>,
    /// The size of `texts`, and of what the writer thread has taken and not yet written.
    bytes: usize,
    /// The lines that were dropped and not yet reported.
    dropped: usize,
    writing_since: Option<Instant>,
    exit_deadline: Option<Instant>,
}

static QUEUE: Mutex<Queue> = Mutex::new(Queue {
    is_detached: false,
    texts: Vec::new(),
    bytes: 0,
    dropped: 0,
    writing_since: None,
    exit_deadline: None,
});
static PUSHED: Condvar = Condvar::new();
static WRITTEN: Condvar = Condvar::new();

fn queue() -> MutexGuard<'static, Queue> {
    QUEUE.lock().unwrap_or_else(PoisonError::into_inner)
}

impl Queue {
    fn is_stalled(&self) -> bool {
        self.writing_since
            .is_some_and(|since| since.elapsed() >= STALL_TIMEOUT)
    }

    fn is_flushed(&self) -> bool {
        self.bytes == 0 && self.writing_since.is_none()
    }

    fn flush_deadline(&self) -> Instant {
        let now = Instant::now();
        let latest = now + FLUSH_TIMEOUT;
        self.exit_deadline
            .map_or(latest, |exit| exit.clamp(now + MIN_FLUSH_TIME, latest))
    }
}

/// Stderr as a writer. Give it whole lines, since each write is kept or dropped as a whole.
pub(super) struct Stderr;

impl Write for Stderr {
    fn write(&mut self, text: &[u8]) -> io::Result<usize> {
        push(text, MAX_QUEUED_BYTES);
        Ok(text.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

/// Writes one of the few lines that explain a command's result, even if the queue is full.
pub(super) fn write_result(line: &str) {
    push(line.as_bytes(), usize::MAX);
}

fn push(text: &[u8], max_queued_bytes: usize) {
    let mut queue = queue();
    if !queue.is_detached {
        drop(queue);
        write_now(text);
    } else if queue.bytes >= max_queued_bytes {
        queue.dropped += count_lines(text);
    } else {
        queue.bytes += text.len();
        queue.texts.push(text.to_vec());
        PUSHED.notify_one();
    }
}

fn count_lines(text: &[u8]) -> usize {
    text.iter().filter(|byte| **byte == b'\n').count()
}

/// Writes to stderr, and returns the part that could not be written.
fn write_now(mut text: &[u8]) -> &[u8] {
    let mut stderr = io::stderr().lock();
    while !text.is_empty() {
        match stderr.write(text) {
            Ok(written @ 1..) => text = &text[written..],
            Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
            // Another process that shares the pipe has made it non-blocking.
            Err(error) if error.kind() == io::ErrorKind::WouldBlock => thread::sleep(POLL_INTERVAL),
            Ok(0) | Err(_) => break,
        }
    }
    text
}

/// Moves all further writes to a thread.
pub(crate) fn detach() -> io::Result<()> {
    let mut queue = queue();
    if !queue.is_detached {
        thread::Builder::new()
            .name("keyway-stderr".to_owned())
            .spawn(write_forever)?;
        queue.is_detached = true;
    }
    Ok(())
}

fn write_forever() {
    loop {
        let waited = PUSHED.wait_while(queue(), |queue| queue.texts.is_empty());
        let texts = std::mem::take(&mut waited.unwrap_or_else(PoisonError::into_inner).texts);
        for text in texts {
            queue().writing_since = Some(Instant::now());
            let unwritten = write_now(&text);
            let mut queue = queue();
            queue.bytes -= text.len();
            queue.dropped += count_lines(unwritten);
            WRITTEN.notify_all();
        }
        let dropped = queue().dropped;
        let is_reported =
            dropped > 0 && write_now(log::dropped_lines(dropped).as_bytes()).is_empty();
        let mut queue = queue();
        queue.dropped -= if is_reported { dropped } else { 0 };
        queue.writing_since = None;
        WRITTEN.notify_all();
    }
}

/// Waits until `is_done`. It is polled, since it may depend on the time.
fn wait_until(is_done: impl Fn(&Queue) -> bool) {
    let mut queue = queue();
    while !is_done(&queue) {
        let waited = WRITTEN.wait_timeout(queue, POLL_INTERVAL);
        queue = waited.unwrap_or_else(PoisonError::into_inner).0;
    }
}

/// Sets the time by which the process has to exit.
pub(crate) fn set_exit_deadline(deadline: Instant) {
    queue().exit_deadline = Some(deadline);
}

/// Waits for the queued lines unless stderr is stalled, so that they precede what is printed next on stdout.
pub(crate) fn catch_up() {
    let deadline = queue().flush_deadline();
    wait_until(|queue| queue.is_flushed() || queue.is_stalled() || Instant::now() >= deadline);
}

/// Waits for the queued lines before the process exits.
pub(crate) fn flush() {
    let deadline = queue().flush_deadline();
    wait_until(|queue| queue.is_flushed() || Instant::now() >= deadline);
}

/// Calls [`flush`] when it is dropped, even by a panic.
pub(crate) struct FlushGuard;

impl Drop for FlushGuard {
    fn drop(&mut self) {
        flush();
    }
}

/// A pipe that children use as their stderr. With the real one they would block or crash when it fails, and so fail
/// their records.
#[derive(Debug)]
pub(crate) struct Relay {
    pipe: PipeWriter,
    /// Disconnects when the pipe has been read to its end.
    ended: Receiver<()>,
}

impl Relay {
    pub(crate) fn start() -> io::Result<Self> {
        let (mut reader, pipe) = io::pipe()?;
        let (running, ended) = channel();
        let relay = move || {
            let _running = running;
            // A read of the whole buffer splits none of the children's writes.
            let mut text = vec![0; PIPE_BYTES];
            loop {
                match reader.read(&mut text) {
                    Ok(read @ 1..) => push_from_child(&text[..read]),
                    Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
                    Ok(0) | Err(_) => return,
                }
            }
        };
        thread::Builder::new()
            .name("keyway-relay".to_owned())
            .spawn(relay)?;
        Ok(Self { pipe, ended })
    }

    /// Returns the stderr for a child.
    pub(crate) fn stdio(&self) -> io::Result<Stdio> {
        self.pipe.try_clone().map(Stdio::from)
    }

    /// Waits for the last lines of children that have exited. The wait is bounded, since a daemon that one of them
    /// started may keep the pipe open.
    pub(crate) fn finish(self) {
        drop(self.pipe);
        let left = queue().flush_deadline() - Instant::now();
        let _ = self.ended.recv_timeout(left.min(STALL_TIMEOUT));
    }
}

/// Children may write faster than a working stderr is read, so they wait unless it is stalled. They get half of the
/// queue, which leaves the rest for the log.
fn push_from_child(text: &[u8]) {
    let max_queued_bytes = MAX_QUEUED_BYTES / 2;
    wait_until(|queue| queue.bytes < max_queued_bytes || queue.is_stalled());
    let is_stalled = queue().is_stalled();
    push(
        text,
        if is_stalled {
            max_queued_bytes
        } else {
            usize::MAX
        },
    );
}
