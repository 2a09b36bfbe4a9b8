//! Counts handled records, and reads the clocks at the first and the last of them.
//!
//! Each contender calls [`handled`], which costs a nanosecond or two, since each thread has a counter of its own. The
//! measuring thread adds the counters up, more often as the end comes near.

use std::cell::OnceCell;
use std::fs;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, OnceLock};
use std::thread;
use std::time::{Duration, Instant};

use rustix::time::{ClockId, clock_gettime};

use super::Measured;

/// The longest delay until the last record is noticed.
pub(super) const FINEST: Duration = Duration::from_millis(1);

const COARSEST: Duration = Duration::from_millis(50);

/// The kernel's unit of processor time, the same on every Linux.
const TICK: Duration = Duration::from_millis(10);

/// The counter of a thread, in cache lines of its own.
#[derive(Default)]
#[repr(align(128))]
struct Count(AtomicU64);

static COUNTS: Mutex<Vec<Arc<Count>>> = Mutex::new(Vec::new());

static FIRST: OnceLock<Clocks> = OnceLock::new();

thread_local! {
    static COUNT: OnceCell<Arc<Count>> = const { OnceCell::new() };
}

struct Clocks {
    /// The processor time of librdkafka's threads.
    client: Duration,
    /// The processor time of the process.
    cpu: Duration,
    time: Instant,
}

impl Clocks {
    fn read() -> Self {
        let cpu = clock_gettime(ClockId::ProcessCPUTime);
        Self {
            client: client_cpu(),
            cpu: Duration::new(cpu.tv_sec as u64, cpu.tv_nsec as u32),
            time: Instant::now(),
        }
    }
}

/// Counts a record whose handler is done.
pub(super) fn handled() {
    COUNT.with(|count| {
        let Count(count) = &**count.get_or_init(first_of_thread);
        // Nobody else writes it.
        count.store(count.load(Ordering::Relaxed) + 1, Ordering::Relaxed);
    });
}

/// Starts the clocks, unless they run.
pub(super) fn begin() {
    FIRST.get_or_init(Clocks::read);
}

fn first_of_thread() -> Arc<Count> {
    begin();
    let count = Arc::<Count>::default();
    let mut counts = COUNTS.lock().expect("nobody panics while holding it");
    counts.push(Arc::clone(&count));
    count
}

fn total() -> u64 {
    let counts = COUNTS.lock().expect("nobody panics while holding it");
    let counts = counts.iter().map(|count| count.0.load(Ordering::Relaxed));
    counts.sum()
}

/// Waits until this many records are handled, and returns the figures.
pub(super) fn until(records: u64) -> Measured {
    loop {
        let handled = total();
        if handled >= records {
            return measured();
        }
        // Half of the time that the rest will take at the rate so far.
        let so_far = FIRST.get().map_or(Duration::ZERO, |at| at.time.elapsed());
        let rest = (records - handled) as f64 / handled.max(1) as f64;
        let nap = so_far.as_secs_f64() * rest / 2.0;
        let nap = nap.clamp(FINEST.as_secs_f64(), COARSEST.as_secs_f64());
        thread::sleep(Duration::from_secs_f64(nap));
    }
}

/// Returns the figures up to this moment.
///
/// # Panics
/// Before the first record.
pub(super) fn measured() -> Measured {
    let last = Clocks::read();
    let first = FIRST.get().expect("records were handled");
    let nanos = |time: Duration| time.as_nanos() as u64;
    Measured {
        records: total(),
        nanos: nanos(last.time - first.time),
        cpu_nanos: nanos(last.cpu - first.cpu),
        client_cpu_nanos: nanos(last.client.saturating_sub(first.client)),
        ..Measured::default()
    }
}

/// Returns the processor time of librdkafka's threads, which it names `rdk:..`; zero where there is no `/proc`.
fn client_cpu() -> Duration {
    let threads = fs::read_dir("/proc/self/task").into_iter().flatten();
    let lines =
        threads.filter_map(|thread| fs::read_to_string(thread.ok()?.path().join("stat")).ok());
    let ticks: u32 = lines.filter_map(|line| ticks_of_client(&line)).sum();
    TICK * ticks
}

/// Reads the time in user and in kernel mode, fields 14 and 15 of a `stat` line.
fn ticks_of_client(line: &str) -> Option<u32> {
    let (_, fields) = line.split_once("(rdk:")?.1.split_once(") ")?;
    let mut fields = fields.split(' ').skip(11).map(str::parse::<u32>);
    Some(fields.next()?.ok()? + fields.next()?.ok()?)
}
