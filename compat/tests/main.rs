//! The service's tests: over the engine without a broker, over a broker in the process, and over what the first release stored.

mod broker;
mod compact;
mod engine;
mod group_tools;
mod habits;
mod metrics;
mod on_call;
mod plain;
mod replays;
mod runs;
mod stored;
mod v0_1_1;
mod v0_1_2;
mod v0_1_3;
mod v0_1_4;
mod v0_1_5;
mod v0_1_6;
mod v0_1_7;
mod write;
