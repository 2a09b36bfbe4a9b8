//! Checks what the broker has stored: the snapshots of the commits, and the outputs.

use keyway::causality::{Causes, Channel, HEADER, Position};

use super::{Checker, missing_causes};
use crate::causal::chains::{CONSUMED_TOPICS, Location, RecordSet, record_number};

impl Checker<'_> {
    /// Checks that no snapshot of the commits has a complete effect with an incomplete cause.
    pub(super) fn check_snapshots(&mut self) {
        let observed = self.observed;
        self.counts.snapshots = observed.snapshots.len();
        let mut others = RecordSet::default();
        for (record, location) in observed.truth.locations.iter().enumerate() {
            if location.is_none_or(|location| location.topic >= CONSUMED_TOPICS) {
                others.insert(record);
            }
        }
        for (at, snapshot) in observed.snapshots.iter().enumerate() {
            let mut complete = RecordSet::default();
            for commit in &snapshot.commits {
                let tp = (commit.topic, commit.partition);
                complete.merge(&self.decode_commit(tp, commit.offset, &commit.metadata).0);
            }
            let mut settled = others.clone();
            settled.merge(&complete);
            for effect in complete.iter() {
                let missing = observed.truth.ancestors[effect]
                    .difference(&settled)
                    .find(|cause| self.is_in_scope(effect, *cause));
                if let Some(cause) = missing {
                    let (effect, cause) = (self.record_label(effect), self.record_label(cause));
                    self.report_violation(format!(
                        "snapshot {at} has {effect} as complete, but not its cause {cause}"
                    ));
                }
            }
            let open = observed
                .truth
                .consumed
                .values()
                .find(|record| !complete.contains(**record));
            if let (Some(open), true) = (open, at + 1 == observed.snapshots.len()) {
                self.report_violation(format!(
                    "{} is not committed at the end",
                    self.record_label(*open)
                ));
            }
        }
    }

    pub(super) fn check_outputs(&mut self) {
        let observed = self.observed;
        self.counts.outputs = observed.outputs.len();
        let mut sent = vec![0; observed.truth.locations.len()];
        for output in observed.outputs {
            let record = record_number(output.value.as_deref());
            sent[record] += 1;
            let at = format!("the output {}@{}", output.partition, output.offset);
            let mut stamps = output.headers.iter().filter(|(name, _)| name == HEADER);
            let (Some((_, Some(causal_header))), None) = (stamps.next(), stamps.next()) else {
                self.report_violation(format!("{at} does not have exactly one causal header"));
                continue;
            };
            let causes = match Causes::decode(causal_header) {
                Ok(causes) => causes,
                Err(error) => {
                    self.report_violation(format!("{at} has an invalid causal header: {error}"));
                    continue;
                }
            };
            let ancestors = observed.truth.ancestors[record].iter();
            for cause in ancestors.chain([record]) {
                let (channel, position) = observed.topics.cause(self.location(cause));
                if !causes.covers(channel, position) {
                    let (of, cause) = (self.record_label(record), self.record_label(cause));
                    self.report_violation(format!(
                        "the causal header of {at} (from {of}) lacks the cause {cause}"
                    ));
                }
            }
            if let Some(required_causes) = self.required_causes.get(&record) {
                let learned = |(channel, _): (Channel, Position)| {
                    let mut consumed = (0..CONSUMED_TOPICS).map(|topic| {
                        observed
                            .topics
                            .cause(Location {
                                topic,
                                partition: 0,
                                offset: 0,
                            })
                            .0
                            .topic()
                    });
                    consumed.all(|consumed| consumed != channel.topic())
                };
                self.counts.learned_causes += usize::from(required_causes.iter().any(learned));
                if let Some((channel, position)) = missing_causes(&causes, required_causes).first()
                {
                    let of = self.record_label(record);
                    self.report_violation(format!("the causal header of {at} (from {of}) lacks partition {channel} at offset {position}, \
                         which an earlier commit stored"));
                }
            }
        }
        for record in observed.truth.consumed.values() {
            let is_expected = match self.starts[*record].len() {
                _ if observed.mode.is_transactional => sent[*record] == 1,
                1 if !observed.mode.has_write_timeouts => sent[*record] == 1,
                _ => sent[*record] > 0,
            };
            if !is_expected {
                let (of, starts) = (self.record_label(*record), self.starts[*record].len());
                let sent = sent[*record];
                self.report_violation(format!("{of} ran {starts} times and has {sent} outputs"));
            }
        }
    }
}
