//! Searches for faults of the failure policy, with the real engine on the test clock. `README.md` describes each search.

mod backlogs;
mod draw;
mod last_release;
mod process;
#[path = "runner/scenario.rs"]
mod scenario;
mod strict;
