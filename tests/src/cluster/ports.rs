//! Finds free loopback ports for nodes that restart at the same address.
//!
//! The kernel allocates free ports from the ephemeral range, so while a killed node is down any client could take its
//! port. The ports chosen here are below that range.

use std::net::{Ipv4Addr, TcpListener};
use std::sync::atomic::{AtomicU32, Ordering};

const FIRST_PORT: u32 = 20_000;
/// The number of ports from `FIRST_PORT` to the beginning of the usual ephemeral range.
const PORT_COUNT: u32 = 12_768;
/// The distance between the first ports that processes with consecutive ids try.
const STEP_PER_PROCESS: u32 = 61;

/// Returns `count` free ports. This process returns each port only once.
pub(crate) fn free(count: usize) -> Vec<u16> {
    static NEXT: AtomicU32 = AtomicU32::new(0);
    let offset = std::process::id().wrapping_mul(STEP_PER_PROCESS);
    let candidate = || {
        let step = NEXT.fetch_add(1, Ordering::Relaxed);
        assert!(step < PORT_COUNT, "no free port on loopback");
        FIRST_PORT + offset.wrapping_add(step) % PORT_COUNT
    };
    std::iter::repeat_with(candidate)
        .map(|port| u16::try_from(port).expect("the range ends below 65536"))
        .filter(|&port| TcpListener::bind((Ipv4Addr::LOCALHOST, port)).is_ok())
        .take(count)
        .collect()
}
