//! Benchmarks parsing a causes header and deciding whether its record may start.
//!
//! `cargo run --release -p keyway-causal --example deciding`
//!
//! Uses the engine's gate, for a group that consumes all topics in the header. As for most records, the header has no
//! offset that the member has not seen before. A new offset costs more, but only the first time it is seen.

use std::hint::black_box;
use std::time::Instant;

use keyway_causal::{
    CarriesCauses, CausalConfig, CausalGate, Causes, CausesView, Channel, HeaderValue, Position,
    Reading, TopicId,
};
use keyway_core::{Admission, Gate, PartitionSlot};
use keyway_offsets::Offset;

const TOPICS: u8 = 4;

/// The record's own partition. Its topic is not among those in the header.
const OWN_PARTITION: PartitionSlot = PartitionSlot(0);

/// A record with the given causes header.
struct StampedRecord(Vec<u8>);

impl CarriesCauses for StampedRecord {
    fn causes(&self) -> HeaderValue<'_> {
        Ok(Some(&self.0))
    }
}

fn main() {
    for (name, channels, first) in [
        ("8 entries", 8, 0),
        ("64 entries", 64, 0),
        ("64 entries, partitions above 127", 64, 200),
        ("64 entries, partitions on both sides of 127", 64, 120),
    ] {
        let causes: Causes = entries(channels, first).into_iter().collect();
        let mut record = StampedRecord(causes.encode());
        let header = record.0.clone();
        println!("{name}, {TOPICS} topics: {} bytes", header.len());
        let mut settled = gate(&causes, true);
        let mut frontier = causes.clone();
        print_timing("check", || CausesView::parse(black_box(&header)).is_ok());
        print_timing("check and merge", || {
            CausesView::parse(black_box(&header)).is_ok_and(|view| view.merge_into(&mut frontier))
        });
        print_timing("check, merge and decide: ready", || {
            let admitted = settled.admit(
                OWN_PARTITION,
                Offset::ZERO,
                black_box(&mut record),
                &|_, _| false,
            );
            assert_eq!(admitted, Admission::Ready);
        });
        let mut open = gate(&causes, false);
        print_timing("check, merge and decide: held, then dropped", || {
            let admitted = open.admit(
                OWN_PARTITION,
                Offset::ZERO,
                black_box(&mut record),
                &|_, _| false,
            );
            assert_eq!(admitted, Admission::Held);
            Gate::<StampedRecord>::ended(&mut open, OWN_PARTITION);
        });
        print_timing("decode into a set", || {
            Causes::decode(black_box(&header)).is_ok()
        });
        print_timing("encode", || black_box(&causes).encode().len());
    }
}

/// Creates `channels` header entries spread across the topics, starting at partition `first`.
fn entries(channels: u32, first: u32) -> Vec<(Channel, Position)> {
    let each = |n: u32| {
        let topic = TopicId::new([1 + (n % u32::from(TOPICS)) as u8; 16])?;
        let channel = Channel::new(topic, first + n / u32::from(TOPICS))?;
        Some((channel, Position::new(1_000_000 + i64::from(n * 7919))?))
    };
    (0..channels).filter_map(each).collect()
}

/// Creates the gate of a group that consumes all topics in the header. The group has completed either all of the
/// header's causes or none.
fn gate(causes: &Causes, is_done: bool) -> CausalGate {
    let mut gate = CausalGate::new(CausalConfig::default());
    for number in 1..=TOPICS + 1 {
        let id = TopicId::new([number; 16]).expect("a non-zero topic id");
        gate.add_topic(&format!("topic-{number}"), id, 256);
        if number > TOPICS {
            gate.bind(
                OWN_PARTITION,
                Channel::new(id, 0).expect("a valid partition number"),
            );
        }
    }
    gate.read_commits(&[]);
    for (channel, position) in causes.iter().filter(|_| is_done) {
        gate.foreign_committed(channel, Some(position.next()), Reading::First);
    }
    gate
}

fn print_timing<T>(label: &str, work: impl FnMut() -> T) {
    println!("  {label:<46} {:>7.1} ns", fastest_round_nanos(work));
}

/// Returns the nanoseconds per call in the fastest round. Slower rounds shared the CPU with other programs.
fn fastest_round_nanos<T>(mut work: impl FnMut() -> T) -> f64 {
    const CALLS_PER_ROUND: u32 = 2_000;
    const ROUNDS: usize = 301;
    let rounds = (0..ROUNDS).map(|_| {
        let started = Instant::now();
        for _ in 0..CALLS_PER_ROUND {
            black_box(work());
        }
        started.elapsed().as_nanos() as f64 / f64::from(CALLS_PER_ROUND)
    });
    rounds.fold(f64::INFINITY, f64::min)
}
