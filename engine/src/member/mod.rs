//! The loop of one group member. Its thread owns the cluster's connection and the core, and shares neither.
//!
//! ```text
//!   one turn:  inbox, reports --> core --> commands carried out     (inbox.rs, commands.rs)
//!              what is due: rebalances, looks, a shutdown
//!              wait for records, a wake-up or a deadline            (receive.rs)
//!              records --> core --> commands carried out            (deliver.rs)
//!              events of the cluster: rebalances, ends, errors
//! ```
//!
//! A turn never waits for a broker or a handler. Threads of `jobs/` wait for brokers and answer through the inbox.

mod assignments;
mod calls;
mod causal;
mod client_errors;
mod commands;
mod commit_hooks;
mod commits;
mod deadlines;
mod deliver;
mod denials;
mod detach;
mod early;
mod end;
mod health;
mod identities;
mod inbox;
mod intervene;
mod join;
mod letters;
mod outputs;
mod pauses;
mod preparations;
mod progress;
mod rebalance;
mod receive;
mod restores;
mod sends;
mod shutdown;
mod slots;
mod spans;
mod start;
mod status;
mod streams;
mod topics;
mod unreadable;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use keyway_core::{Arrival, Core, PartitionSlot, Timestamp};
use keyway_offsets::Offset;

use self::assignments::Assignments;
use self::calls::Calls;
pub(crate) use self::calls::Watch;
use self::causal::CausalState;
use self::client_errors::log_refusal;
use self::commands::Carrying;
use self::commit_hooks::UnderWay;
use self::commits::CommitWaiter;
use self::denials::Denials;
use self::detach::Detaching;
use self::early::Early;
use self::identities::Identities;
pub(crate) use self::inbox::{Inbound, Inbox, InboxSender, inbox};
use self::join::Joining;
use self::outputs::SendError;
use self::pauses::Pauses;
pub(crate) use self::pauses::Which;
use self::preparations::Preparations;
use self::progress::Progress;
use self::rebalance::Rebalancing;
use self::receive::Receiving;
use self::restores::Restores;
use self::shutdown::{Ending, Shutdown};
use self::slots::Slots;
pub(crate) use self::start::Parts;
use self::status::Publishing;
pub(crate) use self::topics::{Rhythm, Topics};
use crate::causal::EngineGate;
use crate::cluster::Cluster;
use crate::context::Shared;
use crate::hooks::{Hooks, SendRequest};
use crate::jobs::Defect;
use crate::kafka::{ClientError, SourceEvent, TopicPartition};
use crate::limits::{Change, Rates};
use crate::observer::Observer;
use crate::record::Message;
use crate::runbook;
use crate::status::Board;
use crate::stop::{Report, StopReason};
use crate::stream::OpenStream;
use crate::trace::OpenSpan;
use crate::workers::{Reports, Results, WorkerPool};

/// The time between two looks at a worker that is inside an attempt with others queued behind it.
const LOOK_AT_WORKERS: Duration = Duration::from_millis(1);

/// One member of a group on one cluster.
pub(crate) struct Member<C> {
    pub(crate) core: Core<Message, EngineGate>,
    pub(crate) cluster: C,
    pub(crate) slots: Slots,
    pub(crate) shared: Arc<Shared>,
    /// The workers of each route.
    pub(crate) pools: Vec<WorkerPool>,
    streams: Vec<OpenStream>,
    pub(crate) rates: Rates,
    /// The limits of each route for stuck calls.
    pub(crate) watches: Vec<Watch>,
    pub(crate) reports: Reports,
    pub(crate) inbox: Inbox,
    pub(crate) topics: Topics,
    pub(crate) assignments: Assignments,
    /// The group's id, which dead letters name.
    pub(crate) group_id: Arc<str>,
    pub(crate) observer: Option<Arc<dyn Observer>>,
    pub(crate) hooks: Hooks,
    pub(crate) board: Arc<Board>,
    pub(crate) revoke_wait: Duration,
    pub(crate) commit_timeout: Duration,
    pub(crate) record_limit: Option<u64>,
    detaching: Detaching,
    pub(crate) state: LoopState,
}

/// The part of a member that changes from turn to turn: one field for each file that keeps something.
#[derive(Default)]
pub(crate) struct LoopState {
    joining: Joining,
    rebalancing: Rebalancing,
    restores: Restores,
    identities: Identities,
    causal: CausalState,
    ending: Ending,
    pauses: Pauses,
    commit_waiters: Vec<CommitWaiter>,
    under_way: UnderWay,
    preparations: Preparations,
    /// Outputs without a record that wait for their stamp.
    sends: Vec<SendRequest>,
    commit_span: Option<OpenSpan>,
    carrying: Carrying,
    receiving: Receiving,
    /// Records on their way to the core, reused from turn to turn.
    arrivals: Vec<Arrival<Message>>,
    /// Partitions whose remaining records of this poll were given back.
    given_back: Vec<PartitionSlot>,
    early: Early,
    progress: Progress,
    publishing: Publishing,
    denials: Denials,
    calls: Calls,
    /// The reason why outputs could not be sent, by topic.
    send_errors: BTreeMap<String, SendError>,
    /// The reason why the last dead letter could not be written, and since when none could.
    letter_error: Option<(ClientError, Timestamp)>,
    /// The client's last error, unless it only says that no broker is left.
    client_error: Option<(ClientError, Timestamp)>,
}

impl<C: Cluster> Member<C> {
    /// Runs until the end.
    pub(crate) fn run(mut self) -> Result<Report, StopReason> {
        while self.turn() {}
        self.finish()
    }

    /// Does all that can be done at once, and waits for more. Returns false after the last turn: [`Member::finish`] follows.
    pub(crate) fn turn(&mut self) -> bool {
        self.board.pulse.beat(self.now());
        self.take_messages();
        let now = self.take_reports();
        if now >= self.core.next_deadline() {
            self.core.tick(now);
        }
        self.deliver_early(now);
        self.carry_out(now);
        self.progress_causal(now);
        self.heed_causal(now);
        self.send_requested();
        self.look_before_joining();
        self.progress_rebalance(now);
        self.look_when_due(now);
        self.stop_at_limit(now);
        self.watch_streams(now);
        if self.progress_shutdown(now) || self.state.ending.is_abandoned {
            return false;
        }
        self.free_queues(now);
        self.carry_out(now);
        self.answer_commit_waiters(now);
        self.publish(now);
        self.receive();
        self.take_events();
        true
    }

    fn now(&self) -> Timestamp {
        self.shared.clock().now()
    }

    fn take_messages(&mut self) {
        while let Some(message) = self.inbox.next() {
            let now = self.now();
            match message {
                Inbound::Committed(finished) => self.committed(&finished, now),
                Inbound::Transacted(transacted) => self.transacted(*transacted, now),
                Inbound::Restored(answer) => self.take_restored(answer, now),
                Inbound::Causal(answer) => self.take_causal(answer, now),
                Inbound::Looked(looked) => self.take_topics(looked, now),
                Inbound::Identified(answer) => self.take_identities(&answer, now),
                Inbound::Drain { deadline } => {
                    self.begin_shutdown(Shutdown::drain::<C>(deadline, now), now);
                }
                Inbound::Stop { deadline } => {
                    self.begin_shutdown(Shutdown::stop::<C>(deadline, now), now);
                }
                Inbound::Commit { deadline, reply } => self.request_commit(deadline, reply, now),
                Inbound::Written(reply) => self.take_writer_reply(reply, now),
                Inbound::Prepared(prepared) => self.take_prepared(prepared, now),
                Inbound::Send(request) => self.state.sends.push(request),
                Inbound::Pause(which) => {
                    self.state.pauses.pause(&which);
                    self.note_pause("paused", &which);
                    self.apply_pauses(now);
                }
                Inbound::Resume(which) => {
                    self.state.pauses.resume(&which);
                    self.note_pause("resumed", &which);
                    self.apply_pauses(now);
                }
                Inbound::Intervene(request) => {
                    // The caller may have gone.
                    let _ = request.reply.send(self.intervene(&request, now));
                }
                Inbound::Limit(change) => self.change_limit(&change, now),
                Inbound::Defect(Defect { thread, panic }) => {
                    let defect = format!("`{thread}`: {panic}");
                    self.stop_because(StopReason::Defect(defect), now);
                }
                Inbound::Abandon => self.state.ending.is_abandoned = true,
            }
        }
    }

    fn change_limit(&mut self, change: &Change, now: Timestamp) {
        tracing::info!("changing a limit: {change}");
        self.note_event("limit_changed", format!("a limit is changed: {change}"));
        match change {
            Change::Concurrency(route, calls) => self.core.set_concurrency(*route, *calls, now),
            _ => self.rates.change(change, &mut self.core, now),
        }
    }

    /// Gives the workers' reports to the core, and returns the time of the last.
    fn take_reports(&mut self) -> Timestamp {
        let mut now = self.now();
        while let Some(results) = self.reports.try_next() {
            // A retry's delay counts from this time, so it must not lie before the failure.
            now = self.now();
            self.take_results(results, now);
        }
        let completed = self.core.counters().completed;
        self.state.progress.completed(completed, now);
        now
    }

    fn take_results(&mut self, results: Results, now: Timestamp) {
        let Results {
            done,
            report,
            early,
            timings,
        } = results;
        self.state.publishing.note_timings(&timings);
        self.reports.recycle_timings(timings);
        let spent = match early {
            true => self.core.returned_early(report, now),
            false => self.core.completed_after(done, report, now),
        };
        self.reports.recycle(spent);
    }

    /// Takes the events that came with the records, once these are delivered.
    fn take_events(&mut self) {
        let now = self.now();
        while let Some(event) = self.cluster.next_event() {
            match event {
                SourceEvent::Assign(_) | SourceEvent::Revoke(_) | SourceEvent::Lost(_) => {
                    self.take_rebalance(event, now);
                }
                SourceEvent::EndOfPartition { tp, offset } => {
                    self.take_position(&tp, offset, now);
                }
                SourceEvent::OffsetOutOfRange { tp, offset, error } => {
                    self.state.denials.read(&tp);
                    tracing::warn!(
                        topic = &*tp.topic,
                        partition = %tp,
                        offset,
                        %error,
                        runbook = runbook::LOG_CUT_OFF,
                        "offset out of range: restarting the partition from its committed offset"
                    );
                    self.restore_anew(&[tp], false, now);
                }
                SourceEvent::TokenRefresh => {
                    self.cluster.renew_token();
                }
                SourceEvent::PartitionError { tp, error } => {
                    self.take_error(error, Some(&tp), now);
                }
                SourceEvent::Error(error) => self.take_error(error, None, now),
            }
        }
    }

    fn take_position(&mut self, partition: &TopicPartition, offset: i64, now: Timestamp) {
        self.state.denials.read(partition);
        let Some(slot) = self.slots.find(partition) else {
            return;
        };
        if let (Some(epoch), Some(offset)) = (self.slots.epoch(slot), Offset::new(offset)) {
            if !self.state.early.keep_end((slot, epoch), offset) {
                self.core.position_reached(slot, epoch, offset, now);
            }
        }
    }
}
