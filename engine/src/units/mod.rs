//! Reads values as people write them, for [`Settings`](crate::Settings) and for the `keyway` command.

pub(crate) mod durations;
pub(crate) mod numbers;
pub(crate) mod sizes;
