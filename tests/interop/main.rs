//! Runs Keyway and Java's Parallel Consumer in one group, over the same broker. Each finishes exactly the records that
//! the other left open.

mod alone;
mod carried;
mod moving;
mod relay;
mod riders;
