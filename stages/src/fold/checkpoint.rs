//! The note in a store that says how much of its changelog it has, and the reasons not to trust it.

use std::ops::Range;

use crate::changelog::take;
use crate::topics::ChangelogFacts;

const FORMAT: u8 = 1;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Checkpoint {
    topic: [u8; 16],
    /// The next offset of the changelog to read.
    pub(super) position: i64,
    /// A time at which the changelog had lost no tombstone that the store needs, in milliseconds since 1970.
    pub(super) as_of: i64,
    /// The highest source offset of the entries; -1 without any.
    pub(super) offset: i64,
    /// Their highest schema.
    pub(super) schema: u16,
}

impl Checkpoint {
    /// Returns the checkpoint of an empty store.
    pub(super) fn empty(facts: &ChangelogFacts, log: &Range<i64>, now: i64) -> Self {
        Self {
            topic: facts.id.unwrap_or_default(),
            position: log.start,
            as_of: now,
            offset: -1,
            schema: 0,
        }
    }

    /// Reads a checkpoint from which the rest of `log` leads to the whole state, or says why it does not.
    pub(super) fn trusted(
        bytes: &[u8],
        facts: &ChangelogFacts,
        log: &Range<i64>,
        now: i64,
    ) -> Result<Self, &'static str> {
        let checkpoint = Self::read(bytes).ok_or("its checkpoint has an unknown format")?;
        if facts.id != Some(checkpoint.topic) {
            return Err("it is of another topic with this name");
        }
        if !(log.start..=log.end).contains(&checkpoint.position) {
            return Err("its checkpoint is outside the changelog");
        }
        // A key that was cleared since would come back. The other half is for the restore itself, and for clocks that differ.
        let is_old =
            u128::from(now.abs_diff(checkpoint.as_of)) >= facts.tombstones_stay.as_millis() / 2;
        // A single offset behind it is a transaction's marker: a tombstone would be followed by its own.
        if is_old && log.end - checkpoint.position > 1 {
            return Err("compaction may have removed tombstones since its checkpoint");
        }
        Ok(checkpoint)
    }

    fn read(bytes: &[u8]) -> Option<Self> {
        let bytes = &mut bytes.strip_prefix(&[FORMAT])?;
        let checkpoint = Self {
            topic: take(bytes).ok()?,
            position: i64::from_be_bytes(take(bytes).ok()?),
            as_of: i64::from_be_bytes(take(bytes).ok()?),
            offset: i64::from_be_bytes(take(bytes).ok()?),
            schema: u16::from_be_bytes(take(bytes).ok()?),
        };
        bytes.is_empty().then_some(checkpoint)
    }

    pub(super) fn to_bytes(self) -> Vec<u8> {
        let numbers = [self.position, self.as_of, self.offset].map(i64::to_be_bytes);
        [
            &[FORMAT][..],
            &self.topic,
            numbers.as_flattened(),
            &self.schema.to_be_bytes(),
        ]
        .concat()
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    #[test]
    fn a_checkpoint_is_trusted_only_if_the_rest_of_the_log_completes_it() {
        let facts = |id| ChangelogFacts {
            partitions: 1,
            id,
            tombstones_stay: Duration::from_secs(2),
        };
        let own = facts(Some([7; 16]));
        let checkpoint = Checkpoint {
            offset: 3,
            schema: 2,
            ..Checkpoint::empty(&own, &(10..10), 5_000)
        };
        let bytes = checkpoint.to_bytes();
        for (case, facts, log, now, is_trusted) in [
            ("a tail", own, 0..20, 5_999, true),
            ("old", own, 0..20, 6_000, false),
            ("old, without a tail", own, 0..10, 9_000, true),
            ("old, before a marker", own, 0..11, 9_000, true),
            ("old, before one entry", own, 0..12, 9_000, false),
            ("the clock was set back", own, 0..20, 0, false),
            ("the log was cut", own, 0..9, 5_000, false),
            ("records were deleted", own, 11..20, 5_000, false),
            ("made anew", facts(Some([8; 16])), 0..20, 5_000, false),
            ("no id", facts(None), 0..20, 5_000, false),
        ] {
            let trusted = Checkpoint::trusted(&bytes, &facts, &log, now);
            assert_eq!(trusted.ok(), is_trusted.then_some(checkpoint), "{case}");
        }
        assert!((0..bytes.len()).all(|cut| Checkpoint::read(&bytes[..cut]).is_none()));
    }
}
