//! The result of a replay, as JSON and as text.

use std::collections::BTreeMap;

use serde::Serialize;

use crate::dead_letters::HiddenOffset;
use crate::output::{NamedError, escape};

/// The command's output.
#[derive(Debug, Default, Serialize)]
pub(super) struct Report {
    pub(super) topic: String,
    pub(super) group: String,
    pub(super) dry_run: bool,
    pub(super) keep_identity: bool,
    pub(super) letters: u64,
    pub(super) replayed_before: u64,
    pub(super) filtered_out: u64,
    pub(super) others: u64,
    pub(super) topics: BTreeMap<String, u64>,
    pub(super) new_timestamps: u64,
    pub(super) replayed: u64,
    pub(super) hidden: Vec<HiddenOffset>,
    pub(super) other_groups: Vec<String>,
    pub(super) warnings: Vec<String>,
    /// Why nothing is sent.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) error: Option<NamedError>,
}

impl Report {
    pub(super) fn to_text(&self) -> String {
        let mut text = String::new();
        for (topic, letters) in &self.topics {
            text.push_str(&format!("{letters} to {}\n", escape::line(topic)));
        }
        if self.filtered_out > 0 {
            text.push_str(&format!(
                "{} filtered out, and left for a later replay\n",
                self.filtered_out
            ));
        }
        if self.others > 0 {
            text.push_str(&format!("{} that are not dead letters\n", self.others));
        }
        if self.replayed_before > 0 {
            text.push_str(&format!(
                "{} skipped: their records were replayed before and became dead letters again. --again sends them\n",
                self.replayed_before
            ));
        }
        if self.new_timestamps > 0 {
            text.push_str(&format!(
                "{} with the current time as their timestamp, since retention would soon delete them\n",
                self.new_timestamps
            ));
        }
        if self.dry_run && self.letters > 0 {
            text.push_str(if self.keep_identity {
                    "The records keep their idempotency keys, also in later replays. If the service remembers rejections by that key, omit --keep-identity\n"
                    } else {
                    "The records get new idempotency keys, unless an earlier replay kept them. If a failed attempt may have taken effect, as after a timeout, add --keep-identity\n"
                    });
        }
        if self.error.is_some() {
            return text;
        }
        if self.dry_run {
            text.push_str(&format!(
                "{} to replay as group {}. This is a dry run: --yes sends them\n",
                self.letters,
                escape::line(&self.group)
            ));
        } else {
            text.push_str(&format!(
                "{} replayed as group {}\n",
                self.replayed,
                escape::line(&self.group)
            ));
        }
        text
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn dry_run_mentions_new_timestamps() {
        let text = |new_timestamps| {
            Report {
                dry_run: true,
                new_timestamps,
                ..Report::default()
            }
            .to_text()
        };
        assert!(text(2).contains("2 with the current time"));
        assert!(!text(0).contains("current time"));
    }

    #[test]
    fn group_name_is_escaped() {
        for dry_run in [false, true] {
            let report = Report {
                dry_run,
                group: "a\nb".to_owned(),
                ..Report::default()
            };
            assert!(report.to_text().contains(r"group a\nb"));
        }
    }

    #[test]
    fn dry_run_advises_on_identity() {
        let text = |dry_run, letters, keep_identity| {
            Report {
                dry_run,
                keep_identity,
                letters,
                ..Report::default()
            }
            .to_text()
        };
        assert!(text(true, 2, false).contains("add --keep-identity"));
        assert!(text(true, 2, true).contains("omit --keep-identity"));
        assert!(!text(true, 0, false).contains("--keep-identity"));
        assert!(!text(false, 2, false).contains("--keep-identity"));
    }
}
