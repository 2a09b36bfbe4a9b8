//! An engine inside a web service: a tower stack handles the records, axum serves the probes, the status page and the
//! admin API, and one signal shuts both down.
//!
//! ```sh
//! openssl rand -hex 16 > TOKENFILE
//! cargo run --example axum_service TOKENFILE
//! ```
//!
//! It uses an in-process broker, and prints the address of the page. One record fails, and blocks its key until you give
//! it up. Ctrl-C or SIGTERM stops the service.
//!
//! ```sh
//! curl -X POST -H "Authorization: Bearer $(cat TOKENFILE)" http://127.0.0.1:PORT/give-up/orders/0/3
//! ```

use std::sync::Arc;
use std::time::Duration;
use std::{env, fs};

use axum::Router;
use axum::body::Bytes;
use axum::extract::State;
use axum::http::request::Parts;
use axum::http::{Request, Response, StatusCode};
use keyway::rdkafka::producer::{BaseProducer, BaseRecord, Producer};
use keyway::testing::MockBroker;
use keyway::{AdminApi, ClientConfig, Engine, Failure, Keyway, Record};
use tokio::net::TcpListener;
use tokio::task::spawn_blocking;
use tower::{BoxError, ServiceBuilder, ServiceExt};

async fn charge(record: Record) -> Result<(), BoxError> {
    if matches!(record.value(), Some(b"declined")) {
        return Err("the card is declined".into());
    }
    println!("charged {}", record.id());
    Ok(())
}

/// Serves `/`, `/status`, `/metrics`, `/live` and `/ready`, and with the token `POST /retry`, `/give-up` and the others.
async fn operate(
    State((engine, admin)): State<(Arc<Engine>, Arc<AdminApi>)>,
    head: Parts,
    body: Bytes,
) -> Result<Response<String>, StatusCode> {
    let request = Request::from_parts(head, body);
    let answer = spawn_blocking(move || engine.answer_admin(&admin, &request)).await;
    Ok(answer
        .map_err(|_| StatusCode::INTERNAL_SERVER_ERROR)?
        .into())
}

#[tokio::main]
async fn main() -> Result<(), BoxError> {
    let token_file = env::args()
        .nth(1)
        .ok_or("name a file with the admin token")?;
    let admin = AdminApi::new(&fs::read_to_string(token_file)?)?;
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
        .fallback(operate)
        .with_state((Arc::clone(&engine), Arc::new(admin)));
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
    let customers = ["ann", "bob", "ann", "cat", "cat"];
    for (customer, card) in customers
        .into_iter()
        .zip(["ok", "ok", "ok", "declined", "ok"])
    {
        producer
            .send(BaseRecord::to("orders").key(customer).payload(card))
            .map_err(|(error, _)| error)?;
    }
    producer.flush(Duration::from_secs(30))?;
    Ok(broker)
}
