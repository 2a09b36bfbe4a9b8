//! A library handler with reqwest has the command's results, against a server that restarts.

use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use keyway::testing::MockBroker;
use keyway::{
    Circuit, ClientConfig, DeadLetters, Engine, Exhausted, Failure, Keyway, Record, Retry, StartAt,
};
use tokio::net::TcpSocket;
use tokio::runtime::Runtime;

use crate::common::{BINARY_VALUES, Run, count_events, poll_until};
use crate::count;

/// Too few for a circuit breaker to open before their three attempts are used.
const KEYS: usize = 3;
const RECORDS: usize = 600;

async fn send(request: reqwest::RequestBuilder) -> Result<(), Failure> {
    let response = request.send().await.map_err(|error| {
        let error = error.without_url();
        if error.is_connect() {
            Failure::connect_failed(error)
        } else if error.is_request() && !error.is_timeout() {
            Failure::connection_lost(error)
        } else {
            error.into()
        }
    })?;
    let status = response.status();
    if status.is_success() {
        return Ok(());
    }
    let header = response.headers().get("retry-after");
    let seconds = header.and_then(|value| value.to_str().ok()?.parse().ok());
    let (delay, error) = (seconds.map(Duration::from_secs), status.to_string());
    Err(Failure::http_status(status.as_u16(), delay, error))
}

#[test]
fn manual_shows_this_handler() {
    let (_, rest) = include_str!("../../docs/failures.md")
        .split_once("async fn send")
        .unwrap();
    assert!(include_str!("http_library.rs").contains(rest.split_once("```").unwrap().0));
}

fn bind(address: SocketAddr) -> TcpSocket {
    let socket = TcpSocket::new_v4().unwrap();
    socket.set_reuseport(true).unwrap();
    socket.bind(address).unwrap();
    socket
}

/// A server that closes its port and its connections when it is dropped.
struct Server {
    _runtime: Runtime,
    requests: Arc<AtomicUsize>,
}

impl Server {
    /// It responds to this many requests with `status`, and lets the others hang.
    fn start(address: SocketAddr, status: u16, responses: usize) -> Self {
        let (runtime, requests) = (Runtime::new().unwrap(), Arc::<AtomicUsize>::default());
        let counter = Arc::clone(&requests);
        let respond = move |_: axum::body::Bytes| async move {
            if counter.fetch_add(1, Ordering::Relaxed) >= responses {
                std::future::pending::<()>().await;
            }
            axum::http::StatusCode::from_u16(status).unwrap()
        };
        let listener = runtime.block_on(async { bind(address).listen(16).unwrap() });
        runtime.spawn(axum::serve(listener, axum::Router::new().fallback(respond)).into_future());
        Self {
            _runtime: runtime,
            requests,
        }
    }
}

/// A consumer of [`RECORDS`] records, with three attempts for each.
enum Consumer {
    Command(Run),
    Library {
        engine: Box<Engine>,
        calls: Arc<AtomicUsize>,
        _runtime: Runtime,
        _broker: MockBroker,
    },
}

impl Consumer {
    fn command(address: SocketAddr) -> Self {
        Self::Command(Run::start(&format!(
            "--handler http:http://{address}/ {BINARY_VALUES} --retry 300ms,1,300ms,3 --circuit 50%/20 --dead-letter dead \
             --generate {RECORDS},{KEYS},1 --records {RECORDS}"
        )))
    }

    fn library(address: SocketAddr, has_constructors: bool) -> Self {
        let (broker, runtime) = (MockBroker::start(1).unwrap(), Runtime::new().unwrap());
        broker.create_topic("orders", KEYS as i32).unwrap();
        broker.create_topic("dead", 1).unwrap();
        for partition in 0..KEYS as i32 {
            broker
                .produce_numbered("orders", partition, 0, (RECORDS / KEYS) as u64)
                .unwrap();
        }
        let (client, calls) = (
            reqwest::Client::builder().no_proxy().build().unwrap(),
            Arc::<AtomicUsize>::default(),
        );
        let counter = Arc::clone(&calls);
        let handler = move |_: Record| {
            counter.fetch_add(1, Ordering::Relaxed);
            let request = client.post(format!("http://{address}/"));
            async move {
                if has_constructors {
                    send(request).await
                } else {
                    Ok(request.send().await?.error_for_status().map(drop)?)
                }
            }
        };
        let mut properties = ClientConfig::new();
        properties.set("bootstrap.servers", broker.bootstrap());
        let builder = Keyway::builder(properties)
            .group("shop")
            .topics(["orders"])
            .ordering(keyway::Ordering::Partition)
            .start_at(StartAt::Earliest)
            .retry(Retry::every(Duration::from_millis(300)).attempts(3, Exhausted::DeadLetter))
            .dead_letters(DeadLetters::headers("dead"))
            .circuit(Circuit::default());
        let engine = runtime.block_on(async {
            builder
                .async_handler(handler)
                .build()
                .unwrap()
                .start()
                .unwrap()
        });
        Self::Library {
            engine: Box::new(engine),
            calls,
            _runtime: runtime,
            _broker: broker,
        }
    }

    fn calls(&self) -> usize {
        match self {
            Self::Command(run) => count_events(&run.events(), "start"),
            Self::Library { calls, .. } => calls.load(Ordering::Relaxed),
        }
    }

    /// Waits until all records are complete, and returns how many were given up.
    fn given_up(self) -> usize {
        match self {
            Self::Command(run) => count_events(&run.success().1, "dead"),
            Self::Library { ref engine, .. } => poll_until("all records", || {
                let status = engine.status();
                count::exactly(status.completed, RECORDS).then_some(status.dead_letters as usize)
            }),
        }
    }
}

/// Restarts the server twice, each time for more calls than the records have attempts. Meanwhile a proxy responds with
/// `status`, or connections are refused.
fn given_up_in_restarts(start: impl FnOnce(SocketAddr) -> Consumer, status: Option<u16>) -> usize {
    let reserved = bind(([127, 0, 0, 1], 0).into());
    let address = reserved.local_addr().unwrap();
    let mut server = Server::start(address, 200, 20);
    let consumer = start(address);
    for responses in [20, usize::MAX] {
        poll_until("a call in flight", || {
            count::more_than(server.requests.load(Ordering::Relaxed), 20).then_some(())
        });
        drop(server);
        let proxy = status.map(|status| Server::start(address, status, usize::MAX));
        let calls = consumer.calls() + 4 * KEYS;
        poll_until("retries", || {
            count::at_least(consumer.calls(), calls).then_some(())
        });
        drop(proxy);
        server = Server::start(address, 200, responses);
    }
    consumer.given_up()
}

#[test]
fn restarts_give_up_no_record() {
    std::thread::scope(|scope| {
        for status in [None, Some(502), Some(503)] {
            scope.spawn(move || {
                let library = |has_constructors| {
                    given_up_in_restarts(
                        |address| Consumer::library(address, has_constructors),
                        status,
                    )
                };
                assert_eq!(
                    [
                        given_up_in_restarts(Consumer::command, status),
                        library(true)
                    ],
                    [0; 2],
                    "{status:?}"
                );
                assert!(library(false) > 0, "plain errors, {status:?}");
            });
        }
    });
}
