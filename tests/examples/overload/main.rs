//! Measures overload control: `keyway run` on a real broker, against HTTP servers with limits.
//!
//! ```sh
//! cargo run -p keyway-tests --example overload -- [--only N]
//! ```
//!
//! Part 1 has the servers with limits, part 2 has the healthy ones, and each takes a minute.
//! Part 3 waits out a delay of ten minutes. The servers set the pace, so a debug build suffices.
//! Each scenario prints its figures as a line of JSON.

mod delay;
mod scenarios;
mod server;

use keyway_tests::benchmarks::numeric_options;

fn main() {
    let only = numeric_options([("only", 0)])["only"];
    // The delay comes first, since it measures the peak memory of this process.
    let parts: [(u64, fn()); 3] = [
        (3, delay::run),
        (1, scenarios::limited),
        (2, scenarios::healthy),
    ];
    for (number, part) in parts {
        if [0, number].contains(&only) {
            part();
        }
    }
}
