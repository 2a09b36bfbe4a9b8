//! The limits on what is fetched and started: buffers, outputs in flight, rates and counts.

pub(crate) mod buffers;
pub(crate) mod fair_share;
pub(crate) mod loan;
pub(crate) mod outputs;
pub(crate) mod rate_limit;
pub(crate) mod start_limit;
pub(crate) mod watermarks;
