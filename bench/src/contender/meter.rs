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

/// A thread's counter, aligned to avoid false sharing.
#[derive(Default)]
#[repr(align(128))]
struct ThreadCounter(AtomicU64);

static COUNTS: Mutex<Vec<Arc<ThreadCounter>>> = Mutex::new(Vec::new());

static START_CLOCKS: OnceLock<Clocks> = OnceLock::new();

thread_local! {
    static COUNT: OnceCell<Arc<ThreadCounter>> = const { OnceCell::new() };
}

struct Clocks {
    /// The CPU time of librdkafka's threads.
    librdkafka_cpu: Duration,
    /// The CPU time of the process.
    cpu: Duration,
    time: Instant,
}

impl Clocks {
    fn read() -> Self {
        let cpu = clock_gettime(ClockId::ProcessCPUTime);
        Self {
            librdkafka_cpu: client_cpu(),
            cpu: Duration::new(cpu.tv_sec as u64, cpu.tv_nsec as u32),
            time: Instant::now(),
        }
    }
}

/// Counts a record whose handler is done.
pub(super) fn count_handled() {
    COUNT.with(|count| {
        let ThreadCounter(count) = &**count.get_or_init(register_thread);
        // No atomic increment is needed: only this thread writes the counter.
        count.store(count.load(Ordering::Relaxed) + 1, Ordering::Relaxed);
    });
}

/// Starts the clocks, unless they are already running.
pub(super) fn start_clocks() {
    START_CLOCKS.get_or_init(Clocks::read);
}

fn register_thread() -> Arc<ThreadCounter> {
    start_clocks();
    let count = Arc::<ThreadCounter>::default();
    let mut counts = COUNTS.lock().expect("the lock is not poisoned");
    counts.push(Arc::clone(&count));
    count
}

pub(super) fn handled_total() -> u64 {
    let counts = COUNTS.lock().expect("the lock is not poisoned");
    let counts = counts.iter().map(|count| count.0.load(Ordering::Relaxed));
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
    let (first, warm_up) = (Clocks::read(), handled_total());
    if warm_up >= task.records / 2 {
        // Too few records would be left to measure.
        return wait_for_records(task.records);
    }
    wait_until(task.records, WARM_UP + Duration::from_secs(seconds));
    measure_since(&first, warm_up)
}

/// Waits until this many records are handled, and returns the measurement.
pub(super) fn wait_for_records(records: u64) -> Measurement {
    wait_until(records, Duration::MAX);
    measure_now()
}

/// Waits until this many records are handled, or for `time` after the first.
pub(super) fn wait_until(records: u64, time: Duration) {
    while handled_total() < records && start_time().is_none_or(|start| start.elapsed() < time) {
        thread::sleep(poll_delay(records).min(MAX_POLL_INTERVAL));
    }
}

/// Returns half of the estimated time until this many records are handled.
pub(super) fn poll_delay(records: u64) -> Duration {
    let handled = handled_total();
    let so_far = start_time().map_or(Duration::ZERO, |start| start.elapsed());
    let rest = records.saturating_sub(handled) as f64 / handled.max(1) as f64;
    so_far.mul_f64(rest / 2.0).max(MIN_POLL_INTERVAL)
}

/// Returns the measurement up to now.
///
/// # Panics
/// If no record has been handled yet.
pub(super) fn measure_now() -> Measurement {
    measure_since(START_CLOCKS.get().expect("records were handled"), 0)
}

fn measure_since(first: &Clocks, handled: u64) -> Measurement {
    let last = Clocks::read();
    let nanos = |time: Duration| time.as_nanos() as u64;
    Measurement {
        records: handled_total() - handled,
        nanos: nanos(last.time - first.time),
        cpu_nanos: nanos(last.cpu - first.cpu),
        client_cpu_nanos: nanos(last.librdkafka_cpu.saturating_sub(first.librdkafka_cpu)),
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

/// Returns the CPU time of librdkafka's threads, whose names start with `rdk:`; zero without `/proc`.
fn client_cpu() -> Duration {
    let threads = fs::read_dir("/proc/self/task").into_iter().flatten();
    let lines =
        threads.filter_map(|thread| fs::read_to_string(thread.ok()?.path().join("stat")).ok());
    let of_client = lines.filter(|line| line.contains("(rdk:"));
    of_client.filter_map(|line| cpu_time::parse(&line)).sum()
}
