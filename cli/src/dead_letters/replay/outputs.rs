//! How a dead letter becomes a record again.

use std::collections::BTreeMap;

use keyway::__private::Retention;
use keyway::Output;
use keyway::dead_letters::DeadLetter;
use keyway::group::Group;

use super::{Args, Report};
use crate::cluster::CommandError;
use crate::cluster::retention::{self, expires_soon};

// Not a doc comment: clap would use it as the command's help.
#[derive(Clone, Debug, clap::Args)]
pub(super) struct OutputOptions {
    /// Send the records to this topic instead. Their keys decide the partition. Receipts take them for new records
    #[arg(long, value_name = "TOPIC")]
    pub(super) to: Option<String>,

    /// Give each record the idempotency key that it had before, also in later replays. Use it if a failed attempt may have
    /// taken effect, as after a timeout. Don't use it if the service remembers rejections by that key
    #[arg(long)]
    pub(super) keep_identity: bool,
}

impl OutputOptions {
    pub(super) fn destination<'a>(&'a self, dead_letter: &'a DeadLetter<'_>) -> &'a str {
        self.to.as_ref().unwrap_or(&dead_letter.story.topic)
    }
}

/// For each destination, the timestamps of the records to send.
pub(super) type Timestamps = BTreeMap<String, Vec<i64>>;

/// The options, with what is known of the destinations.
#[derive(Clone, Debug)]
pub(super) struct Outputs {
    options: OutputOptions,
    retentions: BTreeMap<String, Retention>,
}

impl Outputs {
    /// Reads each destination's retention, and counts the records in the report that get a new timestamp.
    pub(super) fn prepare(
        args: &Args,
        group: &Group,
        timestamps: Timestamps,
        report: &mut Report,
    ) -> Result<Self, CommandError> {
        let mut retentions = BTreeMap::new();
        for (topic, timestamps) in timestamps {
            let retention = match retention::read(group, &topic) {
                // The check for compaction has failed too, and says so.
                Err(_) if args.allow_stale || report.error.is_some() => Retention::UNKNOWN,
                retention => retention?,
            };
            let expiring = timestamps
                .into_iter()
                .filter(|&millis| expires_soon(retention, millis));
            report.new_timestamps += expiring.count() as u64;
            retentions.insert(topic, retention);
        }
        Ok(Self {
            options: args.outputs.clone(),
            retentions,
        })
    }

    /// Returns the original record, addressed to its source topic or to --to.
    pub(super) fn output(&self, mut dead_letter: DeadLetter<'_>) -> Output {
        if let Some(&retention) = self.retentions.get(self.options.destination(&dead_letter)) {
            // An output without a timestamp gets the time of sending.
            dead_letter
                .story
                .timestamp
                .take_if(|millis| expires_soon(retention, *millis));
        }
        if self.options.keep_identity {
            dead_letter = dead_letter.keep_identity();
        }
        match &self.options.to {
            Some(topic) => dead_letter.replay_to(topic),
            None => dead_letter.replay(),
        }
    }
}
