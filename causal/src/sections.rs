//! Separates the application's bytes from the causal shard in a stored rider.

use keyway_rider::{Rider, Sections};

use crate::Shard;

/// Returns the sections of a commit's rider. A plain rider is a shard if it decodes as one, of whatever topic, and
/// otherwise the application's.
pub fn sections_of(rider: &Rider) -> Sections {
    let bytes = rider.bytes().unwrap_or_default();
    Sections::decode(bytes).unwrap_or_else(|| match Shard::decode(bytes) {
        Ok(_) => Sections::new(Rider::None, Some(bytes.to_vec())),
        Err(_) => Sections::new(rider.clone(), None),
    })
}
