//! Settings as data, with their defaults and valid ranges.

// The command gets its bounds through `for_command`, which needs `serde`.
#[cfg_attr(not(feature = "serde"), allow(unreachable_pub))]
pub(crate) mod budget;
pub(crate) mod causal;
pub(crate) mod circuit_breaker;
pub(crate) mod fetch_size;
pub(crate) mod filter;
pub(crate) mod key_isolation;
pub(crate) mod limits;
pub(crate) mod resolved;
pub(crate) mod retry;
pub(crate) mod revoke_wait;
pub(crate) mod route;
pub(crate) mod sequencing;
pub(crate) mod tenants;
pub(crate) mod transactional_id;
// Without `serde`, only the admin API parses values.
#[cfg_attr(not(feature = "serde"), allow(dead_code, unreachable_pub))]
pub(crate) mod units;
