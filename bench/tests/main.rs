//! Tests the statistics, the report and the handling of failed runs.

mod bound;
mod operations;
mod report;
mod rules;
mod runs;
mod scheduling;
mod windows;
