//! An ordered stream. Its rows wait in their lanes' pipelines, as outputs do, until the application acknowledges them.
//!
//! ```text
//!   core --> worker --> core --Stream--> stream --> application --Ack--> inbox --> core
//! ```
//!
//! The core knows three responses to a send: acknowledged, failed and not sent. Any other outcome, such as a permanent failure,
//! is attached to its record, which is reported as not sent. The worker then returns that outcome for the rerun, so it has the
//! same effect as a handler's.

mod overdue;
mod requests;

use std::sync::{Arc, Weak};

use foldhash::{HashMap, HashSet};
use keyway_core::{Epoch, LaneIndex, PartitionSlot, Sending, TaskRef, Timestamp};
use keyway_offsets::Offset;
use slab::Slab;

use self::overdue::OverdueAcks;
pub(crate) use self::requests::Handover;
use self::requests::{Rows, Stage};
use super::Writes;
use crate::api::failure::FailureAction;
use crate::api::outcome::Outcome;
use crate::api::record::{Message, Record, SharedRecord};
use crate::api::stream::{
    AbandonedLane, LaneChannel, Response, StreamAck, StreamEvent, StreamSender, Ticket, TicketId,
    UnseenFlush,
};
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
    replies: Replies<StreamEvent>,
    /// By ticket.
    unacked: Slab<Unacked>,
    /// The core reuses its lane indexes, which bounds this.
    lanes: HashMap<LaneIndex, Lane>,
    /// The lanes that [fill their windows](Lane::is_full).
    full_windows: HashSet<LaneIndex>,
    /// By slot.
    partitions: Vec<Rows>,
    /// True once the application has begun a flush.
    uses_flushes: bool,
    /// The flushes that have begun since the last request was decided.
    unseen_flushes: Vec<UnseenFlush>,
    outgoing: Vec<(Record, Ticket)>,
    acknowledged: Vec<Sending<Message>>,
    /// The assignments whose fetches the core has paused.
    paused: HashMap<PartitionSlot, Option<Epoch>>,
    /// True if a rate limit or a delay can fill the buffers, which no flush would relieve.
    is_throttled: bool,
    /// True if records can wait for timers of their own, so that the oldest one of a full hole map is out alone.
    has_timed_lanes: bool,
    overdue: OverdueAcks,
}

/// A record that is in the stream or with the application.
struct Unacked {
    sending: Sending<Message>,
    sequence: u64,
    stage: Stage,
    /// When it was first seen with the application, or `NEVER`.
    yielded_at: Timestamp,
}

struct Lane {
    channel: Arc<LaneChannel>,
    unacked: u32,
    /// At most the window of the core's pipeline, which restarts at one record after a rewind.
    window: u32,
    rows: Rows,
    /// True from a failure until the next success. A flush that is only split does not count.
    is_retrying: bool,
    /// The lowest record that has to run again. The outcomes of later ones don't count.
    first_nack: Option<(Offset, Weak<SharedRecord>)>,
}

impl Writes {
    pub(crate) fn has_ordered_stream(&self) -> bool {
        self.stream.is_some()
    }

    /// Call it while the core has no pending send. Successes wait for [`Writes::apply_stream_acks`].
    pub(crate) fn on_stream_event(
        &mut self,
        core: &mut EngineCore,
        cx: &Context,
        event: StreamEvent,
        now: Timestamp,
    ) {
        let Some(stream) = &mut self.stream else {
            return;
        };
        match event {
            StreamEvent::Ack(ack) => stream.on_ack(core, cx, ack, now),
            StreamEvent::FlushBegan(ids, unseen) => stream.on_flush(&ids, unseen),
            StreamEvent::FlushEnded(acks) => {
                for ack in acks {
                    stream.on_ack(core, cx, ack, now);
                }
            }
        }
    }

    pub(crate) fn stream_record(
        &mut self,
        core: &mut EngineCore,
        cx: &Context,
        sending: Sending<Message>,
        now: Timestamp,
    ) {
        if let Some(stream) = &mut self.stream {
            stream.send(core, cx, sending, now);
        }
    }

    /// Stops waiting for the `Ack`s of these partitions, whose assignments end. Otherwise a lost one would block its key in the next.
    pub(crate) fn end_stream_rows(
        &mut self,
        core: &mut EngineCore,
        cx: &Context,
        slots: impl Iterator<Item = PartitionSlot>,
        now: Timestamp,
    ) {
        if let Some(stream) = &mut self.stream {
            stream.end_rows(core, cx, &slots.collect(), now);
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

    /// Tells `request` whether the member waits for a flush. Only then may the application get that signal again.
    pub(crate) fn request_flush(
        &mut self,
        core: &EngineCore,
        cx: &Context,
        handover: Option<Handover>,
        request: impl FnOnce(bool),
    ) {
        let Some(stream) = &mut self.stream else {
            return request(handover.is_some());
        };
        request(stream.needs_flush(core, cx, handover));
        stream.unseen_flushes.clear();
    }
}

impl OrderedStream {
    pub(super) fn of(settings: &Settings, replies: Replies<StreamEvent>) -> Option<Self> {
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
            full_windows: HashSet::default(),
            partitions: Vec::new(),
            uses_flushes: false,
            unseen_flushes: Vec::new(),
            outgoing: Vec::new(),
            acknowledged: Vec::new(),
            paused: HashMap::default(),
            is_throttled: rates.iter().any(Option::is_some) || !route.overload.delay.is_zero(),
            has_timed_lanes: route.rates.key.is_some() || !route.overload.delay.is_zero(),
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
    fn send(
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
            channel: LaneChannel::new(self.replies.clone(), &self.sender),
            unacked: 0,
            window: u32::MAX,
            rows: Rows::default(),
            is_retrying: false,
            first_nack: None,
        };
        let lane = self.lanes.entry(at.lane).or_insert_with(new_lane);
        // After a nack, the core sends nothing of the lane until it has rewound it.
        if lane.first_nack.is_some() {
            *lane = Lane {
                window: 1,
                is_retrying: lane.is_retrying,
                ..new_lane()
            };
        }
        let channel = Arc::clone(&lane.channel);
        let stage = if lane.is_retrying {
            Stage::Retry
        } else {
            Stage::Gathered
        };
        self.count(&at, stage, 1, |lane| lane.unacked += 1);
        let shared = sending.payload.into_shared();
        sending.payload = Message::Shared(Arc::clone(&shared));
        let record = Record::new(Message::Shared(shared), &at, fence, Arc::clone(&cx.shared));
        let id = self.sender.next_ticket(self.unacked.vacant_key());
        self.unacked.insert(Unacked {
            sending,
            sequence: id.sequence,
            stage,
            yielded_at: Timestamp::NEVER,
        });
        self.outgoing.push((record, Ticket { id, channel }));
    }

    pub(super) fn flush(&mut self) {
        if !self.outgoing.is_empty() {
            self.sender.enqueue(self.outgoing.drain(..));
        }
    }

    /// Returns the ticket's row, unless that has ended. Another may have its index by now.
    fn row_mut(&mut self, id: TicketId) -> Option<&mut Unacked> {
        let row = self.unacked.get_mut(id.index)?;
        (row.sequence == id.sequence).then_some(row)
    }

    fn on_flush(&mut self, ids: &[TicketId], unseen: UnseenFlush) {
        self.uses_flushes = true;
        self.unseen_flushes.push(unseen);
        for &id in ids {
            if let Some(row) = self.row_mut(id) {
                let at = row.sending.at;
                let before = std::mem::replace(&mut row.stage, Stage::Flushing);
                self.count(&at, before, -1, |_| ());
                self.count(&at, Stage::Flushing, 1, |_| ());
            }
        }
    }

    fn end_rows(
        &mut self,
        core: &mut EngineCore,
        cx: &Context,
        slots: &HashSet<PartitionSlot>,
        now: Timestamp,
    ) {
        let rows = self.unacked.iter();
        let ended = rows.filter(|(_, row)| slots.contains(&row.sending.at.slot));
        for index in Vec::from_iter(ended.map(|(index, _)| index)) {
            let Unacked { sending, stage, .. } = self.unacked.remove(index);
            self.count(&sending.at, stage, -1, |_| ());
            self.lanes.remove(&sending.at.lane);
            self.full_windows.remove(&sending.at.lane);
            rerun(core, cx, sending, now);
        }
    }

    fn on_ack(
        &mut self,
        core: &mut EngineCore,
        cx: &Context,
        StreamAck { id, response }: StreamAck,
        now: Timestamp,
    ) {
        if self.row_mut(id).is_none() {
            return;
        }
        let mut row = self.unacked.remove(id.index);
        let is_skipped = matches!(response.outcome, Outcome::Skip);
        match response.outcome {
            Outcome::Done | Outcome::Skip => {}
            Outcome::DoneWith(update) => row.sending.update = Some(update),
            _ => return self.on_nack(core, cx, row, response, now),
        }
        let mut sending = row.sending;
        self.count(&sending.at, row.stage, -1, Lane::record_ack);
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
        Unacked {
            mut sending, stage, ..
        }: Unacked,
        nack: Response,
        now: Timestamp,
    ) {
        let (at, record) = (sending.at, sending.payload.into_shared());
        sending.payload = Message::Shared(Arc::clone(&record));
        sending.payload.limit_flush_rows(nack.max_flush_rows);
        let is_split = nack.max_flush_rows.is_some() && nack.outcome == Outcome::NotTaken;
        let is_first = self.count(&at, stage, -1, |lane| {
            lane.record_nack(at.offset, &record, is_split)
        });
        match nack.outcome {
            _ if is_first != Some(true) => {}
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

    /// Adds rows in this stage to the counts of the record's partition and lane, and updates that lane.
    fn count<T>(
        &mut self,
        at: &TaskRef,
        stage: Stage,
        rows: isize,
        update: impl FnOnce(&mut Lane) -> T,
    ) -> Option<T> {
        if self.partitions.len() <= at.slot.index() {
            self.partitions.resize(at.slot.index() + 1, Rows::default());
        }
        self.partitions[at.slot.index()].add(stage, rows);
        let lane = self.lanes.get_mut(&at.lane)?;
        let was_full = lane.is_full();
        lane.rows.add(stage, rows);
        let result = update(lane);
        match (was_full, lane.is_full()) {
            (false, true) => self.full_windows.insert(at.lane),
            (true, false) => self.full_windows.remove(&at.lane),
            _ => false,
        };
        Some(result)
    }
}

impl Lane {
    /// Returns true if the lane catches up after a rewind, and can have no further row out.
    fn is_full(&self) -> bool {
        !self.is_retrying && self.unacked >= self.window
    }

    fn record_ack(&mut self) {
        self.unacked -= 1;
        self.window = self.window.saturating_add(1);
        self.is_retrying &= self.first_nack.is_some();
    }

    /// Returns true if this is now the lane's first record that has to run again.
    fn record_nack(&mut self, offset: Offset, record: &Arc<SharedRecord>, is_split: bool) -> bool {
        self.unacked -= 1;
        if self
            .first_nack
            .as_ref()
            .is_some_and(|(first, _)| *first < offset)
        {
            return false;
        }
        self.is_retrying = !is_split;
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
