//! Tests the statistics, the report and the handling of failed runs.

mod rules;
mod runs;
mod scheduling;
