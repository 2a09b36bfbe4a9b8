//! An ordered stream, as pipelined outputs: the stream takes the producer's place, and the `Ack` is the acknowledgement.
//!
//! ```text
//!   core --> worker --> core --Send--> stream --> application --Ack--> inbox --> core
//! ```
//!
//! The core knows three responses to a send: acknowledged, failed and not sent. Any other outcome, such as a permanent failure,
//! is attached to its record, which is reported as not sent. The worker then returns that outcome for the rerun, so it has the
//! same effect as a handler's.

mod overdue;

use std::sync::{Arc, Weak};

use foldhash::HashMap;
use keyway_core::{Epoch, LaneIndex, PartitionSlot, Sending, Timestamp};
use keyway_offsets::Offset;
use slab::Slab;

use self::overdue::OverdueAcks;
use super::Writes;
use crate::api::failure::FailureAction;
use crate::api::outcome::Outcome;
use crate::api::record::{Message, Record, SharedRecord};
use crate::api::stream::{AbandonedLane, LaneChannel, StreamAck, StreamSender, Ticket};
use crate::base::replies::Replies;
use crate::cluster::notify::{notify_done, notify_observer};
use crate::config::resolved::Settings;
use crate::member::awaited::Awaited;
use crate::member::context::Context;
use crate::member::gate::EngineCore;
use crate::status::snapshot::Trouble;
use crate::workers::report_outcome;

/// What an observer is told of a record that comes again without having failed.
const REWOUND: &str = "the ordered stream rewinds the record's key";

pub(super) struct OrderedStream {
    sender: Arc<StreamSender>,
    replies: Replies<StreamAck>,
    /// By ticket.
    unacked: Slab<Unacked>,
    /// The core reuses its lane indexes, which bounds this.
    lanes: HashMap<LaneIndex, Lane>,
    /// The number of lanes that [need their acknowledgements](Lane::is_blocked).
    blocked_lanes: usize,
    outgoing: Vec<(Record, Ticket)>,
    acknowledged: Vec<Sending<Message>>,
    /// The assignments whose fetches the core has paused.
    paused: HashMap<PartitionSlot, Option<Epoch>>,
    /// True if a rate limit or a delay can fill the buffers, which no flush would relieve.
    is_throttled: bool,
    overdue: OverdueAcks,
}

/// A record that is in the stream or with the application.
struct Unacked {
    sending: Sending<Message>,
    sequence: u64,
    /// When it was first seen with the application, or `NEVER`.
    yielded_at: Timestamp,
}

struct Lane {
    channel: Arc<LaneChannel>,
    unacked: u32,
    /// At most the window of the core's pipeline, which restarts at one record after a rewind.
    window: u32,
    /// The lowest record that has to run again. The outcomes of later ones don't count.
    first_nack: Option<(Offset, Weak<SharedRecord>)>,
}

impl Writes {
    pub(crate) fn has_ordered_stream(&self) -> bool {
        self.stream.is_some()
    }

    /// Call it while the core has no pending send. Successes wait for [`Writes::apply_stream_acks`].
    pub(crate) fn on_stream_ack(
        &mut self,
        core: &mut EngineCore,
        cx: &Context,
        ack: StreamAck,
        now: Timestamp,
    ) {
        if let Some(stream) = &mut self.stream {
            stream.on_ack(core, cx, ack, now);
        }
    }

    pub(crate) fn apply_stream_acks(&mut self, core: &mut EngineCore, cx: &Context) {
        if let Some(stream) = self
            .stream
            .as_mut()
            .filter(|it| !it.acknowledged.is_empty())
        {
            core.outputs_written(stream.acknowledged.drain(..), cx.now());
        }
    }

    /// Records that the core pauses or resumes a partition's fetches.
    pub(crate) fn on_fetch_change(&mut self, cx: &Context, slot: PartitionSlot, is_paused: bool) {
        match &mut self.stream {
            Some(stream) if is_paused => stream.paused.insert(slot, cx.slots.epoch(slot)),
            Some(stream) => stream.paused.remove(&slot),
            None => None,
        };
    }

    pub(crate) fn overdue_acks(&mut self, cx: &Context, now: Timestamp) -> Vec<Trouble> {
        self.stream.as_mut().map_or_else(Vec::new, |it| {
            it.overdue.troubles(&mut it.unacked, &it.sender, cx, now)
        })
    }

    /// Returns true while an awaited record of the ordered stream is unacknowledged.
    pub(crate) fn awaits_stream_ack(&self, cx: &Context, awaited: &Awaited) -> bool {
        let stream = self.stream.as_ref();
        stream.is_some_and(|it| it.awaited(cx, awaited).next().is_some())
    }

    /// Stops listening to the ordered stream's acknowledgements. Returns the lanes that have awaited records with the application.
    pub(crate) fn abandon_stream_acks(
        &mut self,
        cx: &Context,
        awaited: &Awaited,
    ) -> Vec<AbandonedLane> {
        let Some(stream) = &mut self.stream else {
            return Vec::new();
        };
        let mut lanes = std::mem::take(&mut stream.lanes);
        let records = stream.awaited(cx, awaited);
        let lanes = records.filter_map(|record| lanes.remove(&record.sending.at.lane));
        lanes.map(|lane| AbandonedLane::new(lane.channel)).collect()
    }

    pub(crate) fn needs_stream_acks(&self, core: &EngineCore, cx: &Context) -> bool {
        self.stream
            .as_ref()
            .is_some_and(|it| it.needs_acks(core, cx))
    }
}

impl OrderedStream {
    pub(super) fn of(settings: &Settings, replies: Replies<StreamAck>) -> Option<Self> {
        let route = settings
            .routes
            .iter()
            .find(|route| route.needs.is_ordered_stream)?;
        let rates = [
            settings.rate,
            settings.group_rate,
            route.rates.topic,
            route.rates.key,
        ];
        let sender = route.needs.stream.clone()?;
        Some(Self {
            overdue: OverdueAcks::new(route.stuck_after),
            sender,
            replies,
            unacked: Slab::new(),
            lanes: HashMap::default(),
            blocked_lanes: 0,
            outgoing: Vec::new(),
            acknowledged: Vec::new(),
            paused: HashMap::default(),
            is_throttled: rates.iter().any(Option::is_some) || !route.overload.delay.is_zero(),
        })
    }

    fn awaited<'s>(
        &'s self,
        cx: &'s Context,
        awaited: &'s Awaited,
    ) -> impl Iterator<Item = &'s Unacked> {
        let records = self.unacked.iter().map(|(_, record)| record);
        records.filter(|record| {
            let at = &record.sending.at;
            awaited.has_slot(at.slot)
                && cx.slots.epoch(at.slot) == Some(at.epoch)
                && !awaited.is_stuck(record.yielded_at)
        })
    }

    /// Queues a record for the next [`OrderedStream::flush`].
    pub(super) fn send(
        &mut self,
        core: &mut EngineCore,
        cx: &Context,
        mut sending: Sending<Message>,
        now: Timestamp,
    ) {
        let at = sending.at;
        let (Some(fence), false) = (cx.shared.admit(at.slot, at.epoch), sending.held_back) else {
            return rerun(core, cx, sending, now);
        };
        let new_lane = || Lane {
            channel: LaneChannel::new(self.replies.clone()),
            unacked: 0,
            window: u32::MAX,
            first_nack: None,
        };
        let lane = self.lanes.entry(at.lane).or_insert_with(new_lane);
        self.blocked_lanes -= usize::from(lane.is_blocked());
        // After a nack, the core sends nothing of the lane until it has rewound it.
        if lane.first_nack.is_some() {
            *lane = Lane {
                window: 1,
                ..new_lane()
            };
        }
        lane.unacked += 1;
        self.blocked_lanes += usize::from(lane.is_blocked());
        let shared = sending.payload.into_shared();
        sending.payload = Message::Shared(Arc::clone(&shared));
        let record = Record::new(Message::Shared(shared), &at, fence, Arc::clone(&cx.shared));
        let id = self.sender.next_ticket(self.unacked.vacant_key());
        self.unacked.insert(Unacked {
            sending,
            sequence: id.sequence,
            yielded_at: Timestamp::NEVER,
        });
        let ticket = Ticket {
            id,
            channel: Arc::clone(&lane.channel),
        };
        self.outgoing.push((record, ticket));
    }

    pub(super) fn flush(&mut self) {
        if !self.outgoing.is_empty() {
            self.sender.enqueue(self.outgoing.drain(..));
        }
    }

    fn on_ack(
        &mut self,
        core: &mut EngineCore,
        cx: &Context,
        StreamAck { id, outcome }: StreamAck,
        now: Timestamp,
    ) {
        let Some(Unacked { mut sending, .. }) = self.unacked.try_remove(id.index) else {
            return;
        };
        let is_skipped = matches!(outcome, Outcome::Skip);
        match outcome {
            Outcome::Done | Outcome::Skip => {}
            Outcome::DoneWith(update) => sending.update = Some(update),
            nack => return self.on_nack(core, cx, sending, nack, now),
        }
        self.record_response(sending.at.lane, |lane| {
            lane.window = lane.window.saturating_add(1);
        });
        sending.payload = notify_done(
            cx.observer(),
            &sending.at,
            sending.payload,
            is_skipped,
            &cx.shared,
        );
        self.acknowledged.push(sending);
    }

    fn on_nack(
        &mut self,
        core: &mut EngineCore,
        cx: &Context,
        mut sending: Sending<Message>,
        nack: Outcome,
        now: Timestamp,
    ) {
        let (at, record) = (sending.at, sending.payload.into_shared());
        sending.payload = Message::Shared(Arc::clone(&record));
        let is_first = self.record_response(at.lane, |lane| lane.record_nack(at.offset, &record))
            == Some(true);
        match nack {
            _ if !is_first => {}
            Outcome::NotTaken => {}
            Outcome::Failed(failure)
                if matches!(failure.action(), FailureAction::Retry(_))
                    && (cx.shared.cancelled(at.slot, at.epoch) || self.sender.is_dropped()) => {}
            Outcome::Failed(failure) if failure.action() == FailureAction::Retry(None) => {
                let record = Record::new(sending.payload, &at, 0, Arc::clone(&cx.shared));
                report_outcome(failure.clone().into(), &record, cx.observer());
                sending.payload = record
                    .into_parts()
                    .0
                    .with_reason(failure.reason(), &cx.shared);
                return core.outputs_failed(sending, now);
            }
            other => drop(record.replace_nack(Some(other))),
        }
        rerun(core, cx, sending, now);
    }

    fn record_response<T>(
        &mut self,
        index: LaneIndex,
        update: impl FnOnce(&mut Lane) -> T,
    ) -> Option<T> {
        let lane = self.lanes.get_mut(&index)?;
        self.blocked_lanes -= usize::from(lane.is_blocked());
        lane.unacked -= 1;
        let result = update(lane);
        self.blocked_lanes += usize::from(lane.is_blocked());
        Some(result)
    }

    /// Returns true if the stream has all records that can start, and a key or a partition needs their acknowledgements to go on.
    fn needs_acks(&self, core: &EngineCore, cx: &Context) -> bool {
        let (buffered, running) = core.load();
        if running > 0 {
            return false;
        }
        if self.blocked_lanes > 0 && buffered > self.unacked.len() {
            return true;
        }
        if self.is_throttled && 2 * self.unacked.len() < buffered {
            return false;
        }
        let mut paused = self.paused.iter();
        core.is_full()
            || paused.any(|(&slot, &epoch)| {
                cx.slots.epoch(slot) == epoch && core.has_writes_in_flight(slot)
            })
    }
}

impl Lane {
    /// Returns true if the lane has recovered from a failure, and fills its window. A retry waits for the application's timer,
    /// or keys that keep failing would cut everyone's batches short.
    fn is_blocked(&self) -> bool {
        self.window > 1 && self.unacked >= self.window
    }

    /// Returns true if this is now the lane's first record that has to run again.
    fn record_nack(&mut self, offset: Offset, record: &Arc<SharedRecord>) -> bool {
        if self
            .first_nack
            .as_ref()
            .is_some_and(|(first, _)| *first < offset)
        {
            return false;
        }
        let previous = self.first_nack.replace((offset, Arc::downgrade(record)));
        if let Some(later) = previous.and_then(|(_, record)| record.upgrade()) {
            later.replace_nack(None);
        }
        true
    }
}

/// Returns a record to its lane without using an attempt. The observer has seen its start, so it gets an end.
fn rerun(core: &mut EngineCore, cx: &Context, mut sending: Sending<Message>, now: Timestamp) {
    sending.payload = notify_observer(
        cx.observer(),
        &sending.at,
        sending.payload,
        &cx.shared,
        |observer, record| observer.failed(record, REWOUND),
    );
    core.outputs_not_sent(sending, now);
}
