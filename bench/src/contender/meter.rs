//! Counts handled records, and reads the wall and CPU clocks at the first and the last record.
//!
//! Each contender calls [`count_handled`], which costs a nanosecond or two, since each thread has its own counter. The
//! measuring thread sums the counters, and polls faster as the end approaches.

use std::cell::OnceCell;
use std::fs;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, OnceLock};
use std::thread;
use std::time::{Duration, Instant};

use rustix::time::{ClockId, clock_gettime};

use super::protocol::{Measurement, Task};
use crate::cpu_time;

/// The shortest poll interval, which bounds how late the last record is noticed.
pub(super) const MIN_POLL_INTERVAL: Duration = Duration::from_millis(1);

const MAX_POLL_INTERVAL: Duration = Duration::from_millis(50);

/// The time from the first record until a task's seconds are measured.
const WARM_UP: Duration = Duration::from_secs(1);

/// A thread's counters, aligned to avoid false sharing.
#[derive(Default)]
#[repr(align(128))]
struct ThreadCounter {
    handled: AtomicU64,
    /// The async calls that have started.
    started: AtomicU64,
}

static COUNTS: Mutex<Vec<Arc<ThreadCounter>>> = Mutex::new(Vec::new());

static START_CLOCKS: OnceLock<Clocks> = OnceLock::new();

/// The clocks and the handled records at the end of the warm-up, if there was one.
static WARM_CLOCKS: OnceLock<(Clocks, u64)> = OnceLock::new();

/// The sampled calls in flight, each multiplied by the seconds since the previous sample, and the sum of those seconds.
static CALL_SECONDS: Mutex<(f64, f64)> = Mutex::new((0.0, 0.0));

thread_local! {
    static COUNT: OnceCell<Arc<ThreadCounter>> = const { OnceCell::new() };
}

struct Clocks {
    /// The CPU time of librdkafka's threads.
    librdkafka_cpu: Duration,
    member_cpu: Duration,
    /// The CPU time of the process.
    cpu: Duration,
    time: Instant,
}

impl Clocks {
    fn read() -> Self {
        let cpu = clock_gettime(ClockId::ProcessCPUTime);
        Self {
            librdkafka_cpu: thread_cpu("rdk:"),
            member_cpu: thread_cpu("keyway-poll"),
            cpu: Duration::new(cpu.tv_sec as u64, cpu.tv_nsec as u32),
            time: Instant::now(),
        }
    }
}

/// Counts a record whose handler is done.
pub(super) fn count_handled() {
    start_clocks();
    increment(|counter| &counter.handled);
}

/// Counts an async call that has started.
pub(super) fn count_started() {
    increment(|counter| &counter.started);
}

fn increment(field: impl Fn(&ThreadCounter) -> &AtomicU64) {
    COUNT.with(|counter| {
        let count = field(counter.get_or_init(register_thread));
        // No atomic increment is needed: only this thread writes the counter.
        count.store(count.load(Ordering::Relaxed) + 1, Ordering::Relaxed);
    });
}

/// Starts the clocks, unless they are already running.
pub(super) fn start_clocks() {
    START_CLOCKS.get_or_init(Clocks::read);
}

fn register_thread() -> Arc<ThreadCounter> {
    let count = Arc::<ThreadCounter>::default();
    let mut counts = COUNTS.lock().expect("the lock is not poisoned");
    counts.push(Arc::clone(&count));
    count
}

pub(super) fn handled_total() -> u64 {
    total(|counter| &counter.handled)
}

fn total(field: impl Fn(&ThreadCounter) -> &AtomicU64) -> u64 {
    let counts = COUNTS.lock().expect("the lock is not poisoned");
    let counts = counts
        .iter()
        .map(|count| field(count).load(Ordering::Relaxed));
    counts.sum()
}

/// Returns when the first record was handled.
pub(super) fn start_time() -> Option<Instant> {
    START_CLOCKS.get().map(|clocks| clocks.time)
}

/// Waits for the task's records or seconds, and returns the measurement.
pub(crate) fn measure(task: &Task) -> Measurement {
    let Some(seconds) = task.seconds else {
        return wait_for_records(task.records);
    };
    wait_until(task.records, WARM_UP);
    end_warm_up(task.records);
    wait_until(task.records, WARM_UP + Duration::from_secs(seconds));
    measure_now()
}

/// Restarts the clocks once the warm-up has passed.
pub(super) fn warm_up(records: u64) {
    while start_time().is_none_or(|start| start.elapsed() < WARM_UP) {
        thread::sleep(MAX_POLL_INTERVAL);
    }
    end_warm_up(records);
}

/// Restarts the clocks, unless too few records would be left to measure.
fn end_warm_up(records: u64) {
    let (clocks, handled) = (Clocks::read(), handled_total());
    if handled < records / 4 * 3 {
        WARM_CLOCKS.get_or_init(|| (clocks, handled));
        *CALL_SECONDS.lock().expect("the lock is not poisoned") = (0.0, 0.0);
    }
}

/// Waits until this many records are handled, and returns the measurement.
pub(super) fn wait_for_records(records: u64) -> Measurement {
    wait_until(records, Duration::MAX);
    measure_now()
}

/// Waits until this many records are handled, or for `time` after the first.
pub(super) fn wait_until(records: u64, time: Duration) {
    while handled_total() < records && start_time().is_none_or(|start| start.elapsed() < time) {
        let delay = poll_delay(records).min(MAX_POLL_INTERVAL);
        thread::sleep(delay);
        sample_calls(delay);
    }
}

fn sample_calls(interval: Duration) {
    let (handled, started) = (handled_total(), total(|counter| &counter.started));
    if handled > 0 && started > 0 {
        let mut sums = CALL_SECONDS.lock().expect("the lock is not poisoned");
        sums.0 += started.saturating_sub(handled) as f64 * interval.as_secs_f64();
        sums.1 += interval.as_secs_f64();
    }
}

/// Returns half of the estimated time until this many records are handled.
pub(super) fn poll_delay(records: u64) -> Duration {
    let handled = handled_total();
    let so_far = start_time().map_or(Duration::ZERO, |start| start.elapsed());
    let rest = records.saturating_sub(handled) as f64 / handled.max(1) as f64;
    so_far.mul_f64(rest / 2.0).max(MIN_POLL_INTERVAL)
}

/// Returns the measurement from the first record, or the end of the warm-up, up to now.
///
/// # Panics
/// If no record has been handled yet.
pub(super) fn measure_now() -> Measurement {
    let (first, handled) = match WARM_CLOCKS.get() {
        Some((clocks, handled)) => (clocks, *handled),
        None => (START_CLOCKS.get().expect("records were handled"), 0),
    };
    let last = Clocks::read();
    let (call_seconds, seconds) = *CALL_SECONDS.lock().expect("the lock is not poisoned");
    let nanos = |time: Duration| time.as_nanos() as u64;
    Measurement {
        records: handled_total() - handled,
        nanos: nanos(last.time - first.time),
        cpu_nanos: nanos(last.cpu - first.cpu),
        client_cpu_nanos: nanos(last.librdkafka_cpu.saturating_sub(first.librdkafka_cpu)),
        member_cpu_nanos: nanos(last.member_cpu.saturating_sub(first.member_cpu)),
        calls: (seconds > 0.0).then(|| call_seconds / seconds),
        peak_bytes: peak_memory("self").unwrap_or_default(),
        ..Measurement::default()
    }
}

/// Returns the 50th, 99th and 99.9th percentile; `None` without values.
pub(crate) fn percentiles(values: impl Iterator<Item = f64>) -> Option<[f64; 3]> {
    let mut values: Vec<f64> = values.collect();
    values.sort_by(f64::total_cmp);
    let last = values.len().checked_sub(1)?;
    Some([0.5, 0.99, 0.999].map(|share| values[(last as f64 * share) as usize]))
}

/// Returns the peak resident memory of a process, in bytes. `pid` is a number or `self`.
pub(crate) fn peak_memory(pid: &str) -> Option<u64> {
    let status = fs::read_to_string(format!("/proc/{pid}/status")).ok()?;
    let kib = status.split_once("VmHWM:")?.1.split_whitespace().next()?;
    Some(kib.parse::<u64>().ok()? * 1_024)
}

/// Returns the CPU time of the threads whose names have this prefix; zero without `/proc`.
fn thread_cpu(prefix: &str) -> Duration {
    let threads = fs::read_dir("/proc/self/task").into_iter().flatten();
    let lines =
        threads.filter_map(|thread| fs::read_to_string(thread.ok()?.path().join("stat")).ok());
    let named = lines.filter(|line| line.contains(&format!("({prefix}")));
    named.filter_map(|line| cpu_time::parse(&line)).sum()
}
