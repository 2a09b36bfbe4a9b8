//! The names of all metrics, with their kinds and labels.
//!
//! [`Engine::answer`](crate::Engine::answer) has them as Prometheus text. They also go through the facade of the crate `metrics`,
//! 0.24 and 0.25: install a recorder of your choice, such as `metrics-exporter-prometheus`. One that is installed after the
//! engine's start misses what was counted before.
//!
//! Values are published four times a second from the engine's own counts. To tell several engines of one process apart, see
//! [`Builder::metric_label`](crate::Builder::metric_label).

mod facades;
mod labels;
mod names;
mod publish;
mod registry;
mod series;
#[cfg(test)]
mod tests;
mod text;
mod topics;

pub(crate) use self::labels::Labels;
pub use self::names::*;
pub(crate) use self::publish::Published;
pub(crate) use self::registry::{Registry, count_one, inherited, sample, series};
pub use self::text::Text;
