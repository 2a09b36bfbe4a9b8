//! Measures key isolation and tenants on a real broker, each scenario against a run without the fault or without the feature.
//!
//! ```sh
//! cargo run --release -p keyway-tests --example key_isolation -- [--records 5000000] [--rounds 5] [--seconds 600] [--only N]
//! ```
//!
//! Each scenario prints its figures as a line of JSON.
//!
//! All topics have one partition and values of 100 bytes. Bytes are counted on the loopback interface, so that fetches
//! which librdkafka discards count too. That needs Linux and an otherwise quiet machine.

mod backlogs;
mod fixture;
mod latency;
mod tenants;

use keyway_tests::benchmarks::numeric_options;

fn main() {
    let options = numeric_options([
        ("records", 5_000_000),
        ("rounds", 5),
        ("seconds", 600),
        ("only", 0),
    ]);
    let (records, rounds) = (options["records"], options["rounds"]);
    let scenarios: [&dyn Fn(); 7] = [
        &|| backlogs::stuck_keys(records, rounds),
        &|| backlogs::no_op(records, rounds),
        &|| backlogs::ten_keys(records / 10),
        &latency::slow_key,
        &|| latency::burst(records / 5),
        &|| tenants::burst(records / 5),
        &|| tenants::incidents(options["seconds"]),
    ];
    for (number, scenario) in (1..).zip(scenarios) {
        if [0, number].contains(&options["only"]) {
            scenario();
        }
    }
}
