//! `prosody` in pipeline mode on a real broker, with its stores in memory instead of in Cassandra.

use std::convert::Infallible;
use std::mem;

use prosody::codec::{BinaryPayload, JsonBinaryCodec};
use prosody::consumer::middleware::deduplication::DeduplicationConfiguration;
use prosody::consumer::middleware::defer::DeferConfiguration;
use prosody::consumer::middleware::monopolization::MonopolizationConfiguration;
use prosody::consumer::middleware::retry::RetryConfiguration;
use prosody::consumer::middleware::scheduler::SchedulerConfiguration;
use prosody::consumer::middleware::timeout::TimeoutConfiguration;
use prosody::consumer::{
    CommonConfiguration, ConsumerSetup, KeyedStateConfiguration, PipelineMiddlewareConfiguration,
    ProsodyConsumer,
};
use prosody::high_level::config::TriggerStoreConfiguration;
use prosody::prelude::{
    ConsumerConfiguration, ConsumerMessage, DemandType, EventContext, FallibleHandler, Trigger,
};
use prosody::telemetry::Telemetry;

use crate::contender::protocol::Task;
use crate::contender::settings::{COMMIT_INTERVAL, MAX_QUEUED};
use crate::contender::work::Work;

#[derive(Clone)]
struct Worker(Work);

impl FallibleHandler for Worker {
    type Payload = BinaryPayload;
    type Error = Infallible;
    type Output = ();

    async fn on_message<C: EventContext>(
        &self,
        _: C,
        message: ConsumerMessage<BinaryPayload>,
        _: DemandType,
    ) -> Result<(), Infallible> {
        self.0.handle_async(&message.payload().bytes).await;
        Ok(())
    }

    async fn on_timer<C: EventContext>(
        &self,
        _: C,
        _: Trigger,
        _: DemandType,
    ) -> Result<(), Infallible> {
        unreachable!("no handler schedules a timer")
    }

    async fn on_excise<C: EventContext>(
        &self,
        _: C,
        _: ConsumerMessage<()>,
        _: DemandType,
    ) -> Result<(), Infallible> {
        unreachable!("every record has a value")
    }

    async fn shutdown(self) {}
}

/// Starts the consumer alone. The high-level client would also start a peer listener and a telemetry producer.
pub async fn start(task: &Task, concurrency: usize) -> crate::Result<()> {
    let mut consumer = ConsumerConfiguration::builder();
    consumer
        .bootstrap_servers(Vec::from_iter(task.brokers.split(',').map(str::to_owned)))
        .group_id(&task.group)
        .subscribed_topics([task.topic.clone()])
        .commit_interval(COMMIT_INTERVAL)
        .max_uncommitted(task.capacity.map_or(MAX_QUEUED, |records| records as usize))
        // The probe server would listen on all interfaces.
        .probe_port(None);
    let common = CommonConfiguration {
        scheduler: SchedulerConfiguration::builder()
            .max_concurrency(concurrency)
            .build()?,
        timeout: TimeoutConfiguration::builder().build()?,
        dedup: DeduplicationConfiguration::builder().build()?,
        keyed_state: KeyedStateConfiguration::builder().build()?,
    };
    let setup = ConsumerSetup {
        consumer: &consumer.build()?,
        trigger_store: &TriggerStoreConfiguration::InMemory,
        common: &common,
    };
    let pipeline = PipelineMiddlewareConfiguration {
        retry: RetryConfiguration::builder().build()?,
        monopolization: MonopolizationConfiguration::builder().build()?,
        defer: DeferConfiguration::builder().build()?,
    };
    // Despite its name, this codec copies the bytes without parsing them.
    let consumer = ProsodyConsumer::<JsonBinaryCodec>::pipeline_consumer(
        setup,
        pipeline,
        Telemetry::new(),
        Worker(task.work),
    );
    mem::forget(consumer.await?);
    Ok(())
}
