//! A service as a team wrote it against the first release of Keyway, a file for each theme. See README.md: nothing in here is
//! changed to make it build.

pub mod causes;
pub mod charging;
pub mod codecs;
pub mod compact;
pub mod errors;
pub mod group_tools;
pub mod habits;
pub mod letters;
pub mod on_call;
pub mod operators;
pub mod own_consumer;
pub mod plain_clients;
pub mod replays;
pub mod runs;
pub mod settings;
pub mod totals;
pub mod v0_1_1;
pub mod v0_1_2;
pub mod v0_1_3;
pub mod v0_1_4;
pub mod v0_1_5;
pub mod v0_1_6;
pub mod v0_1_7;
pub mod watching;
