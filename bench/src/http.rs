//! The HTTP workload: JSON orders, and a handler that posts them.

use std::sync::{LazyLock, OnceLock};

use http_body_util::{BodyExt as _, Full};
use hyper::body::Bytes;
use hyper::{Request, Uri};
use hyper_util::client::legacy::Client;
use hyper_util::client::legacy::connect::HttpConnector;
use hyper_util::rt::TokioExecutor;
use serde::{Deserialize, Serialize};

#[derive(Serialize, Deserialize)]
pub(crate) struct Order {
    /// The record's number.
    pub(crate) id: u64,
    /// The record's key.
    pub(crate) customer: String,
    note: String,
    items: Vec<Item>,
}

impl Order {
    pub(crate) fn decode(value: &[u8]) -> Option<Self> {
        serde_json::from_slice(value).ok()
    }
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
