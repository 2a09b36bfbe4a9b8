//! Applies a replayed dead letter only if neither its record nor another copy was applied.
//!
//! A dead letter can be written twice and replayed twice, at any time. So a replay also claims its record's first position, in a
//! log that is never pruned. A record that was applied and still became a dead letter has its receipt copied there.

use keyway::__private::{Replay, ranges_of_member, ranges_of_record};
use keyway::{Engine, Failure, Outcome, Record, TopicPartition};

use crate::executor::{Executor, call};
use crate::owner::Owner;
use crate::{Claim, Receipts};

/// The max offsets in one statement, to stay within its timeout.
const MAX_OFFSETS: usize = 10_000;

impl Receipts {
    /// Returns true if this transaction must apply a replay, whose own position is new.
    pub(crate) async fn claim_replay(
        &self,
        tx: &mut impl Executor,
        owner: &Owner,
        record: &Record,
        replay: &Replay,
    ) -> Result<bool, Failure> {
        if !owner.is_or_was(&replay.group) {
            return Ok(false);
        }
        let first = &replay.first.id;
        let had_outputs = match replay.first.topic_id {
            _ if replay.had_outputs => true,
            // Another record may have had this position before the topic was recreated.
            None => return Ok(true),
            Some(topic) => {
                let log = self.log(topic, first.partition);
                let partition = TopicPartition::new(first.topic.as_str(), first.partition);
                // A replay that has waited for the database can be ahead of the pruner.
                let next =
                    ranges_of_record(record).dead_letters(self.id(), &partition, first.offset, 1);
                if next == [first.offset] {
                    keep(tx, &log, &next).await?;
                }
                let position = vec![replay_log(&log), first.offset.to_string()];
                match self.insert_receipts(tx, owner, None, position).await?[..] {
                    [Claim::New] => return Ok(true),
                    [Claim::Repeat(Outcome::Send(_))] => true,
                    _ => false,
                }
            }
        };
        // Sending them now could put an old value behind newer ones of its key.
        if had_outputs {
            tracing::warn!(
                record = %first,
                "skipping a replay whose record was applied, but whose outputs may not have been sent: publish those yourself"
            );
        }
        Ok(false)
    }

    /// Keeps the receipts of a partition's dead letters. Call it after reading the commit, and before pruning up to that.
    pub(crate) async fn keep_dead_letters(
        &self,
        pool: &mut impl Executor,
        engine: &Engine,
        partition: &TopicPartition,
        log: &str,
    ) -> Result<(), Failure> {
        let ranges = ranges_of_member(engine);
        loop {
            let offsets = ranges.dead_letters(self.id(), partition, 0, MAX_OFFSETS);
            if !offsets.is_empty() {
                keep(pool, log, &offsets).await?;
                ranges.forget_dead_letters(self.id(), partition, &offsets);
            }
            if offsets.len() < MAX_OFFSETS {
                return Ok(());
            }
        }
    }
}

fn replay_log(log: &str) -> String {
    format!("{log}.replayed")
}

async fn keep(executor: &mut impl Executor, log: &str, offsets: &[i64]) -> Result<(), Failure> {
    let mut arguments = vec![log.to_owned(), replay_log(log)];
    arguments.extend(offsets.iter().map(i64::to_string));
    call(executor, "keep", arguments).await.map(drop)
}
