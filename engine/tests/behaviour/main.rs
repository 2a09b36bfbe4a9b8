//! Tests the engine's behaviour with `keyway::testing` alone, as users test their handlers. There is a file for each
//! theme.

mod answers;
mod assignments;
mod causes;
mod circuits;
mod cluster;
mod dead_letters;
mod ends;
mod failures;
mod hooks;
mod interventions;
mod keyed;
mod limits;
mod metrics;
mod operator;
mod outputs;
mod repeats;
mod riders;
mod running;
mod short;
mod spans;
mod streams;
mod transactions;
mod troubles;
mod versions;
mod world;
