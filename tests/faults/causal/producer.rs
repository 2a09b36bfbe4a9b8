//! A synchronous producer for the writers. It sends one record at a time, and each is acknowledged within milliseconds.

use std::sync::Arc;
use std::sync::atomic::{AtomicI64, Ordering};
use std::time::Duration;

use keyway_tests::cluster::Cluster;
use keyway_tests::wait;
use rdkafka::message::{DeliveryResult, Header, OwnedHeaders};
use rdkafka::producer::{BaseProducer, BaseRecord, ProducerContext};
use rdkafka::{ClientContext, Message as _};

use crate::fleet::WAIT_TIMEOUT;

const OFFSET_UNKNOWN: i64 = -1;
const OFFSET_REJECTED: i64 = -2;

pub(super) struct SyncProducer(BaseProducer<OffsetRecorder>);

/// The delivery callback, which stores each record's offset in its opaque.
struct OffsetRecorder;

impl ClientContext for OffsetRecorder {}

impl ProducerContext for OffsetRecorder {
    type DeliveryOpaque = Box<Arc<AtomicI64>>;

    fn delivery(&self, result: &DeliveryResult<'_>, offset: Self::DeliveryOpaque) {
        let found = match result {
            Ok(record) => record.offset(),
            Err(_) => OFFSET_REJECTED,
        };
        offset.store(found, Ordering::Relaxed);
    }
}

impl SyncProducer {
    pub(super) fn new(cluster: &Cluster) -> SyncProducer {
        let producer = cluster
            .client()
            .set("acks", "all")
            // A duplicate from a retry would be a record that the oracle does not know.
            .set("enable.idempotence", "true")
            // An isolated leader doesn't respond, so time out early and try another.
            .set("request.timeout.ms", "3000")
            .set("linger.ms", "0")
            .create_with_context(OffsetRecorder);
        SyncProducer(producer.expect("a producer"))
    }

    /// Produces one record and returns its offset.
    pub(super) fn write(
        &self,
        topic: &str,
        partition: i32,
        (key, value): (&str, &str),
        header: Option<(&str, &[u8])>,
    ) -> i64 {
        let offset = Arc::new(AtomicI64::new(OFFSET_UNKNOWN));
        let mut record = BaseRecord::with_opaque_to(topic, Box::new(Arc::clone(&offset)))
            .partition(partition)
            .key(key)
            .payload(value);
        if let Some((key, value)) = header {
            record = record.headers(OwnedHeaders::new().insert(Header {
                key,
                value: Some(value),
            }));
        }
        let sent = self.0.send(record).map_err(|(error, _)| error);
        sent.unwrap_or_else(|error| panic!("failed to queue a record for {topic}: {error}"));
        let offset = wait::until("a record's offset", WAIT_TIMEOUT, || {
            // With a timeout, `poll` would busy-wait for all of it even after the delivery report.
            self.0.poll(Duration::ZERO);
            let offset = offset.load(Ordering::Relaxed);
            (offset != OFFSET_UNKNOWN).then_some(offset)
        });
        assert_ne!(
            offset, OFFSET_REJECTED,
            "the broker rejected a record for {topic}"
        );
        offset
    }
}
