//! The rdkafka-only version: one metric and a span, without consumer lag, health probes or a status page.

use keyway::Answer;
use metrics::histogram;
use metrics_exporter_prometheus::PrometheusBuilder;
use tokio::net::TcpListener;
use tracing::{Instrument, info_span};

use super::*;

pub(crate) async fn run(
    brokers: &str,
    bank: Arc<Bank>,
    port: TcpListener,
    stop: impl Future,
) -> Result<()> {
    let consumer: StreamConsumer = ClientConfig::new()
        .set("bootstrap.servers", brokers)
        .set("group.id", "observed")
        .set("auto.offset.reset", "earliest")
        .set("enable.auto.offset.store", "false")
        .create()?;
    consumer.subscribe(&["orders"])?;
    let metrics = PrometheusBuilder::new().install_recorder()?;
    let end = async {
        let mut messages = pin!(consumer.stream().take_until(stop));
        while let Some(message) = messages.try_next().await? {
            let order: Order = serde_json::from_slice(message.payload().unwrap_or_default())?;
            let span = info_span!("charge", offset = message.offset());
            let began = Instant::now();
            bank.charge(&order).instrument(span).await?;
            histogram!("attempt_duration_seconds").record(began.elapsed());
            consumer.store_offset_from_message(&message)?;
        }
        Ok(())
    };
    serve(port, |_, _| Answer::metrics(metrics.render()), end).await
}
