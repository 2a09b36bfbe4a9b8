//! The check that a source still has the partition count that its state was built with.
//!
//! The partition count decides a key's partition, so after a change keys no longer find their state. Each changelog
//! record has the count in a header. A partition that was just added has no changelog record, so the count is read from
//! another partition.

use std::ops::ControlFlow;

use keyway::__private::read_log;
use keyway::hooks::Preparation;
use keyway::{Record, TopicPartition};

use super::Fold;
use crate::changelog::source_partitions;
use crate::error::Fault;
use crate::ignore_poison;

/// How many offsets before a changelog's end, or before a checkpoint, are read to find a partition count header. The
/// last entry is followed by its transaction marker, and the remaining offsets allow for a few aborted entries.
pub(super) const TAIL_OFFSETS: i64 = 16;

impl Fold {
    /// Checks the partition count in a changelog record's header against the source's. A record without the header is
    /// accepted.
    pub(super) fn check_partition_count(&self, record: &Record) -> Result<(), Fault> {
        let count = source_partitions(record).map_err(|error| Fault::BadEntry {
            changelog: TopicPartition::new(record.topic(), record.partition()),
            offset: record.offset(),
            error,
        })?;
        match count {
            Some(built_with) if built_with != self.partitions() => {
                Err(Fault::SourceRepartitioned {
                    changelog: self.changelog.to_string(),
                    built_with,
                    has: self.partitions(),
                })
            }
            _ => Ok(()),
        }
    }

    /// Checks the partition count header in the first changelog partition that has a record near its end. After one
    /// success, later calls do nothing.
    pub(super) fn check_partition_count_elsewhere(
        &self,
        preparation: &Preparation,
    ) -> Result<(), Fault> {
        // The lock is held while reading, so that concurrent restores wait for one shared result.
        let mut is_checked = ignore_poison(self.is_partition_count_checked.lock());
        for partition in 0..self.partitions() as i32 {
            if *is_checked {
                break;
            }
            let changelog = self.changelog(partition);
            let log = preparation.log_range(&changelog)?;
            if log.is_empty() {
                continue;
            }
            let mut result = None;
            let tail = log.end - TAIL_OFFSETS;
            read_log(preparation, &changelog, log, tail, |record| {
                result = Some(self.check_partition_count(record));
                ControlFlow::Break(())
            })?;
            *is_checked = result.transpose()?.is_some();
        }
        *is_checked = true;
        Ok(())
    }
}
