//! Claims records, and stores their outputs, within the handler's transaction.
//!
//! ```text
//!   the database may have lost writes? ------------------ yes --> wait
//!   has a receipt, or lies in a pruned range? ----------- yes --> its stored outputs, if any
//!   another group's replay? ----------------------------- yes --> skip
//!   an own replay, whose handler had returned outputs? -- yes --> skip
//!   an own replay, whose record or copy was applied? ---- yes --> skip
//!   otherwise it is new
//! ```

use std::slice;
use std::sync::atomic::Ordering;

use keyway::__private::{group_of_record, permanent_failure, replay_of};
use keyway::{Failure, Outcome, Output, Record};

use crate::executor::{Executor, call, unexpected_result};
use crate::owner::Owner;
use crate::restore::RESTORED;
use crate::{Receipts, outputs};

const NO_TOPIC_ID: &str = "receipts need the topic's id, and the brokers reported none: \
                           check that they run Kafka 2.8 or later, then restart";

const STORED_TWICE: &str = "the record's outputs are stored already: pass all of them in one call of `store`, and only after `Claim::New`";

/// What a transaction must do with a record.
#[derive(Clone, Debug, PartialEq, Eq)]
#[must_use]
pub enum Claim {
    /// Apply the record in this transaction.
    New,
    /// Apply nothing, and return this outcome. It has the record's stored outputs, unless they are pruned.
    Repeat(Outcome),
}

impl Receipts {
    /// Inserts a record's receipt. Call it first in the transaction that applies the record.
    ///
    /// A frozen member's locks would block the partition's next owner. So if the session has no
    /// `idle_in_transaction_session_timeout` or `statement_timeout`, the transaction gets one of 10 s or 5 s.
    ///
    /// # Errors
    /// The executor's. [`Failure::unavailable`] from a failover or a restore until you confirm it, and while the schema is out of
    /// date. [`Failure::stop`] if the name belongs to another group, two pruners run, or the record has no topic id.
    pub async fn claim(&self, tx: &mut impl Executor, record: &Record) -> Result<Claim, Failure> {
        let mut claims = self.claim_batch(tx, slice::from_ref(record)).await?;
        claims.pop().ok_or_else(unexpected_result)
    }

    /// Like [`Receipts::claim`], with one statement for a batch. Returns a claim for each record, in order.
    ///
    /// A committed claim counts as applied. So if one record is bad, roll back and return its error for the whole batch.
    ///
    /// # Errors
    /// As [`Receipts::claim`].
    pub async fn claim_batch(
        &self,
        tx: &mut impl Executor,
        records: &[Record],
    ) -> Result<Vec<Claim>, Failure> {
        let Some(first) = records.first() else {
            return Ok(Vec::new());
        };
        self.reject_second_pruner()?;
        let positions = self.positions(records)?;
        let owner = self.check_owner(tx, group_of_record(first)).await?;
        let check = self.restore_check(first);
        let mut claims = self.insert_receipts(tx, &owner, check, positions).await?;
        for (record, claim) in records.iter().zip(&mut claims) {
            // A batch has committed this receipt and given the record up. It runs again behind a rejected output, or from a hold.
            if let Some(failure) = permanent_failure(record)
                && *claim == Claim::Repeat(Outcome::Done)
            {
                *claim = Claim::Repeat(failure.into());
            }
            let (Claim::New, Some(replay)) = (&claim, replay_of(record)) else {
                continue;
            };
            if !self.claim_replay(tx, &owner, record, &replay).await? {
                self.0.skipped_replays.fetch_add(1, Ordering::Relaxed);
                *claim = Claim::Repeat(Outcome::Skip);
            }
        }
        Ok(claims)
    }

    /// Inserts the receipts with one statement, which first makes the `check` for a restore.
    pub(crate) async fn insert_receipts(
        &self,
        tx: &mut impl Executor,
        owner: &Owner,
        check: Option<Vec<String>>,
        positions: Vec<String>,
    ) -> Result<Vec<Claim>, Failure> {
        let count = positions.len() / 2;
        let operation = if owner.locks_floors {
            "claim"
        } else {
            "claim_optimistically"
        };
        let results = match check {
            Some(mut arguments) => {
                arguments.push(operation.to_owned());
                arguments.extend(positions);
                call(tx, "unless_restored", arguments).await?
            }
            None => call(tx, operation, positions).await?,
        };
        if results == [RESTORED] {
            return Err(self.waiting_for_confirmation());
        }
        if results.len() != count {
            return Err(unexpected_result());
        }
        let claims = results.iter().map(|result| match result.as_str() {
            "new" => Ok(Claim::New),
            stored => Ok(Claim::Repeat(outcome_of(outputs::decode(stored)?))),
        });
        claims.collect()
    }

    /// Stores the outputs of a [new](Claim::New) record. Returns the outcome for the handler to return after its commit.
    ///
    /// A record that runs again gets them from its claim. Outputs that are not stored are lost then.
    ///
    /// # Errors
    /// The executor's. [`Failure::give_up`] for a second call with the same record.
    pub async fn store(
        &self,
        tx: &mut impl Executor,
        record: &Record,
        outputs: Vec<Output>,
    ) -> Result<Outcome, Failure> {
        self.store_batch(tx, &[(record, &outputs)]).await?;
        Ok(outcome_of(outputs))
    }

    /// Like [`Receipts::store`], with one statement for the new records of a batch.
    ///
    /// # Errors
    /// The executor's.
    pub async fn store_batch(
        &self,
        tx: &mut impl Executor,
        results: &[(&Record, impl AsRef<[Output]> + Sync)],
    ) -> Result<(), Failure> {
        let results = Vec::from_iter(
            results
                .iter()
                .filter(|(_, outputs)| !outputs.as_ref().is_empty()),
        );
        if results.is_empty() {
            return Ok(());
        }
        let mut arguments = self.positions(results.iter().map(|(record, _)| *record))?;
        for (_, outputs) in results {
            arguments.push(outputs::encode(outputs.as_ref())?);
        }
        match call(tx, "store", arguments).await {
            Err(failure) if failure.reason().as_str().contains("SQLSTATE 23505") => {
                Err(Failure::give_up(STORED_TWICE))
            }
            result => result.map(drop),
        }
    }

    /// Returns the records' logs, followed by their offsets.
    fn positions<'r>(
        &self,
        records: impl IntoIterator<Item = &'r Record>,
    ) -> Result<Vec<String>, Failure> {
        let (mut logs, mut offsets) = (Vec::new(), Vec::new());
        for record in records {
            let topic = record
                .topic_id()
                .ok_or_else(|| Failure::stop(NO_TOPIC_ID))?;
            logs.push(self.log(topic, record.partition()));
            offsets.push(record.offset().to_string());
        }
        logs.append(&mut offsets);
        Ok(logs)
    }
}

fn outcome_of(outputs: Vec<Output>) -> Outcome {
    if outputs.is_empty() {
        return Outcome::Done;
    }
    Outcome::Send(outputs)
}
