//! The HTTP workload: JSON orders, a handler that posts them, and the service that it calls.

use std::convert::Infallible;
use std::net::Ipv4Addr;
use std::sync::{LazyLock, OnceLock};
use std::thread;

use http_body_util::{BodyExt as _, Full};
use hyper::body::{Bytes, Incoming};
use hyper::server::conn::http1;
use hyper::service::service_fn;
use hyper::{Request, Response, Uri};
use hyper_util::client::legacy::Client;
use hyper_util::client::legacy::connect::HttpConnector;
use hyper_util::rt::{TokioExecutor, TokioIo};
use serde::{Deserialize, Serialize};
use tokio::net::{TcpListener, TcpSocket};

/// The listen backlog. It holds the connections that a contender opens at once when it starts.
const BACKLOG: u32 = 4_096;

#[derive(Serialize, Deserialize)]
struct Order {
    id: u64,
    customer: String,
    note: String,
    items: Vec<Item>,
}

#[derive(Serialize, Deserialize)]
struct Item {
    sku: String,
    name: String,
    quantity: u32,
    price: f64,
}

/// Returns an order of about 1 kB.
pub fn order_json(id: u64, customer: &str, random: &mut fastrand::Rng) -> Vec<u8> {
    let note = format!("trace {:032x}, leave it at the door", random.u128(..));
    let item = |_| Item {
        sku: format!("SKU-{:08}", random.u32(..50_000)),
        name: format!("an article of the kind {:04x}", random.u32(..5_000)),
        quantity: random.u32(..9),
        price: f64::from(random.u32(..100_000)) / 100.0,
    };
    let order = Order {
        id,
        customer: customer.to_owned(),
        note,
        items: (0..10).map(item).collect(),
    };
    serde_json::to_vec(&order).expect("an order serializes to JSON")
}

/// Decodes an order, and encodes it again.
pub fn transcode(value: &[u8]) -> Vec<u8> {
    let order: Order = serde_json::from_slice(value).expect("the value is an order");
    serde_json::to_vec(&order).expect("an order serializes to JSON")
}

/// Returns the id of an order.
pub fn order_id(value: &[u8]) -> Option<u64> {
    Some(serde_json::from_slice::<Order>(value).ok()?.id)
}

/// Decodes an order, encodes it again, and posts it to the service on this loopback port.
pub async fn post(port: u16, value: &[u8]) {
    static URI: OnceLock<Uri> = OnceLock::new();
    static CLIENT: LazyLock<Client<HttpConnector, Full<Bytes>>> = LazyLock::new(|| {
        let mut connector = HttpConnector::new();
        connector.set_nodelay(true);
        Client::builder(TokioExecutor::new()).build(connector)
    });
    let uri = URI.get_or_init(|| format!("http://127.0.0.1:{port}/").parse().expect("a URI"));
    let request = Request::post(uri.clone()).body(Full::from(transcode(value)));
    let response = CLIENT.request(request.expect("a request")).await;
    let body = response.expect("the service responds").into_body();
    body.collect().await.expect("the response is complete");
}

/// Returns the port of a service that accepts every request at once. It runs on one thread of this process, from the
/// first call on.
pub fn service_port() -> u16 {
    static PORT: LazyLock<u16> = LazyLock::new(|| {
        let mut runtime = tokio::runtime::Builder::new_current_thread();
        let runtime = runtime.enable_all().build().expect("a runtime");
        let listener = runtime.block_on(async {
            let socket = TcpSocket::new_v4()?;
            socket.bind((Ipv4Addr::LOCALHOST, 0).into())?;
            socket.listen(BACKLOG)
        });
        let listener = listener.expect("a free loopback port");
        let port = listener.local_addr().expect("the socket is bound").port();
        thread::spawn(move || runtime.block_on(serve(listener)));
        port
    });
    *PORT
}

async fn serve(listener: TcpListener) {
    loop {
        let (stream, _) = listener.accept().await.expect("a connection");
        stream.set_nodelay(true).expect("a TCP socket");
        tokio::spawn(
            http1::Builder::new().serve_connection(TokioIo::new(stream), service_fn(respond)),
        );
    }
}

async fn respond(request: Request<Incoming>) -> Result<Response<Full<Bytes>>, Infallible> {
    // A body is cut short when its contender is killed.
    let _ = request.into_body().collect().await;
    Ok(Response::new(Full::from("ok")))
}
