//! A rider supplier that descends the budget ladder while a stuck key grows the hole map, and climbs back.
//!
//! ```sh
//! cargo run --example rider_ladder
//! ```
//!
//! The rider is a report of how far the service has come: in detail if there is space, and otherwise as a summary. The
//! example runs on the test engine, so it needs no broker, and a small metadata limit makes the map fill quickly.
//!
//! Exits with 1 if the rungs come in another order.

use std::error::Error;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use keyway::testing::TestEngine;
use keyway::{Builder, Keyway, MapFormat, Record, Rider, RiderContext};

// ---- the service ----

const DETAILED_BYTES: usize = 120;
const SUMMARY_BYTES: usize = 60;

/// Returns the most detailed report that fits. If even the summary does not, the engine stores a marker in its place, so that
/// the next owner knows of the loss.
fn report(commit: &RiderContext) -> Option<Vec<u8>> {
    let (form, bytes) = match commit.max_bytes {
        DETAILED_BYTES.. => ("detailed", DETAILED_BYTES),
        _ => ("summary", SUMMARY_BYTES),
    };
    Some(format!("{:bytes$}", format!("{form} at offset {}", commit.offset)).into_bytes())
}

fn service(is_fixed: Arc<AtomicBool>) -> Builder {
    Keyway::connect("unused:9092")
        .group("billing")
        .topics(["orders"])
        .rider(report)
        .map_format(MapFormat::Java)
        .metadata_limit(256)
        .retry_delay(Duration::from_secs(1))
        .handler(move |order: &Record| match order.key() {
            Some(b"stuck") if !is_fixed.load(Ordering::Relaxed) => Err("no such customer"),
            _ => Ok(()),
        })
}

// ---- the demonstration ----

/// Prints the partition's commit, and returns the name of its rung.
fn show(engine: &TestEngine) -> Result<&'static str, Box<dyn Error>> {
    let commit = engine
        .committed("orders", 0)
        .ok_or("nothing is committed")?;
    let rung = match commit.rider {
        Rider::Present(bytes) if bytes.len() == DETAILED_BYTES => "detailed",
        Rider::Present(_) => "summary",
        _ => "marker",
    };
    let (offset, holes, chars) = (
        commit.offset,
        commit.map.hole_count(),
        commit.metadata.len(),
    );
    println!("offset {offset:4}, {holes:3} holes, {chars:3} of 256 characters, rider: {rung}");
    Ok(rung)
}

fn main() -> Result<(), Box<dyn Error>> {
    const RECORDS_PER_COMMIT: u64 = 200;
    let is_fixed = Arc::new(AtomicBool::new(false));
    let mut engine = TestEngine::new(service(Arc::clone(&is_fixed)))?;
    let mut rungs = Vec::new();
    let mut random = 1_u64;
    for _ in 0..8 {
        for _ in 0..RECORDS_PER_COMMIT {
            // Irregular holes, since a regular pattern would compress to nothing.
            random = random * 48_271 % 2_147_483_647;
            let key = if random.is_multiple_of(2) {
                "stuck"
            } else {
                "healthy"
            };
            engine.feed("orders", 0, key, "order");
        }
        rungs.push(show(engine.advance(Duration::from_secs(1)))?);
    }
    println!(
        "Back-pressure now holds the partition, so that the map still fits. Then the key is fixed:"
    );
    is_fixed.store(true, Ordering::Relaxed);
    rungs.push(show(engine.advance(Duration::from_secs(3)))?);

    rungs.dedup();
    match rungs[..] {
        ["detailed", "summary", "marker", "detailed"] => Ok(()),
        _ => Err(format!("unexpected rungs: {rungs:?}").into()),
    }
}
