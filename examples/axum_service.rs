//! An engine inside a web service: a tower stack handles the records, axum serves the probes and the status page, and one
//! signal shuts both down.
//!
//! `cargo run --example axum_service` uses an in-process broker, and prints the address of the page. Ctrl-C stops it.

use std::sync::Arc;
use std::time::Duration;

use axum::Router;
use axum::extract::State;
use axum::http::{Method, StatusCode, Uri, header};
use axum::response::IntoResponse;
use keyway::rdkafka::producer::{BaseProducer, BaseRecord, Producer};
use keyway::testing::MockBroker;
use keyway::{ClientConfig, Engine, Failure, Keyway, Record};
use tokio::net::TcpListener;
use tower::{BoxError, ServiceBuilder, ServiceExt};

async fn charge(record: Record) -> Result<(), BoxError> {
    println!("charged {}", record.id());
    Ok(())
}

/// Serves `/`, `/status`, `/metrics`, `/live` and `/ready`.
async fn status(State(engine): State<Arc<Engine>>, method: Method, uri: Uri) -> impl IntoResponse {
    let answer = engine.answer(
        method.as_str(),
        uri.path_and_query().map_or("/", |target| target.as_str()),
    );
    let status = StatusCode::from_u16(answer.status).unwrap_or(StatusCode::INTERNAL_SERVER_ERROR);
    (
        status,
        [(header::CONTENT_TYPE, answer.content_type)],
        answer.body,
    )
}

#[tokio::main]
async fn main() -> Result<(), BoxError> {
    let broker = broker_with_orders()?;
    // Created first, so that a signal during startup is not missed.
    let shutdown = keyway::shutdown_signal();

    let stack = ServiceBuilder::new()
        .timeout(Duration::from_secs(5))
        .concurrency_limit(8)
        .service_fn(charge);
    let engine = Keyway::connect(broker.bootstrap())
        .group("billing")
        .topics(["orders"])
        .async_handler_with(stack, |stack, record| async {
            stack.oneshot(record).await.map_err(Failure::from)
        })
        .build()?
        .start()?;
    let engine = Arc::new(engine);

    let listener = TcpListener::bind("127.0.0.1:0").await?;
    println!("http://{}/", listener.local_addr()?);
    let app = Router::new()
        .fallback(status)
        .with_state(Arc::clone(&engine));
    // The server ends after the engine, so that the probes respond during the shutdown, and a failed engine ends the process.
    let watched = Arc::clone(&engine);
    let server = axum::serve(listener, app)
        .with_graceful_shutdown(async move { drop(watched.finished().await) });

    let (report, served) =
        tokio::join!(engine.run_until(shutdown, Duration::from_secs(25)), server);
    println!("{:?}", report?);
    Ok(served?)
}

fn broker_with_orders() -> Result<MockBroker, BoxError> {
    let broker = MockBroker::start(1)?;
    broker.create_topic("orders", 1)?;
    let producer: BaseProducer = ClientConfig::new()
        .set("bootstrap.servers", broker.bootstrap())
        .create()?;
    for customer in ["ann", "bob", "ann"] {
        producer
            .send(BaseRecord::to("orders").key(customer).payload("{}"))
            .map_err(|(error, _)| error)?;
    }
    producer.flush(Duration::from_secs(30))?;
    Ok(broker)
}
