//! The rider supplier of the README and of `docs/riders.md`. The fault suite checks that they have this text.

use std::time::UNIX_EPOCH;

use keyway::{Rider, RiderContext};

pub(crate) fn stream_time(commit: &RiderContext) -> Option<Vec<u8>> {
    let now = UNIX_EPOCH.elapsed().unwrap_or_default().as_millis() as i64;
    let seen = commit.timestamp.filter(|time| *time <= now);
    Some(seen.max(time_of(&commit.rider))?.to_be_bytes().to_vec())
}

pub(crate) fn time_of(rider: &Rider) -> Option<i64> {
    Some(i64::from_be_bytes(rider.bytes()?.try_into().ok()?))
}
