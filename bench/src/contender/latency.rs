//! The latency of the trickle's records, each of which begins with its send time.

use std::sync::{LazyLock, Mutex};
use std::time::{Duration, Instant};

use super::meter;

/// The time after the first handled record in which the consumer still catches up with what was sent while it joined.
const WARM_UP: Duration = Duration::from_millis(300);

/// The byte after the send time. No other record of the benchmark has it there.
pub(super) const MARKER: u8 = 0xff;

/// What send times count from.
pub(super) static EPOCH: LazyLock<Instant> = LazyLock::new(Instant::now);

/// The send time and the latency of each record that has reached a handler.
static LATENCIES: Mutex<Vec<(Instant, Duration)>> = Mutex::new(Vec::new());

/// Records the latency if `value` belongs to the trickle.
#[inline]
pub(super) fn record_latency(value: &[u8]) {
    if let Some((nanos, [MARKER, ..])) = value.split_first_chunk() {
        let sent = *EPOCH + Duration::from_nanos(u64::from_be_bytes(*nanos));
        let sample = (sent, sent.elapsed());
        LATENCIES
            .lock()
            .expect("the lock is not poisoned")
            .push(sample);
    }
}

/// Returns the latency percentiles in microseconds. Only records that were sent after the warm-up count.
pub(super) fn percentiles() -> Option<[f64; 3]> {
    let start = meter::start_time()? + WARM_UP;
    let latencies = LATENCIES.lock().expect("the lock is not poisoned");
    let counted = latencies.iter().filter(|(sent, _)| *sent >= start);
    meter::percentiles(counted.map(|(_, latency)| latency.as_secs_f64() * 1e6))
}
