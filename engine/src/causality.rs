//! Stamps records for [causal delivery](crate::Causal) in a plain producer, and describes why a causal member stopped.
//!
//! A record's *stamp* is the header [`HEADER`]. It lists the record's causes: the highest [`Position`] (offset) that its sender
//! had read in each [`Channel`] (partition).
//!
//! | to | use |
//! |---|---|
//! | stamp the records that you send | [`CausalClock`] |
//! | read or build a stamp, as in a test | [`Causes`] |
//! | match on the reason for a stop | [`CausalStop`], [`StampError`] |

pub use keyway_causal::{
    CausalClock, CausalStop, Causes, CausesError, Channel, HEADER, InvalidTopicId, LINEAGE_HEADER,
    LineageFallbacks, Position, ReservedHeader, StampError, TopicId,
};
