//! Records that arrive together with a batch that can't be read.

use std::collections::BTreeSet;

use rdkafka_sys::rd_kafka_resp_err_t as Rd;

use crate::kafka::native::{MessageFailure, NativeRecord};

/// Errors of a single batch. librdkafka may continue with the records after it.
const BATCH_ERRORS: [i32; 3] = [
    Rd::RD_KAFKA_RESP_ERR__NOT_IMPLEMENTED as i32,
    Rd::RD_KAFKA_RESP_ERR__BAD_MSG as i32,
    Rd::RD_KAFKA_RESP_ERR__BAD_COMPRESSION as i32,
];

pub(in crate::kafka) fn is_bad_batch(failed: &MessageFailure) -> bool {
    BATCH_ERRORS.contains(&failed.failure.code)
}

/// Drops the records that follow an unreadable batch, among those from index `from` on. If they stayed, the batch would look
/// like a gap in the log and be skipped.
pub(in crate::kafka) fn drop_after_bad_batch(
    failures: &[MessageFailure],
    records: &mut Vec<NativeRecord>,
    from: usize,
) {
    for failed in failures {
        let (true, Some(topic)) = (is_bad_batch(failed), &failed.topic) else {
            continue;
        };
        let mut index = 0;
        records.retain(|record| {
            index += 1;
            index <= from
                || record.offset() < failed.offset
                || record.partition() != failed.partition
                || record.topic_name() != topic
        });
    }
}

/// Drops the batch errors and the EOF that follow a partition's first batch error. After a wrong checksum librdkafka (2.16.0) reads
/// on in the middle of that batch, and reports those bytes as an unknown format. An EOF would move the position past the batch.
pub(super) fn drop_consequent_errors(failures: &mut Vec<MessageFailure>) {
    let mut unreadable = BTreeSet::new();
    failures.retain(|failed| {
        let partition = || (failed.topic.clone(), failed.partition);
        if failed.failure.code == Rd::RD_KAFKA_RESP_ERR__PARTITION_EOF as i32 {
            return unreadable.is_empty() || !unreadable.contains(&partition());
        }
        !is_bad_batch(failed) || unreadable.insert(partition())
    });
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::kafka::native::Failure;
    use crate::kafka::record::RecordParts;

    #[test]
    fn drops_only_records_after_bad_batch() {
        let new_record =
            |(partition, offset)| NativeRecord::synthetic(RecordParts::new("t", partition, offset));
        let mut records: Vec<_> = [(0, 9), (0, 1), (0, 2), (1, 7), (0, 5)]
            .map(new_record)
            .into();
        let failed = |code| MessageFailure {
            failure: Failure::of_code(code),
            topic: Some("t".to_owned()),
            partition: 0,
            offset: 3,
        };
        drop_after_bad_batch(
            &[failed(Rd::RD_KAFKA_RESP_ERR__PARTITION_EOF as i32)],
            &mut records,
            1,
        );
        assert_eq!(records.len(), 5);
        drop_after_bad_batch(&[failed(BATCH_ERRORS[0])], &mut records, 1);
        let remaining: Vec<_> = records
            .iter()
            .map(|record| (record.partition(), record.offset()))
            .collect();
        assert_eq!(
            remaining,
            [(0, 9), (0, 1), (0, 2), (1, 7)],
            "the record before `from` is kept"
        );
    }

    #[test]
    fn later_batch_errors_and_eof_are_dropped() {
        let (checksum, format) = (BATCH_ERRORS[1], BATCH_ERRORS[0]);
        let out_of_range = Rd::RD_KAFKA_RESP_ERR__AUTO_OFFSET_RESET as i32;
        let eof = Rd::RD_KAFKA_RESP_ERR__PARTITION_EOF as i32;
        let errors = [
            (0, checksum),
            (0, format),
            (1, out_of_range),
            (0, out_of_range),
            (1, eof),
            (1, format),
            (0, eof),
        ];
        let mut failures = Vec::from(errors.map(|(partition, code)| MessageFailure {
            failure: Failure::of_code(code),
            topic: Some("t".to_owned()),
            partition,
            offset: 3,
        }));
        drop_consequent_errors(&mut failures);
        let remaining = failures.iter().map(|it| (it.partition, it.failure.code));
        assert!(remaining.eq([errors[0], errors[2], errors[3], errors[4], errors[5]]));
    }
}
