//! The order of each lane's outputs. A resent output would land after those of a later record, so that is either prevented or
//! reported.
//!
//! The lane indexes stay valid: a lane keeps its entry in the core's table as long as it has a record.

use std::collections::VecDeque;
use std::collections::hash_map::Entry;

use foldhash::HashMap;
use keyway_core::{LaneIndex, Sending};

use crate::api::record::Message;
use crate::cluster::jobs::writes::{Job, OutputsJob};

pub(super) enum SendLanes {
    /// A lane's outputs are sent one record at a time. Holds the lanes whose outputs are being sent, each with the jobs that wait
    /// behind them. The core starts a lane's next record only after the acknowledgement, so those are of one handler batch.
    Serial(HashMap<LaneIndex, VecDeque<OutputsJob>>),
    /// All outputs are sent at once. Indexed by lane.
    Pipelined(Vec<NewestJobs>),
}

/// The highest numbers of a lane's jobs that have sent a message, and that had one acknowledged.
#[derive(Clone, Copy, Default)]
pub(super) struct NewestJobs {
    sent: u64,
    written: u64,
}

impl SendLanes {
    pub(super) fn new(is_pipelined: bool) -> Self {
        if is_pipelined {
            Self::Pipelined(Vec::new())
        } else {
            Self::Serial(HashMap::default())
        }
    }

    /// Returns the job if it may be written immediately, which a dead letter always may. Otherwise queues it.
    pub(super) fn enter(&mut self, job: Job) -> Option<Job> {
        match (self, job) {
            (Self::Serial(lanes), Job::Outputs(job)) => match lanes.entry(job.sending.at.lane) {
                Entry::Occupied(queued) => {
                    queued.into_mut().push_back(job);
                    None
                }
                Entry::Vacant(idle) => {
                    idle.insert(VecDeque::new());
                    Some(Job::Outputs(job))
                }
            },
            (_, job) => Some(job),
        }
    }

    /// Records that a job has sent a message. Returns true if a later job of its lane has done so before.
    pub(super) fn record_send(&mut self, lane: LaneIndex, job: u64) -> bool {
        let Self::Pipelined(newest) = self else {
            return false;
        };
        let lane = lane.0 as usize;
        if newest.len() <= lane {
            newest.resize(lane + 1, NewestJobs::default());
        }
        let newest = &mut newest[lane].sent;
        *newest = job.max(*newest);
        *newest > job
    }

    /// Records that a message of a job was acknowledged.
    pub(super) fn record_written(&mut self, lane: LaneIndex, job: u64) {
        if let Self::Pipelined(newest) = self {
            let newest = &mut newest[lane.0 as usize].written;
            *newest = job.max(*newest);
        }
    }

    /// Forgets the sends without an acknowledgement, while none is in flight. They are all resent, so they overtake nothing.
    pub(super) fn forget_unwritten(&mut self) {
        if let Self::Pipelined(lanes) = self {
            for newest in lanes {
                newest.sent = newest.written;
            }
        }
    }

    /// Records that a record's outputs were acknowledged. Returns the lane's next job.
    pub(super) fn sent(&mut self, lane: LaneIndex) -> Option<Job> {
        let Self::Serial(lanes) = self else {
            return None;
        };
        let mut queued = lanes.remove(&lane)?;
        let next = queued.pop_front()?;
        lanes.insert(lane, queued);
        Some(Job::Outputs(next))
    }

    /// Records that a record's outputs could not be sent. Returns the outputs queued behind them in the lane, which
    /// must not be written either.
    pub(super) fn failed(&mut self, lane: LaneIndex) -> impl Iterator<Item = Sending<Message>> {
        let queued = match self {
            Self::Serial(lanes) => lanes.remove(&lane),
            Self::Pipelined(_) => None,
        };
        queued.into_iter().flatten().map(|job| job.sending)
    }

    pub(super) fn clear(&mut self) {
        if let Self::Serial(lanes) = self {
            lanes.clear();
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_written_jobs_overtake_after_purge() {
        let (mut lanes, lane) = (SendLanes::new(true), LaneIndex(0));
        for job in 1..=4 {
            lanes.record_send(lane, job);
        }
        lanes.record_written(lane, 2);
        lanes.forget_unwritten();
        let overtaken = [1, 3, 4].map(|job| lanes.record_send(lane, job));
        assert_eq!(overtaken, [true, false, false]);
    }

    #[test]
    fn resend_behind_later_job_is_overtaken() {
        let mut lanes = SendLanes::new(true);
        let sends = [
            (3, 1),
            (3, 1),
            (0, 2),
            (3, 1),
            (3, 4),
            (3, 1),
            (3, 4),
            (0, 2),
        ];
        let overtaken = sends.map(|(lane, job)| lanes.record_send(LaneIndex(lane), job));
        assert_eq!(
            overtaken,
            [false, false, false, false, false, true, false, false]
        );
    }
}
