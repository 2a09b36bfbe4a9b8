//! Events for the status, and log lines for troubles that last.

use std::collections::BTreeMap;
use std::time::Duration;

use keyway_core::{CircuitState, RouteId, Timestamp};

use crate::cluster::Cluster;
use crate::health::NotReady;
use crate::kafka::TopicPartition;
use crate::member::{Member, Which};
use crate::metrics;
use crate::status::{Event, Status, Trouble, TroubleKind};

/// The time after which a trouble is an event. Failures that heal sooner would push all else out of the list.
const LASTS: Duration = Duration::from_secs(10);

/// The time between two log lines about something that lasts, so that the end of any log has it.
const REPEAT_EVERY: Duration = Duration::from_secs(300);

/// The most partitions that an event names.
const MOST_NAMED: usize = 4;

/// The things that last, each with the time at which it began or was last logged.
#[derive(Default)]
pub(super) struct Lasting {
    troubles: BTreeMap<TroubleKind, Timestamp>,
    reasons: BTreeMap<&'static str, Timestamp>,
    open_circuits: Vec<RouteId>,
}

/// Returns true, and notes the time, if a line is to be repeated.
fn is_due(told: &mut Timestamp, now: Timestamp) -> bool {
    let is_due = now.since(*told) >= REPEAT_EVERY;
    if is_due {
        *told = now;
    }
    is_due
}

fn listed(partitions: &[TopicPartition]) -> String {
    let names = partitions.iter().map(ToString::to_string);
    match partitions.len() {
        1 => format!("{} is", partitions[0]),
        2..=MOST_NAMED => format!("{} are", names.collect::<Vec<_>>().join(", ")),
        number => format!("{number} partitions are"),
    }
}

impl<C: Cluster> Member<C> {
    pub(in crate::member) fn note_event(&mut self, what: &'static str, text: String) {
        let at = self.shared.clock().wall_millis();
        self.state
            .publishing
            .history
            .note_event(Event { at, what, text });
    }

    /// Notes that partitions are `assigned`, `revoked` or `lost`.
    pub(in crate::member) fn note_rebalance(
        &mut self,
        what: &'static str,
        partitions: &[TopicPartition],
    ) {
        metrics::count_one(metrics::REBALANCES, what);
        if !partitions.is_empty() {
            self.note_event(what, format!("{} {what}", listed(partitions)));
        }
    }

    /// Notes that partitions are `paused` or `resumed`.
    pub(in crate::member) fn note_pause(&mut self, what: &'static str, which: &Which) {
        let text = match which {
            Which::All => format!("all partitions are {what}"),
            Which::Some(partitions) => format!("{} {what}", listed(partitions)),
        };
        self.note_event(what, text);
    }

    /// Notes that a circuit has opened or closed. Its probes are no events.
    pub(in crate::member) fn note_circuit(&mut self, route: RouteId, state: CircuitState) {
        let open = &mut self.state.publishing.lasting.open_circuits;
        let (what, verb) = if state == CircuitState::Closed {
            open.retain(|its| *its != route);
            ("circuit_closed", "closed")
        } else if !open.contains(&route) {
            open.push(route);
            ("circuit_opened", "opened")
        } else {
            return;
        };
        let of = self
            .slots
            .topic_of_route(route)
            .map(|topic| format!(" of {topic}"));
        self.note_event(
            what,
            format!("the circuit{} has {verb}", of.unwrap_or_default()),
        );
    }

    /// Notes the kinds of trouble that begin and end, and logs the worst of each kind that goes on.
    pub(super) fn follow_troubles(&mut self, status: &Status, now: Timestamp) {
        let mut before = std::mem::take(&mut self.state.publishing.lasting.troubles);
        let mut present = BTreeMap::new();
        // Circuits have events of their own.
        let is_event = |kind: &TroubleKind| *kind != TroubleKind::CircuitOpen;
        for trouble in &status.troubles {
            let (kind, known) = (trouble.kind, before.remove(&trouble.kind));
            if present.contains_key(&kind) || (known.is_none() && trouble.lasting < LASTS) {
                continue;
            }
            if known.is_none() && is_event(&kind) {
                self.note_event("trouble_began", trouble.to_string());
            }
            // The others are logged where they happen.
            let is_news =
                known.is_none() && matches!(kind, TroubleKind::FallsBehind | TroubleKind::MapFull);
            if is_due(present.entry(kind).or_insert(known.unwrap_or(now)), now) || is_news {
                log(trouble, status);
            }
        }
        // An open circuit hides its failing keys, which have not healed.
        if status.keys_failing() > 0 && status.routes.iter().any(|route| route.is_stopped()) {
            present.extend(before.remove_entry(&TroubleKind::KeyFails));
        }
        for kind in before.into_keys().filter(is_event) {
            self.note_event("trouble_ended", format!("no longer so: {kind}"));
        }
        self.state.publishing.lasting.troubles = present;
    }

    /// Logs the reasons for not being ready that go on, except those that are troubles too.
    pub(super) fn follow_reasons(&mut self, reasons: &[NotReady], now: Timestamp) {
        let told = &mut self.state.publishing.lasting.reasons;
        told.retain(|name, _| reasons.iter().any(|why| why.name() == *name));
        for why in reasons {
            let is_trouble = matches!(
                why,
                NotReady::Denied { .. }
                    | NotReady::CommitDenied { .. }
                    | NotReady::Unreadable { .. }
                    | NotReady::CircuitOpen { .. }
            );
            if !is_trouble && is_due(told.entry(why.name()).or_insert(now), now) {
                tracing::warn!(
                    reason = why.name(),
                    runbook = why.runbook(),
                    "the member is still not ready: {why}"
                );
            }
        }
    }
}

fn log(trouble: &Trouble, status: &Status) {
    let kind = trouble.kind;
    tracing::warn!(
        topic = trouble.topic.as_deref(),
        partition = trouble.partition().map(tracing::field::display),
        offset = trouble.offset,
        key = trouble.key.as_deref(),
        lasting = ?Duration::from_secs(trouble.lasting.as_secs()),
        behind = trouble.behind,
        error = trouble.error.as_deref(),
        listed = status.troubles.iter().filter(|other| other.kind == kind).count(),
        runbook = kind.runbook(),
        "this goes on: {kind}"
    );
}
