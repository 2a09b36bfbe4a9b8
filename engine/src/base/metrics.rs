//! The names of all metrics, with their kinds and labels.
//!
//! [`Engine::answer`](crate::Engine::answer) serves them as Prometheus text. They also go through the `metrics` facade,
//! version 0.25: install a recorder of your choice, such as `metrics-exporter-prometheus`. A recorder that is
//! installed after the engine starts misses earlier counts.
//!
//! Values are published four times a second from the engine's own counts. To tell several engines of one process apart, see
//! [`Builder::metric_label`](crate::Builder::metric_label).

mod claims;
mod labels;
pub(crate) mod names;
mod recorder;
pub(crate) mod registry;
pub(crate) mod series;
#[cfg(test)]
mod tests;
mod text;

pub(crate) use self::claims::LabelClaim;
pub(crate) use self::labels::Labels;
pub use self::names::*;
pub(crate) use self::registry::{
    Registry, count_metadata_loss, count_one, inherited, sample, series,
};
pub use self::text::Text;
