//! Measures memory while one key keeps failing, other keys make progress, and new records keep arriving.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::thread;
use std::time::{Duration, Instant};

use keyway_tests::cluster::Cluster;
use keyway_tests::member_process::MemberProcess;
use keyway_tests::wait;
use keyway_tests::{count, random};

use crate::backlog::Writer;
use crate::{MIB, WAIT_TIMEOUT, member};

const PARTITIONS: u64 = 4;

/// One record in this many has the poisoned key.
const POISON_EVERY: u64 = 100;

/// Large poisoned records in another partition: (one in this many, bytes each, maximum count). Within seconds they
/// exceed the memory limit, but they compress to almost nothing.
const LARGE_POISON_RECORDS: (u64, usize, u64) = (25, 256 << 10, 1_000);

/// Records per second.
const RECORDS_PER_SECOND: u64 = 2_000;

const BUDGET_MIB: u64 = 64;

/// MiB on top of the budget, for code, threads, librdkafka's tables and the allocator's reserve.
const BASELINE_MIB: u64 = 100;

/// A thread that produces records at a fixed rate until it is stopped.
struct Traffic {
    ended: Arc<AtomicBool>,
    written: Arc<AtomicU64>,
    thread: thread::JoinHandle<()>,
}

impl Traffic {
    fn start(cluster: &'static Cluster, topic: &str) -> Self {
        let (ended, written) = (Arc::<AtomicBool>::default(), Arc::<AtomicU64>::default());
        let topic = topic.to_owned();
        let thread = {
            let (ended, written) = (Arc::clone(&ended), Arc::clone(&written));
            thread::spawn(move || {
                let (writer, began) = (Writer::new(cluster), Instant::now());
                for n in 0.. {
                    let due = began + Duration::from_micros(n * 1_000_000 / RECORDS_PER_SECOND);
                    // Sleeps until absolute deadlines, which keeps the rate even on a busy machine.
                    if n % 50 == 0 {
                        thread::sleep(due.saturating_duration_since(Instant::now()));
                    }
                    if ended.load(Ordering::Relaxed) {
                        break;
                    }
                    let (every, bytes, max) = LARGE_POISON_RECORDS;
                    if n % POISON_EVERY == 0 {
                        writer.append(&topic, 0, "poison");
                    } else if n % every == 1 && n < every * max {
                        writer.append_value(&topic, 1, "poison", &vec![b'p'; bytes]);
                    } else {
                        let key = format!("key-{}", n % 1_000);
                        writer.append(&topic, (n % PARTITIONS) as i32, &key);
                    }
                    written.fetch_add(1, Ordering::Relaxed);
                }
                writer.flush();
            })
        };
        Self {
            ended,
            written,
            thread,
        }
    }

    fn stop_and_count(self) -> u64 {
        self.ended.store(true, Ordering::Relaxed);
        self.thread
            .join()
            .expect("the producer thread does not panic");
        self.written.load(Ordering::Relaxed)
    }
}

fn status_counter(member: &mut MemberProcess, name: &str) -> u64 {
    member.status()[name].as_u64().expect("a number")
}

/// Memory stays bounded while a key keeps failing (known pain 16).
/// `KEYWAY_COSTS_SECONDS=3600` runs the test for an hour.
#[test]
fn poisoned_key_keeps_memory_bounded() {
    let time = Duration::from_secs(random::number("KEYWAY_COSTS_SECONDS").unwrap_or(15));
    let cluster = Cluster::start();
    let topic = cluster.unique("poison");
    cluster.create_topic(&topic, PARTITIONS as i32, &[]);
    let more = [format!("budget={BUDGET_MIB}"), "poison=poison".to_owned()];
    let mut member = member(cluster, &topic, &more);
    member.until("the assignment", WAIT_TIMEOUT, |status| {
        count::exactly(&status["partitions"], PARTITIONS)
    });
    let traffic = Traffic::start(cluster, &topic);
    member.until("a failure of the poisoned key", WAIT_TIMEOUT, |status| {
        status["failed"].as_u64() > Some(0)
    });

    let began = Instant::now();
    let (mut max_chars, mut samples) = (0, 0);
    while began.elapsed() < time {
        // Other keys keep completing, whatever is stuck before them.
        let goal = status_counter(&mut member, "completed") + RECORDS_PER_SECOND / 4;
        member.until("other keys make progress", WAIT_TIMEOUT, |status| {
            count::at_least(&status["completed"], goal)
        });
        let status = member.status();
        let (chars, limit) = (status["map_chars"].as_u64(), status["map_limit"].as_u64());
        assert!(chars <= limit, "{status}");
        max_chars = max_chars.max(chars.unwrap_or_default());
        samples += 1;
        wait::try_until(Duration::from_millis(250), || None::<()>);
    }
    let poisoned = status_counter(&mut member, "failed");
    let (max, elapsed) = (member.peak_resident(), began.elapsed());
    let written = traffic.stop_and_count();
    member.send_command("heal");
    let ends = cluster.end_offsets(&topic);
    let all = format!("all {written} records are committed (log end offsets {ends:?})");
    // Wait for offsets and not for the counter, since a member that loses its session completes some records twice.
    member.until(&all, WAIT_TIMEOUT, |status| {
        let logs = status["logs"].as_array().into_iter().flatten();
        let done: u64 = logs.filter_map(|log| log["base"].as_u64()).sum();
        count::exactly(done, written) && status["uncommitted"] == 0
    });
    member.stop();
    println!(
        "{elapsed:.0?} with a poisoned key: {written} records, {poisoned} failed attempts, peak RSS {} MiB with a \
         budget of {BUDGET_MIB} MiB, hole map of at most {max_chars} characters",
        max / MIB
    );
    assert!(
        samples > 1 && poisoned > 1 && max_chars > 0,
        "the scenario was not exercised"
    );
    assert!(
        max <= (BUDGET_MIB + BASELINE_MIB) * MIB,
        "{} MiB",
        max / MIB
    );
}
