//! Gathers causes again that a group has lost, from the records that it has read.
//!
//! If a commit carries no shard, the causes in it came from headers of records that the group has processed. While all
//! of these still exist they can be read once more: every partition, from the beginning of its log to the committed
//! offset. If one is missing nobody can tell its causes, and only a person may accept that.

use std::sync::Arc;
use std::time::Duration;

use keyway_causal::{CarriesCauses, Causes, CausesView, Channel, Position};

use super::{CausalSettings, Facts};
use crate::kafka::{ClientError, GroupClient, LogRange, NativeRecord, TopicPartition};
use crate::record::Message;
use crate::runbook;

/// The longest time for one question, and the longest time without a record.
const ANSWER: Duration = Duration::from_secs(10);

/// The number of records between two reports of progress.
const TELL_EVERY: u64 = 100_000;

/// Reads again everything that the group has read. `tell` takes the number of records so far, and returns false to end
/// this.
///
/// Returns `Ok(None)` if nothing is lost, or it can't be gathered again; the log says why.
///
/// # Errors
/// When the cluster does not answer.
pub(super) fn rebuild(
    settings: &CausalSettings,
    group: &GroupClient,
    facts: &Facts,
    mut tell: impl FnMut(u64) -> bool,
) -> Result<Option<Causes>, ClientError> {
    if facts.partitions.iter().all(|part| part.is_whole()) {
        return Ok(None);
    }
    let Some(wanted) = what_was_read(group, facts)? else {
        return Ok(None);
    };
    tracing::info!(
        partitions = wanted.len(),
        "gathering lost causes: reading again what the group has read"
    );
    let (mut causes, mut records) = (Causes::default(), 0);
    // The group has read no record of an aborted transaction.
    let reader = settings.beside(true)?;
    let mut reading = reader.read(&wanted, ANSWER)?;
    loop {
        let batch = reading.next(ANSWER)?;
        if batch.is_empty() {
            if reading.hidden().is_empty() {
                break;
            }
            // The group has read these records, so they were committed, and the log has changed since. They may come
            // back.
            return Err(ClientError::no_answer());
        }
        for record in batch {
            records += 1;
            if let Err(fault) = take_in(&mut causes, facts, record) {
                tracing::error!(
                    fault,
                    runbook = runbook::CAUSAL_DELIVERY,
                    "the lost causes can't be gathered: a record's header can't be read"
                );
                return Ok(None);
            }
            if records % TELL_EVERY == 0 && !tell(records) {
                return Ok(None);
            }
        }
    }
    tracing::info!(
        records,
        channels = causes.len(),
        "the lost causes are gathered"
    );
    Ok(Some(causes))
}

/// Returns the offsets that the group has read; `None` if some of them no longer exist, or belong to a topic that it
/// does not read now.
fn what_was_read(
    group: &GroupClient,
    facts: &Facts,
) -> Result<Option<Vec<(TopicPartition, LogRange)>>, ClientError> {
    let mut names = Vec::with_capacity(facts.partitions.len());
    for part in &facts.partitions {
        if facts.topic(&part.topic).is_none() {
            tracing::error!(
                topic = part.topic,
                runbook = runbook::CAUSAL_DELIVERY,
                "the lost causes can't be gathered: the group has read a topic that it no longer reads"
            );
            return Ok(None);
        }
        let number = i32::try_from(part.partition).unwrap_or(i32::MAX);
        names.push(TopicPartition::new(part.topic.as_str(), number));
    }
    let mut wanted = Vec::with_capacity(names.len());
    for (name, range) in group.log_range(&names, ANSWER)? {
        let start = range?.start;
        let its = names.iter().position(|its| *its == name);
        let Some(part) = its.map(|index| &facts.partitions[index]) else {
            continue;
        };
        if start > 0 {
            tracing::error!(
                topic = &*name.topic,
                partition = %name,
                start,
                runbook = runbook::CAUSAL_DELIVERY,
                "the lost causes can't be gathered: the log no longer begins at 0"
            );
            return Ok(None);
        }
        let end = part.committed.get();
        wanted.push((name, LogRange { start, end }));
    }
    Ok(Some(wanted))
}

fn take_in(causes: &mut Causes, facts: &Facts, record: NativeRecord) -> Result<(), String> {
    let topic = facts.topic(record.topic_name());
    let (partition, offset) = (record.partition(), record.offset());
    let channel = u32::try_from(partition)
        .ok()
        .and_then(|partition| Channel::new(topic?, partition));
    if let (Some(channel), Some(position)) = (channel, Position::new(offset)) {
        causes.merge(channel, position);
    }
    let message = Message::from(record);
    let header = message
        .causes()
        .and_then(|value| value.map(CausesView::parse).transpose());
    match header {
        Ok(Some(header)) => {
            causes.merge_header(&header);
            Ok(())
        }
        Ok(None) => Ok(()),
        Err(fault) => {
            let topic: Arc<str> = message.topic_name().into();
            Err(format!("{topic}-{partition}@{offset}: {fault}"))
        }
    }
}
