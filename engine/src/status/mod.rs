//! What operators see and do: the status snapshot, health probes, metrics, HTTP responses and interventions.

pub(crate) mod health;
pub(crate) mod http;
pub(crate) mod intervention;
pub(crate) mod lag_trend;
pub(crate) mod metrics;
pub(crate) mod snapshot;
pub(crate) mod verdict;
