//! Lanes with a rejected output. The core may have let their later records run, but those outputs must not be written.
//!
//! ```text
//!            a rejection             the same record again          its job ends
//!   (none) -------------> stopped -------------------------> retrying ----------> (none)
//!                            '------- another record, which follows no send -----> (none)
//! ```
//!
//! A lane's index may be reused. Its first job then follows no send, and ends what was left.

use foldhash::HashMap;
use keyway_core::{LaneIndex, TaskRef};
use keyway_offsets::Offset;

#[derive(Default)]
pub(super) struct RejectedLanes(HashMap<LaneIndex, Lane>);

enum Lane {
    Stopped {
        /// The number of the oldest rejected job.
        after: u64,
        /// Its record, if that is the cause and not its topic.
        suspect: Option<Offset>,
    },
    /// The suspect's outputs are sent apart from the others, so the jobs that follow it wait here.
    Retrying { followers: Vec<usize> },
}

/// What happens to a new job.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Admission {
    Send,
    /// Each message gets a batch of its own, since it may be rejected again.
    SendAlone,
    /// It is returned by [`RejectedLanes::stop`] or [`RejectedLanes::end_retry`].
    Wait,
    Drop,
}

impl RejectedLanes {
    /// `follows` is [`Sending::follows`](keyway_core::Sending::follows), and `key` identifies the job.
    #[inline]
    pub(super) fn admit(&mut self, at: &TaskRef, follows: bool, key: usize) -> Admission {
        let Some(lane) = self.0.get_mut(&at.lane) else {
            return Admission::Send;
        };
        match lane {
            Lane::Retrying { followers } => {
                followers.push(key);
                Admission::Wait
            }
            Lane::Stopped { .. } if follows => Admission::Drop,
            Lane::Stopped { suspect, .. } if *suspect == Some(at.offset) => {
                *lane = Lane::Retrying {
                    followers: Vec::new(),
                };
                Admission::SendAlone
            }
            Lane::Stopped { .. } => {
                self.0.remove(&at.lane);
                Admission::Send
            }
        }
    }

    /// Returns true if an earlier job of this one's lane was rejected.
    pub(super) fn is_behind_rejected(&self, at: &TaskRef, number: u64) -> bool {
        matches!(self.0.get(&at.lane), Some(Lane::Stopped { after, .. }) if *after < number)
    }

    /// Records the rejection of a job that is behind no other. Returns the jobs that have waited for it.
    pub(super) fn stop(&mut self, at: &TaskRef, number: u64, is_suspect: bool) -> Vec<usize> {
        let stopped = Lane::Stopped {
            after: number,
            suspect: is_suspect.then_some(at.offset),
        };
        match self.0.insert(at.lane, stopped) {
            Some(Lane::Retrying { followers }) => followers,
            _ => Vec::new(),
        }
    }

    /// Records that a job has ended. If it was a retry, returns the jobs that have waited for it.
    #[inline]
    pub(super) fn end_retry(&mut self, lane: LaneIndex) -> Option<Vec<usize>> {
        let Lane::Retrying { followers } = self.0.get_mut(&lane)? else {
            return None;
        };
        let followers = std::mem::take(followers);
        self.0.remove(&lane);
        Some(followers)
    }
}
