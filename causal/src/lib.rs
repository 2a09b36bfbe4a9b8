#![doc = include_str!("../README.md")]

mod causes;
mod channel;
mod clock;
mod cursor;
mod error;
mod gate;
mod header;
mod key_histories;
mod lineage;
mod sections;
// check: soak
mod shard;
mod topic;
mod view;

use keyway_rider::varint;

pub use causes::Causes;
pub use channel::{Channel, MAX_PARTITION, Position};
pub use clock::CausalClock;
pub use error::{CausesError, Part, ShardError};
pub use gate::{
    Blocker, CarriesCauses, CausalConfig, CausalGate, CausalStatus, CausalStop, Counters,
    GroupPartition, HeldRecord, LineageFallbacks, Reading, Scope, StampError, Whose,
};
pub use header::{HEADER, HeaderValue, ReservedHeader, find_causes, find_value, is_reserved};
pub use key_histories::KeyHistories;
pub use lineage::{Ancestor, LINEAGE_HEADER, Lineage, LineageError, LineageValue};
pub use sections::sections_of;
pub use shard::Shard;
pub use topic::{InvalidTopicId, TopicId};
pub use view::{CausesView, Entries, TopicCauses, Topics};
